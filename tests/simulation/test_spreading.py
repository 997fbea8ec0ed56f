"""How a write spreads: the code agrees with theory.

Karp, Schindelhauer, Shenker and Voecking (2000, "Randomized rumor spreading") count synchronous rounds. In each, every
node contacts a random other node, and a write passes either way if one of them had it when the round began. All N nodes
have it after about log3 N + log2 ln N rounds.
"""

from itertools import islice
from statistics import mean

import pytest

from tests.support.simulator import synchronous
from tests.support.simulator.world import World

THEORY = {10: 3.5, 100: 6.5}
"""The gossip rounds that a write needs in theory to reach all nodes, by number of nodes."""
SEEDS = {10: 20, 100: 4}
"""The number of simulation runs, by number of nodes."""


@pytest.mark.parametrize("nodes", [10, pytest.param(100, marks=pytest.mark.release)])
def test_write_needs_as_many_synchronous_rounds_as_theory_says(nodes: int) -> None:
    rounds = mean(synchronous.rounds_to_all(nodes, seed) for seed in range(SEEDS[nodes]))
    assert abs(rounds - THEORY[nodes]) < 1


@pytest.mark.parametrize(("nodes", "seeds"), [(10, 40), pytest.param(100, 4, marks=pytest.mark.release)])
def test_rounds_that_are_not_synchronous_are_no_slower(nodes: int, seeds: int) -> None:
    def rounds_until_stored(seed: int) -> int:
        world = World(nodes, seed)
        world.run(1)
        written = world.nodes[0].put(b"key", b"value")
        return world.rounds_until(
            lambda: all(node.store.get_stored(b"key") == written for node in world.nodes), limit=20
        )

    assert mean(map(rounds_until_stored, range(seeds))) < THEORY[nodes]


def test_most_nodes_store_a_write_under_churn() -> None:
    stored = [*islice(synchronous.rounds(200, 1, churn=0.05), 15, 30)]
    assert 180 < mean(stored) < 195
