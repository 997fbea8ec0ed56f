"""Counters during partitions, message loss and restarts: in the end, every node has the exact total."""

from tests.support.simulator.world import World

NODES = 8
COUNTERS = [b"hits", b"visits", b"errors"]


def test_all_increments_are_in_every_total(seed: int) -> None:
    world = World(NODES, seed)
    world.network.loss, world.network.delay = 0.2, 0.1
    for node in world.nodes:
        node.skew = world.rng.uniform(-25, 25)
    expected = dict.fromkeys(COUNTERS, 0)
    for _ in range(30):
        numbers = world.rng.sample(range(NODES), NODES)
        world.network.split(*world.rng.choice([[], [numbers[:4]], [numbers[:1], numbers[1:3]]]))
        for _ in range(10):
            node, key, amount = world.rng.choice(world.nodes), world.rng.choice(COUNTERS), world.rng.randint(-50, 100)
            before = node.store.get(key)
            assert node.store.counters.add(key, amount) == int(before.value or b"" if before else 0) + amount
            expected[key] += amount
        world.run(world.rng.uniform(0, 2))
    world.network.heal()
    world.rounds_until(world.in_sync, limit=40)
    for node in world.nodes:
        totals = {key: node.store.get(key) for key in COUNTERS}
        assert {key: int(total.value or b"") for key, total in totals.items() if total} == expected


def test_restarted_node_keeps_the_increments_of_its_former_process() -> None:
    world = World(NODES, seed=1)
    for _ in range(5):
        for node in world.nodes:
            node.store.counters.add(b"hits", 1)
        world.rounds_until(world.in_sync, limit=10)
        world.nodes[3].start()
    world.rounds_until(world.in_sync, limit=10)
    assert [entry and entry.value for entry in (node.store.get(b"hits") for node in world.nodes)] == [b"40"] * NODES
