"""Random histories of writes, deletes, crashes and partitions: in the end, all nodes have the same contents."""

from dataclasses import dataclass, field

from gossip.store.entries.entry import Entry
from gossip.store.store import Store
from tests.support.simulator.world import World, contents, newest_entries

NODES = 60
KEYS = [b"key %d" % number for number in range(40)]


@dataclass
class History:
    """A random history of a simulated cluster, with the record of writes that the stores are checked against."""

    world: World
    written: dict[bytes, list[tuple[Entry, Store]]] = field(default_factory=dict)
    """All writes by key, each with the store of the process that wrote it."""
    latest: dict[tuple[int, bytes], tuple[int, int]] = field(default_factory=dict)
    """The greatest timestamp seen so far for each (node ID, key)."""

    def step(self) -> None:
        """Performs one random action, usually a write, and advances time by a fraction of a gossip round."""
        world = self.world
        act = world.rng.choices([self._write, self._crash, self._split, world.network.heal], [12, 2, 1, 1])[0]
        act()
        world.run(world.rng.uniform(0, 1))
        for node in world.nodes:
            for key in KEYS:
                entry = node.store.get_stored(key)
                if entry:
                    where = node.store.node_id, key
                    assert entry[:2] >= self.latest.get(where, (0, 0)), "a key's stamp went backwards"
                    self.latest[where] = entry[:2]

    def _write(self) -> None:
        for _ in range(10):
            node = self.world.rng.choice(self.world.nodes)
            key = self.world.rng.choice(KEYS)
            if node.up:
                entry = node.put(key, None if self.world.rng.random() < 0.2 else self.world.rng.randbytes(8))
                self.written.setdefault(key, []).append((entry, node.store))

    def _crash(self) -> None:
        """Restarts the nodes that are down, and crashes others."""
        self.start_all()
        for node in self.world.rng.sample(self.world.nodes, 5):
            node.crash()

    def start_all(self) -> None:
        for node in self.world.nodes:
            if not node.up:
                node.start()

    def _split(self) -> None:
        numbers = self.world.rng.sample(range(NODES), NODES)
        self.world.network.split(numbers[:15], numbers[15:30])


def random_history(seed: int, steps: int = 60) -> History:
    world = World(NODES, seed, budget=2_000)
    world.network.loss, world.network.late, world.network.delay = 0.2, 0.05, 0.1
    for node in world.nodes:
        node.skew = world.rng.uniform(-25, 25)
    history = History(world)
    for _ in range(steps):
        history.step()
    return history


def test_all_nodes_end_with_the_newest_surviving_entries(seed: int) -> None:
    history = random_history(seed)
    world = history.world
    history.start_all()
    world.network.loss = 1.0
    world.run(11)  # late messages still arrive, with entries that may have survived nowhere else
    expected = newest_entries(world.nodes)
    assert len(expected) > 30
    assert not world.in_sync(), "the test shows nothing if the nodes are in sync already"

    world.network.heal()
    world.network.loss = 0.2
    world.rounds_until(world.in_sync, limit=25)
    world.run(15)  # the last late messages arrive, and change nothing
    assert all(contents(node) == expected for node in world.nodes)
    running = {node.store.node_id for node in world.nodes}
    for key, writes in history.written.items():
        assert key not in expected or expected[key] in [entry for entry, _ in writes], "nobody wrote this entry"
        for entry, store in writes:
            assert store.node_id not in running or expected[key][:2] >= entry[:2], "a write was lost"


def test_one_seed_gives_one_history() -> None:
    first, second = random_history(3, steps=20), random_history(3, steps=20)
    assert [contents(node) for node in first.world.nodes] == [contents(node) for node in second.world.nodes]
