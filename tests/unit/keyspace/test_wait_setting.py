"""The wait setting alone says whether acks are enough."""

import pytest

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
