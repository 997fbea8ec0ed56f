"""Deleted keys don't return with a node of an earlier release, which keeps all tombstones equally long."""

import random
from pathlib import Path

import pytest

from gossip.store.table import StoreLimits
from tests.simulation.earlier_release import EarlierNode
from tests.simulation.partitioned import Cluster
from tests.support.releases import check_out

KEYS = [b"%d" % number for number in range(300)]


@pytest.fixture(scope="module")
def release_0_2(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return check_out("0.2.0", tmp_path_factory)


def test_no_deleted_key_returns_with_a_node_that_was_partitioned_during_an_update(release_0_2: Path) -> None:
    """There are so many deletes that current nodes would normally drop their tombstones after five minutes."""
    cluster = Cluster(3, StoreLimits(store_bytes=60_000))
    old = EarlierNode(release_0_2, 9, cluster.wall, cluster.limits, random.Random(1))
    cluster.stores.append(old.store)
    cluster.exchanges.append(old)
    old.store.put_all(dict.fromkeys([b"kept", *KEYS], (b"", b"")))
    cluster.keep_in_sync(0, 1, 2, 3, seconds=100)
    assert [store.entries for store in cluster.stores] == [301] * 4
    cluster.stores[0].delete(KEYS)
    cluster.keep_in_sync(0, 1, 2, seconds=400)
    cluster.keep_in_sync(0, 1, 2, 3, seconds=5)
    assert cluster.contents(0, 1, 2, 3) == [{b"kept": b"", **dict.fromkeys(KEYS)}] * 4
