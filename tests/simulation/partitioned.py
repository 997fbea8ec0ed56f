"""A simulated cluster whose nodes can be disconnected, and whose time can pass."""

import random

from gossip.clock import MICROS, HybridClock
from gossip.store.store import Store
from gossip.store.table import StoreLimits
from gossip.sync.histories import GRACE_SECONDS
from gossip.sync.peers.membership import Membership
from tests.support.fakes import FakeWallClock, WholeExchanges, items_of, make_bootstrap, make_protocol, over_the_wire

TTL_SECONDS = 100


class Cluster:
    """Nodes that share one fake clock, and sync only when a test tells them to."""

    def __init__(self, nodes: int, limits: StoreLimits = StoreLimits(tombstone_micros=TTL_SECONDS * MICROS)) -> None:  # noqa: B008
        self.limits = limits
        self.wall = FakeWallClock()
        self.stores: list[Store] = []
        self.bootstraps = []
        self.exchanges: list[WholeExchanges] = []
        for _ in range(nodes):
            self.add()

    def add(self) -> int:
        """Adds an empty node, and returns its index."""
        store = Store(len(self.stores) + 1, HybridClock(self.wall), self.limits)
        self.stores.append(store)
        self.bootstraps.append(make_bootstrap(Membership(list, (), random.Random(1))))
        self.exchanges.append(make_protocol(store, bootstrap=self.bootstraps[-1]))
        return len(self.stores) - 1

    def pass_seconds(self, seconds: int) -> None:
        self.wall.now += seconds * MICROS
        for store in self.stores:
            store.remove_expired()

    def sync(self, here: int, there: int) -> None:
        self.exchanges[here].sync_with(over_the_wire(self.exchanges[there]))

    def keep_in_sync(self, *nodes: int, seconds: int = int(GRACE_SECONDS) + 2) -> None:
        """Syncs the given nodes each second; by default for long enough that new nodes count as synced."""
        for _ in range(seconds):
            self.pass_seconds(1)
            for here, there in zip(nodes, (*nodes[1:], nodes[0]), strict=True):
                self.sync(here, there)

    def contents(self, *nodes: int) -> list[dict[bytes, bytes | None]]:
        return [items_of(self.stores[node]) for node in nodes]
