"""Deleted, expired and overwritten values don't return, however long a node was disconnected.

`HISTORIES=10000 python -m pytest --full tests/simulation/test_resurrection.py` tries this many random histories.
"""

import os
import random
from collections.abc import Iterator
from itertools import islice

import pytest

from gossip.clock import MICROS
from gossip.store.entries.attributes import encode_attributes
from gossip.store.table import StoreLimits
from gossip.sync.histories import GRACE_SECONDS, HistoryRules
from tests.support.simulator.world import Node, World, contents

HISTORIES = int(os.environ.get("HISTORIES", "20"))
TTL_SECONDS = 40.0
"""Seconds for which tombstones are kept. Nodes are partitioned for up to twice as long."""
SHORTEST_SECONDS = 20.0
"""Seconds for which tombstones are kept when they exceed their quota."""
LIMITS = StoreLimits(
    store_bytes=60_000,
    tombstone_micros=round(TTL_SECONDS * MICROS),
    min_tombstone_micros=round(SHORTEST_SECONDS * MICROS),
)
LIMITS_OF_FEW = StoreLimits(store_bytes=60_000)
"""Limits under which a store keeps 62 tombstones for a day, and further tombstones for five minutes."""
KEYS = [b"key %d" % number for number in range(5)]
MANY_KEYS = [b"%d" % number for number in range(300)]
NODES = 5


class History:
    """A random history in which nodes write, extend TTLs and delete, while single nodes are partitioned or restart."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.world = World(NODES, seed, limits=LIMITS, fanout=self.rng.choice([0, 3]))
        for node in self.world.nodes:
            node.skew = self.rng.uniform(-0.5, 0.5)
        self.disconnected: Node | None = None
        self.known = dict.fromkeys(KEYS, 0)
        """For each key, the timestamp of its latest write or delete that all connected nodes have."""
        self.written_alone: set[tuple[int, int]] = set()
        """The IDs of values written or extended on partitioned nodes. They may win over a delete whose tombstone is
        gone."""
        self.must_survive: set[bytes] = set()
        """Keys that only a partitioned node has written, and that no client has deleted."""
        self.returned: list[str] = []
        self.lost: list[bytes] = []

    @property
    def connected(self) -> list[Node]:
        return [node for node in self.world.nodes if node is not self.disconnected]

    def run(self, steps: int = 20) -> None:
        for key in KEYS:
            self.world.nodes[0].store.put(key, b"at first")
        # The cluster is either brand new, or just old enough not to count as new.
        self.world.run(self.rng.choice([1.0, GRACE_SECONDS + 5]))
        acts = [
            *(self._write, self._write_short_lived, self._write_short_lived, self._renew, self._delete, self._delete),
            *(self._delete_many, self._disconnect, self._disconnect, self._write_alone, self._wait, self._connect),
        ]
        for _ in range(steps):
            self.rng.choice([*acts, self._restart] if self.rng.random() < 0.5 else acts)()
            self._check()
        self._connect()
        self.world.run(10)
        self._check()
        self.lost += [key for node in self.world.nodes for key in self.must_survive if not node.store.get(key)]
        # Nodes expire a value at different moments, because their clocks differ.
        self.world.rounds_until(self.world.in_sync, limit=4)

    def _write(self, attributes: bytes = b"") -> None:
        node, key = self.rng.choice(self.world.nodes), self.rng.choice(KEYS)
        entry, _ = node.store.write(key, b"%d" % self.rng.getrandbits(30), attributes)
        if node is self.disconnected:
            self.written_alone.add(entry[:2])
            self.world.run(self.rng.uniform(0, 8))
        else:
            self._spread(key, entry.stamp)

    def _write_short_lived(self) -> None:
        self._write(encode_attributes(self._some_expiry()))

    def _renew(self) -> None:
        node, key = self.rng.choice(self.world.nodes), self.rng.choice(KEYS)
        changed = node.store.set_expiry(key, self._some_expiry())
        if changed and node is self.disconnected:
            self.written_alone.add(changed.entry.write_id)
        self.world.run(self.rng.uniform(0, 8))

    def _some_expiry(self) -> int:
        return self.world.nodes[0].wall() + self.rng.choice([1, 5, 15, 40, 100]) * MICROS

    def _write_alone(self) -> None:
        if self.disconnected:
            key = b"alone %d" % self.rng.getrandbits(60)
            self.disconnected.put(key, b"v")
            self.must_survive.add(key)

    def _delete(self) -> None:
        node, key = self.rng.choice(self.connected), self.rng.choice(KEYS)
        if node.store.delete([key]):
            entry = node.store.get_stored(key)
            assert entry
            self._spread(key, entry.stamp)

    def _spread(self, key: bytes, time: int) -> None:
        """Waits until all connected nodes know a write. Sometimes other writes follow before that."""
        if self.rng.random() < 0.8:
            self.world.run(8)
            self.known[key] = max(self.known[key], time)

    def _delete_many(self) -> None:
        """Writes and deletes so many keys that old tombstones are dropped early."""
        node = self.rng.choice(self.connected)
        keys = [b"many %d" % self.rng.getrandbits(60) for _ in range(65)]
        node.store.put_all(dict.fromkeys(keys, (b"", b"")))
        node.store.delete(keys)

    def _disconnect(self) -> None:
        if self.disconnected is None:
            self.world.run(8)  # lets earlier writes reach all nodes
            self.disconnected = self.rng.choice(self.world.nodes)
            self.world.network.split([self.disconnected.number])

    def _wait(self) -> None:
        self.world.run(self.rng.choice([5.0, SHORTEST_SECONDS, 1.5 * SHORTEST_SECONDS, 2 * TTL_SECONDS]))

    def _connect(self) -> None:
        self.world.network.heal()
        self.disconnected = None
        self.world.run(self.rng.uniform(4, 8))

    def _restart(self) -> None:
        node = self.rng.choice(self.world.nodes)
        if node is self.disconnected:
            self.must_survive.clear()
        node.start()
        self.world.run(self.rng.uniform(0, 6))

    def _check(self) -> None:
        for node in self.connected:
            for key in KEYS:
                entry = node.store.get(key)
                if entry and entry.stamp < self.known[key] and entry[:2] not in self.written_alone:
                    self.returned.append(f"{key!r} at node {node.number}, {self.world.now:.1f} s")


def returned_keys(seeds: range) -> Iterator[str]:
    for seed in seeds:
        history = History(seed)
        history.run()
        yield from (f"seed {seed}: {sentence}" for sentence in history.returned)
        yield from (f"seed {seed}: {key!r} is lost" for key in history.lost)


def test_no_deleted_key_returns(is_full_run: bool) -> None:
    seeds = range(HISTORIES if is_full_run else 5)
    assert [*returned_keys(seeds)] == []


def test_deleted_keys_would_return_without_the_staleness_guard(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shows that the random histories do resurrect deleted keys when the staleness guard is disabled."""
    monkeypatch.setattr(HistoryRules, "is_stale", lambda *_, **__: False)
    assert len([*islice(returned_keys(range(40)), 4)]) == 4


