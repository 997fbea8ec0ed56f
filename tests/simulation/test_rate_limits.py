"""Rate limits with message loss, partitions, restarts and wrong clocks."""

from collections import Counter

import pytest

from tests.support.simulator.world import World

NODES = 5
QUOTA = 10_000
DAY = 86_400


def test_all_nodes_agree_on_what_is_left_of_a_limit(seed: int) -> None:
    world = World(NODES, seed)
    world.network.loss, world.network.delay = 0.2, 0.1
    for node in world.nodes:
        node.skew = world.rng.uniform(-5, 5)
    used = 0
    for _ in range(20):
        numbers = world.rng.sample(range(NODES), NODES)
        world.network.split(*world.rng.choice([[], [numbers[:2]]]))
        for _ in range(10):
            cost = world.rng.randint(1, 5)
            assert world.rng.choice(world.nodes).store.counters.count_request(b"key", QUOTA, DAY, cost)[0]
            used += cost
        world.run(world.rng.uniform(0, 2))
    world.network.heal()
    world.rounds_until(world.in_sync, limit=40)
    world.nodes[0].start()
    world.rounds_until(world.in_sync, limit=40)
    left = [node.store.counters.count_request(b"key", QUOTA, DAY, cost=0)[1] for node in world.nodes]
    assert left == [QUOTA - used] * NODES


@pytest.mark.parametrize("ahead", [0, 50], ids=["set back", "ahead"])
def test_wrong_clocks_neither_block_a_limit_nor_open_it(seed: int, ahead: int) -> None:
    """For a minute, five times the quota is requested, on every node except the one whose clock is ahead."""
    world = World(NODES, seed, fanout=3)
    world.network.delay = 0.01
    world.nodes[0].skew = ahead
    allowed = Counter[int]()
    for step in range(600):
        if step == 200 and not ahead:
            for node in world.nodes:
                node.skew = -30
        for node in world.nodes if step == 120 else world.nodes[1:]:
            allowed[step // 50] += node.store.counters.count_request(b"key", quota=20, seconds=5)[0]
            allowed[step // 50] += node.store.counters.count_request(b"key", quota=20, seconds=5)[0]
        world.run(0.1)
    assert min(allowed.values()) >= 15
    assert max(allowed.values()) <= 40
