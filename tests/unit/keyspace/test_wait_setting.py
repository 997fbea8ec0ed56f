"""The wait setting alone says whether acks are enough."""

import pytest

from tests.support.fakes import NOON
from tests.unit.frontends.redis.serving import Redis
from tests.unit.keyspace.cluster import Cluster


@pytest.mark.parametrize(("wanted", "unacked"), [("0", 0), ("1", 0), ("2", 1), ("majority", 0), ("all", 1)])
def test_atomic_and_plain_writes_need_the_same_acks(wanted: str, unacked: int) -> None:
    for command in (("SET", "k", "1"), ("HSET", "h", "f", "1")):
        cluster = Cluster(3)
        cluster.is_lost = lambda node_id, step: node_id == 3
        with Redis(api=cluster.first, wait=wanted) as port, port.client() as client:
            assert client.ask(*command) in ("+OK", 1)
        assert cluster.first.services.metrics.unacked_writes.totals["redis"] == unacked


@pytest.mark.parametrize(
    ("wanted", "size", "reserved"),
    [("all", 40_000, ["k"]), ("majority", 40_000, ["k"]), ("1", 40_000, []), ("all", 30_000, [])],
)
def test_ttl_change_of_a_large_value_reserves_its_key_if_the_client_waits_for_all(
    wanted: str, size: int, reserved: list[str]
) -> None:
    cluster = Cluster(3)
    cluster.write(b"k", bytes(size))
    with Redis(api=cluster.first, wait=wanted) as port, port.client() as client:
        assert client.ask("EXPIRE", "k", 60) == 1
    assert cluster.reserved == reserved
    assert cluster.last.store.get(b"k").expires_at == NOON + 60_000_000
