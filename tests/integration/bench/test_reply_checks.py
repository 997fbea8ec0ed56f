"""The load generator never counts a failed request as a success."""

import itertools

import pytest

from bench import servers, workloads
from bench.load import BadReply, run_closed_loop
from tests.support.resp import encode


@pytest.mark.parametrize(
    ("workload", "reply"),
    [
        (workloads.http_waiting_put(), b"HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n"),
        (workloads.http_get(), b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n"),
        (workloads.redis_get(), b"$-1\r\n"),
        (workloads.redis_setex(), b"-ERR\r\n"),
        (workloads.redis_setex_and_wait(replicas=2), b"+OK\r\n:1\r\n"),
        (workloads.redis_set_nx(), b"$-1\r\n"),
        (workloads.redis_hset(), b"-ERR\r\n"),
        (workloads.redis_release_lock(), b":0\r\n"),
        (workloads.redis_del(), b":0\r\n"),
        (workloads.redis_incr_many_keys(), b"-ERR\r\n"),
        (workloads.redis_rate_limit(), b"-ERR\r\n"),
        (workloads.redis_hot_key(), b"$-1\r\n"),
    ],
)
def test_error_miss_or_missing_ack_invalidates_the_run(workload, reply):
    with pytest.raises(BadReply):
        workload.is_complete(reply)


def test_tolerated_errors_are_not_operations():
    requests = itertools.chain([encode("INCR", "k")], itertools.repeat(encode("INCR")))
    with servers.cluster(1) as cluster:
        (port,) = cluster.ports["redis"]
        run = run_closed_loop([port] * 3, workloads.redis_hot_key()._replace(requests=requests), seconds=0)
    assert (len(run.latencies), run.successes_by_port, run.errors) == (1, {port: 1}, 2)


def test_reply_is_complete_only_with_its_last_byte():
    reply = b"$300\r\n" + b"v" * 300 + b"\r\n"
    is_complete = workloads.redis_get().is_complete
    assert [length for length in range(1, 309) if is_complete(reply[:length])] == [308]
