"""A rollout that lowers MAX_STORE_BYTES does what the page Sizing says."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.support.cluster import have_equal_stores
from tests.support.deployment import Deployment
from tests.support.nodes import RunningNode, wait_until
from tests.support.resp import Client, connected

pytestmark = pytest.mark.independent


@contextmanager
def lowered_size(*ttl: str) -> Iterator[tuple[list[RunningNode], RunningNode, Client]]:
    """Yields three old nodes with 150 sessions of 2 kB, a new node with room for 100, and a client of an old node."""
    with Deployment("--max-store-bytes=1Mi") as deployment, connected(deployment.nodes[0].redis_port) as redis:
        assert {*redis.pipeline([("SET", f"session:{number}", bytes(2000), *ttl) for number in range(150)])} == {"+OK"}
        deployment.reconfigure("--max-store-bytes=200Ki", "--bootstrap-policy=strict")  # the default in a pod
        yield deployment.nodes, deployment.start_further_node(), redis


def test_old_pods_evict_sessions_until_the_map_fits_the_new_pod() -> None:
    with lowered_size("EX", "3600") as (_, new, redis):
        wait_until(lambda: not new.stats()["notReadyBecause"] and redis.ask("DBSIZE") <= 102, 90, "a map that fits")
        assert redis.ask("DBSIZE") >= 80


def test_rollout_stalls_until_the_values_that_cannot_be_evicted_fit() -> None:
    with lowered_size() as (old, new, redis):
        wait_until(lambda: "compare MAX_STORE_BYTES" in new.stats()["notReadyBecause"], 90, "the new pod's reason")
        assert [(node.stats()["entries"], node.stats()["notReadyBecause"]) for node in old] == [("150", "")] * 3
        assert redis.ask("DEL", *(f"session:{number}" for number in range(100))) == 100
        wait_until(lambda: not new.stats()["notReadyBecause"], 90, "the new pod")
        wait_until(have_equal_stores([*old, new], 50), 90, "equal maps")
