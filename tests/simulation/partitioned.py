"""A simulated cluster whose nodes can be disconnected, and whose time can pass."""

import random
from collections import Counter

from gossip.clock import MICROS, HybridClock
from gossip.store.store import Store
from gossip.store.table import StoreLimits
from gossip.sync.histories import GRACE_SECONDS
from gossip.sync.peers.membership import Membership
from gossip.sync.wire.messages import MESSAGE_BUDGET
from tests.support.fakes import FakeWallClock, WholeExchanges, items_of, make_bootstrap, make_protocol, over_the_wire

TTL_SECONDS = 100
LIMITS = StoreLimits(tombstone_micros=TTL_SECONDS * MICROS)


class Cluster:
    """Nodes that share one fake clock, and sync only when a test tells them to."""

    def __init__(self, nodes: int, limits: StoreLimits = LIMITS, budget: int = MESSAGE_BUDGET) -> None:
        self.limits, self.budget = limits, budget
        self.leads = Counter()
        """By node: the seconds by which its clock is ahead."""
        self.wall = FakeWallClock()
        self.stores: list[Store] = []
        self.bootstraps = []
        self.exchanges: list[WholeExchanges] = []
        for _ in range(nodes):
            self.add()

    def add(self) -> int:
        """Adds an empty node, and returns its index."""
        node = len(self.stores)
        store = Store(node + 1, HybridClock(lambda: self.wall.now + self.leads[node] * MICROS), self.limits)
        self.stores.append(store)
        self.bootstraps.append(make_bootstrap(Membership(list, (), random.Random(1))))
        self.exchanges.append(make_protocol(store, budget=self.budget, bootstrap=self.bootstraps[-1]))
        return node

    def pass_seconds(self, seconds: int, paused=()) -> None:
        self.wall.now += seconds * MICROS
        for node, store in enumerate(self.stores):
            if node not in paused:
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
