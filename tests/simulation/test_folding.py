"""Counters stay exact and small while pods come and go, and the races that a fold leaves lose only what they say."""

import logging

import pytest

from gossip.parsing.address import Address
from gossip.store.counters.pn_counter import is_fold
from gossip.store.entries.attributes import PERSISTENT
from tests.support.simulator.atomic import World

KEY = b"views"


@pytest.fixture(autouse=True)
def no_logs():
    logging.disable()
    yield
    logging.disable(logging.NOTSET)


def add_plainly(node, amount=1):
    """Increments as a client that doesn't wait for peers. Returns False if it would have to wait for a reservation."""
    if node.store.draining or node.reservations.is_reserved([KEY]):
        return False
    node.store.counters.add(KEY, amount, PERSISTENT)
    return True


def totals(world):
    world.heal()
    return {int(node.store.get(KEY).value) for node in world.nodes.values()}


def shards(world):
    return max(len(node.store.counters.shard_owners(KEY)) for node in world.nodes.values())


def with_former_shards(seed, count):
    """Returns a world whose counter has 100 from each of three nodes, and 1000 from each of `count` former nodes."""
    world = World(seed, skew_seconds=5, folds=True)
    for node in world.nodes.values():
        add_plainly(node, 100)
    world.heal()
    for _ in range(count):
        former = world.start_node()
        world.crash(former)
        add_plainly(former, 1000)
        for node in world.nodes.values():
            node.store.merge(former.store.items())
    return world


def run_until_a_fold_is_stored(world):
    """Stops right after a coordinator has stored a fold, before its commit has left. Returns the coordinator."""
    while True:
        world.step()
        for node in world.nodes.values():
            if (plain := node.store.get_stored(KEY)) and is_fold(plain):
                return node


@pytest.mark.parametrize("stop", [World.leave, World.crash])
def test_busy_counter_stays_exact_and_small_through_rollouts(seed, stop):
    world, plain, atomic, most_shards = World(seed, skew_seconds=5, folds=True), 0, [], 0

    def increment(draft):
        return draft.add(KEY, 1, PERSISTENT, None, None)

    for _ in range(14):
        world.join()
        for _ in range(20):  # a fold, if one is due, meets increments of both kinds
            for node in world.nodes.values():
                plain += add_plainly(node)
            atomic.append(world.pick().submit([KEY], increment, "all"))
            world.run(world.rng.uniform(0, 0.2))
        world.heal(seconds=1)
        most_shards = max(most_shards, shards(world))
        stop(world, next(iter(world.nodes.values())))
        world.run(2)
        world.update_dns()
        world.run(0 if stop is World.leave else 70)  # a crashed node counts for a minute
    numbers = [outcome.result for outcome in atomic]
    assert totals(world) == {plain + len(atomic)}
    assert len({*numbers}) == len(numbers)
    assert most_shards <= 4 + 4


def test_fold_that_fails_is_tried_again_soon(seed):
    world = with_former_shards(seed, 4)
    coordinator, objector, _ = sorted(world.nodes.values(), key=lambda node: node.store.node_id)
    objector.peers.leaving(Address("10.0.0.99", 1), 99)
    coordinator.folder._next_pass_at = 0
    coordinator.folder.tick()
    world.run(0.9)
    assert shards(world) == 7
    world.run(5)
    assert shards(world) == 0


def test_nodes_that_fold_at_once_count_nothing_twice(seed):
    world = with_former_shards(seed, 4)
    for node in world.nodes.values():
        node.folder._next_pass_at = 0
        node.folder.tick()
    world.run(3)
    assert (shards(world), totals(world)) == (0, {4300})


@pytest.mark.parametrize("is_unlisted", [False, True])
def test_counter_adds_up_across_a_partition_and_is_folded_after_it(seed, is_unlisted):
    """Kubernetes may replace the pod that is cut off. The new pod knows nothing of it, but its peers object."""
    world = with_former_shards(seed, 4)
    cut_off, *others = world.nodes.values()
    world.partition([cut_off])
    world.run(10)
    if is_unlisted:
        others.append(world.join(source=others[0]))
        world.partition([cut_off])
        for node in others:
            node.listed = tuple(other.address for other in others)
    for _ in range(58):
        assert all(add_plainly(node) for node in (cut_off, others[0]))
        world.run(10)
    assert shards(world) == 7
    world.update_dns()
    assert totals(world) == {4300 + 2 * 58}
    world.run(400)
    assert (shards(world), totals(world)) == (0, {4300 + 2 * 58})


def test_node_whose_clock_is_too_far_behind_loses_no_increment(seed):
    world = with_former_shards(seed, 4)
    behind = max(world.nodes.values(), key=lambda node: node.store.node_id)
    behind.skew_seconds -= 120
    for node in world.nodes.values():
        node.folder._next_pass_at = 0
    for _ in range(20):
        world.run(1)
        while not add_plainly(behind):
            world.step()
    behind.skew_seconds += 120
    assert totals(world) == {4320}


def test_fold_waits_for_a_node_that_the_coordinator_does_not_know_yet(seed):
    world = with_former_shards(seed, 4)
    coordinator, informed, _ = sorted(world.nodes.values(), key=lambda node: node.store.node_id)
    new = world.start_node()
    new.store.merge(informed.store.items())
    world.update_dns([informed])
    new.listed = (informed.address, new.address)
    coordinator.folder._next_pass_at = 0
    world.run(5)
    assert len(coordinator.store.counters.shard_owners(KEY)) == 7


def test_commit_that_ends_with_its_coordinator_loses_nothing(seed):
    world = with_former_shards(seed, 4)
    world.crash(run_until_a_fold_is_stored(world))
    world.run(3)
    assert all(add_plainly(node) for node in world.nodes.values())
    assert totals(world) == {4302}


def test_fold_keeps_its_key_while_its_coordinator_is_briefly_silent(seed):
    world = with_former_shards(seed, 4)
    coordinator = run_until_a_fold_is_stored(world)
    coordinator.pause(1.5)
    other = next(node for node in world.nodes.values() if node is not coordinator)
    outcome = other.submit([KEY], lambda draft: draft.add(KEY, 1, PERSISTENT, None, None), "all")
    assert (totals(world), outcome.is_acked) == ({4301}, True)


def test_partition_between_the_votes_and_the_commit_loses_the_increments_without_the_fold(seed):
    world = with_former_shards(seed, 4)
    coordinator = run_until_a_fold_is_stored(world)
    world.partition([coordinator])
    world.run(5)
    assert all(add_plainly(node, 1 if node is coordinator else 10) for node in world.nodes.values())
    assert totals(world) == {4301}


def test_pod_that_returns_after_a_fold_loses_only_its_increments_since_it_vanished(seed):
    world = with_former_shards(seed, 4)
    cut_off, *others = world.nodes.values()
    world.partition([cut_off])
    for node in others:
        node.listed = tuple(other.address for other in others)
    world.run(700)
    assert add_plainly(cut_off, 10)
    assert add_plainly(others[0], 1)
    assert totals(world) == {4301}
