"""The load generator never counts a failed request as a success."""

import itertools

import pytest

from bench import servers
from bench.load import BadReply, run_closed_loop
from bench.workloads import checks, http, memcached, redis
from tests.support.resp import encode


@pytest.mark.parametrize(
    ("workload", "reply"),
    [
        (http.waiting_put(), b"HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n"),
        (http.get(), b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n"),
        (redis.get(), b"$-1\r\n"),
        (redis.setex(), b"-ERR\r\n"),
        (redis.lock(), b"$-1\r\n"),
        (redis.refused_lock(), b"+OK\r\n"),
        (redis.hset(10), b"-ERR\r\n"),
        (redis.delete(300), b":0\r\n"),
        (redis.incr(), b"-ERR\r\n"),
        (redis.rate_limit(), b"-ERR\r\n"),
        (redis.hot_key(), b"$-1\r\n"),
        (memcached.get(), b"END\r\n"),
    ],
)
def test_error_miss_or_missing_ack_invalidates_the_run(workload, reply):
    with pytest.raises(BadReply):
        workload.is_complete(reply)


def test_tolerated_errors_are_not_operations():
    requests = itertools.chain([encode("INCR", "k")], itertools.repeat(encode("INCR")))
    with servers.cluster(1) as cluster:
        (port,) = cluster.ports["redis"]
        run = run_closed_loop([port] * 3, redis.hot_key()._replace(requests=requests), seconds=0)
    assert (len(run.latencies), run.successes_by_port, run.errors) == (1, {port: 1}, 2)


@pytest.mark.parametrize("is_complete", [redis.get().is_complete, checks.parsed_reply(lambda reply: len(reply) == 300)])
def test_reply_is_complete_only_with_its_last_byte(is_complete):
    reply = b"$300\r\n" + b"v\r\n" * 100 + b"\r\n"
    assert [length for length in range(1, 309) if is_complete(reply[:length])] == [308]