@pytest.mark.parametrize("nodes", [2, 5])
@pytest.mark.parametrize("cut_off_at", [2.0, 30.0, 61.0, 119.0])
def test_no_deleted_key_returns_with_a_node_that_was_partitioned_from_a_new_cluster(
    nodes: int, cut_off_at: float
) -> None:
    world = World(nodes, seed=1, limits=LIMITS_OF_FEW)
    world.nodes[0].store.put_all(dict.fromkeys([b"kept", *MANY_KEYS], (b"", b"")))
    world.run(cut_off_at)
    assert [node.store.entries for node in world.nodes] == [301] * nodes
    world.network.split([1])
    world.nodes[0].store.delete(MANY_KEYS)
    world.run(400)
    world.network.heal()
    world.run(10)
    assert [[*contents(node)] for node in world.nodes] == [[b"kept"]] * nodes


def test_value_that_arrived_just_before_its_node_was_partitioned_does_not_return() -> None:
    """The node received the value by a push, and has not completed a sync since."""
    world = World(5, seed=1, limits=LIMITS_OF_FEW, fanout=3)
    world.run(0.001)
    world.nodes[0].store.put(b"key", b"")
    world.run(0.03)
    assert [[*contents(node)] for node in world.nodes] == [[b"key"]] * 5
    world.network.split([1])
    world.nodes[0].store.put_all(dict.fromkeys(MANY_KEYS, (b"", b"")))
    world.nodes[0].store.delete([b"key", *MANY_KEYS])
    world.run(400)
    world.network.heal()
    world.run(10)
    assert [contents(node) for node in world.nodes] == [{}] * 5
