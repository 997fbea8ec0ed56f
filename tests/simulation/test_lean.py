"""How a write spreads: theory, the lean model of `bench/lean.py` and the real code agree.

Karp, Schindelhauer, Shenker and Voecking (2000, "Randomized rumor spreading") count synchronous rounds. In each, every
node contacts a random other node, and a write passes either way if one of them had it when the round began. All N nodes
have it after about log3 N + log2 ln N rounds.
"""

from statistics import mean

import pytest

from bench.lean import broadcast, rounds, rounds_to_all
from bench.spreading import push_only
from tests.support.simulator import synchronous
from tests.support.simulator.world import World

THEORY = {10: 3.5, 100: 6.5, 1_000: 9.2, 10_000: 11.6}
"""The gossip rounds that a write needs in theory to reach all nodes, by number of nodes."""
SEEDS = {10: 20, 100: 8}
"""The number of simulation runs with the real code, by number of nodes."""


@pytest.mark.parametrize("nodes", THEORY)
def test_lean_model_needs_as_many_rounds_as_theory_says(nodes: int) -> None:
    assert abs(mean(rounds_to_all(nodes, seed) for seed in range(20)) - THEORY[nodes]) < 0.5


@pytest.mark.parametrize("loss", [0.0, 0.2])
@pytest.mark.parametrize("nodes", SEEDS)
def test_real_code_needs_as_many_rounds_as_the_lean_model(nodes: int, loss: float) -> None:
    real = mean(synchronous.rounds_to_all(nodes, seed, loss) for seed in range(SEEDS[nodes]))
    lean = mean(rounds_to_all(nodes, seed, loss) for seed in range(50))
    assert abs(real - lean) < 1


@pytest.mark.parametrize(("nodes", "seeds"), [(10, 40), (100, 8)])
def test_rounds_that_are_not_synchronous_are_no_slower(nodes: int, seeds: int) -> None:
    def rounds_until_stored(seed: int) -> int:
        world = World(nodes, seed)
        world.run(1)
        written = world.nodes[0].put(b"key", b"value")
        return world.rounds_until(
            lambda: all(node.store.get_stored(b"key") == written for node in world.nodes), limit=20
        )

    assert mean(map(rounds_until_stored, range(seeds))) < THEORY[nodes]


def test_same_number_of_nodes_store_a_write_under_churn() -> None:
    real = [stored for stored, _ in zip(synchronous.rounds(200, 1, churn=0.05), range(30), strict=False)]
    lean = [stored for stored, _ in zip(rounds(200, 1, churn=0.05), range(30), strict=False)]
    assert abs(mean(real[15:]) - mean(lean[15:])) < 4
    assert 180 < mean(lean[15:]) < 195


@pytest.mark.parametrize("fanout", [2, 3, 4])
@pytest.mark.parametrize("nodes", SEEDS)
def test_broadcasts_take_the_same_messages_and_hops(nodes: int, fanout: int) -> None:
    real, lean = push_only(nodes, fanout, 1), broadcast(nodes, fanout, 1)
    assert (real.stored, real.messages, real.hops) == (lean.reached, lean.messages, lean.hops)
    assert (lean.reached, lean.messages) == (nodes, nodes - 1)


def test_broadcasts_with_message_loss_reach_as_many_nodes() -> None:
    real = mean(push_only(200, 3, seed, 0.2, seconds=20).stored for seed in range(20)) / 200
    lean = mean(broadcast(200, 3, seed, 0.2).reached for seed in range(200)) / 200
    assert abs(real - lean) < 0.05
