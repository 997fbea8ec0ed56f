"""What other pods see of counters while they are made, and while the pods are replaced."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.integration.atomic.linearizability.pods import running_pods
from tests.support.cluster import cluster
from tests.support.nodes import wait_until
from tests.support.resp import connected

pytestmark = pytest.mark.cpu


@pytest.mark.parametrize("is_transaction", [True, False], ids=["transaction", "pipeline that does not wait"])
def test_new_counter_with_a_ttl_is_never_read_as_zero(is_transaction, is_full_run):
    flags = ["--redis-port=0", f"--redis-wait={'all' if is_transaction else 0}"]
    with (
        cluster([flags] * 2) as (here, there),
        connected(here.redis_port) as writer,
        connected(there.redis_port) as reader,
        ThreadPoolExecutor(1) as pool,
    ):
        for turn in range(40 if is_full_run else 10):
            keys = [f"{turn}:{number}" for number in range(100)]
            commands = [command for key in keys for command in (("INCRBY", key, 5), ("EXPIRE", key, 600))]
            writing = pool.submit(writer.pipeline, [("MULTI",), *commands, ("EXEC",)] if is_transaction else commands)
            seen = set()
            wait_until(lambda: seen.add(reader.ask("GET", keys[0])) or b"5" in seen, pause=0)  # noqa: B023
            writing.result()
            assert seen <= {None, b"5"}


def test_rollout_of_a_map_that_counters_fill_by_over_half_keeps_the_sessions(is_full_run):
    kibibytes, counters, session_count = (1024, 3000, 300) if is_full_run else (256, 750, 75)

    def increment_all(port):
        with connected(port) as client:
            return client.pipeline([("INCR", f"counter:{number}") for number in range(counters)])

    with running_pods(f"--max-store-bytes={kibibytes}Ki", has_spare_port=True) as pods:
        for port in pods.redis_ports():
            increment_all(port)
        sessions = [f"session:{number}" for number in range(session_count)]
        with connected(pods.redis_ports()[0]) as client:
            client.pipeline([("SETEX", key, 3600, "x" * 100) for key in sessions])
        assert 0.55 < float(pods.started[0].stats()["fill"]) < 0.6
        for index in range(3):
            pods.replace(index)
            assert increment_all(pods.redis_ports()[index]) == [4 + index] * counters
            wait_until(lambda: float(pods.started[-1].stats()["fill"]) < 0.7, what="a fold")
        with connected(pods.redis_ports()[0]) as client:
            assert client.ask("EXISTS", *sessions) == session_count
