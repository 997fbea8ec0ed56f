"""Idle sessions with bare IDs, locks, counters and collections outlast a cache of rows and pages, also in a fault.

With `--full`, the map has its default size, and holds 5,000 sessions.
"""

from typing import NamedTuple

import pytest

from tests.support import caches
from tests.support.caches import DAY, SESSION_BYTES, SESSION_TTL, Value
from tests.support.deployment import Deployment
from tests.support.eviction_policy import wait_for_equal_stores
from tests.support.full_map import Application
from tests.support.probes import MIB
from tests.support.releases import PREVIOUS_RELEASE, check_out
from tests.support.slow_pod import throttled

pytestmark = [pytest.mark.independent, pytest.mark.cpu]


class Size(NamedTuple):
    map_bytes: int
    flags: tuple[str, ...]
    sessions: int


@pytest.fixture
def size(is_full_run):
    return Size(64 * MIB, (), 5_000) if is_full_run else Size(MIB, ("--max-store-bytes=1Mi",), 80)


class Shop(Application):
    """An application whose users log in, and then stay idle."""

    def __init__(self, nodes, size):
        super().__init__(nodes, size.map_bytes)
        self._sessions = size.sessions
        self._users = 0
        self._replies = {}
        """The reply to each read that shows a user's state."""

    def log_in(self, fraction):
        """Writes this fraction of the sessions. Each tenth user also gets a lock, a counter and three collections."""
        first, self._users = self._users, self._users + round(fraction * self._sessions)
        writes = []
        for user in range(first, self._users):
            session = Value(caches.digest(user), SESSION_TTL, SESSION_BYTES)
            writes.append([session.command])
            self._replies["STRLEN", session.key] = 600
            if user % 10 == 0:
                for (name, key, *arguments), (read, *more), reply in (
                    (("SET", f"lock:{user}", "pod", "NX"), ["GET"], b"pod"),
                    (("INCRBY", f"limit:{user}", 3), ["GET"], b"3"),
                    (("HSET", f"cart:{user}", "book", 2), ["HGET", "book"], b"2"),
                    (("SADD", f"roles:{user}", "admin"), ["SMEMBERS"], [b"admin"]),
                    (("ZADD", f"seen:{user}", 7, "home"), ["ZSCORE", "home"], b"7"),
                ):
                    writes.append([(name, key, *arguments), ("EXPIRE", key, DAY)])
                    self._replies[read, key, *more] = reply
        self.store(writes)

    def turn_over(self, times):
        """Lets the cache write so many maps, and checks that each node evicts."""
        evictions = self.evictions()
        self.cache(caches.rows_and_pages, times)
        assert self.evictions() > evictions

    def lost(self):
        """Returns the reads that get a wrong reply at any node."""
        wait_for_equal_stores(self.nodes)
        lost = set()
        for node in self.nodes:
            replies = Application([node], self.map_bytes).run([read] for read in self._replies)
            lost |= {
                read for (read, right), reply in zip(self._replies.items(), replies, strict=True) if reply != right
            }
        assert not any("Traceback" in node.log for node in self.nodes)
        return lost


def test_small_kinds_outlast_ten_turnovers(size):
    with Deployment(*size.flags) as pods:
        shop = Shop(pods.nodes, size)
        shop.log_in(1 / 2)
        shop.turn_over(2)
        shop.log_in(1 / 2)
        shop.turn_over(10)
        assert shop.lost() == set()


def test_small_kinds_outlast_the_cache_beside_a_slow_pod(size):
    with Deployment(*size.flags) as pods:
        shop = Shop(pods.nodes, size)
        with throttled(pods.nodes[2]):
            for _ in range(2):
                shop.log_in(1 / 2)
                shop.turn_over(1.5)
        assert shop.lost() == set()


def test_small_kinds_outlast_the_cache_through_a_rollout(size):
    with Deployment(*size.flags) as pods:
        shop = Shop(pods.nodes, size)
        shop.log_in(1 / 4)
        shop.turn_over(1.2)
        for number in range(3):
            with pods.replaced(number):
                shop.log_in(1 / 4)
                shop.turn_over(1.2)
        assert shop.lost() == set()


def test_kept_values_outlast_the_cache_beside_the_previous_release_and_after_a_rollback(size, tmp_path_factory):
    previous = check_out(PREVIOUS_RELEASE, tmp_path_factory)
    with Deployment(*size.flags, root=previous) as pods:
        shop = Shop(pods.nodes, size)
        shop.turn_over(1.2)
        pods.reconfigure(*size.flags)
        with pods.replaced(0) as upgraded:
            shop.nodes = [upgraded]  # the previous release keeps none of the values that it writes
            shop.log_in(1)
            shop.nodes = pods.nodes
        shop.turn_over(1.2)
        assert shop.lost() == set()
        pods.reconfigure(*size.flags, root=previous)
        with pods.replaced(0):
            pass
        shop.turn_over(1.2)
        assert shop.lost() == set()
