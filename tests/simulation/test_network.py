"""Loss, delay and partitions cost gossip rounds, but nodes always get in sync."""

import pytest

from tests.support.simulator.world import World, contents


@pytest.mark.parametrize(("loss", "rounds"), [(0.0, 8), (0.2, 24)])
def test_many_nodes_get_in_sync(seed: int, loss: float, rounds: int, is_full_run: bool) -> None:
    world = World(100 if is_full_run else 30, seed)
    world.network.loss = loss
    written = {b"key %d" % node.number: node.put(b"key %d" % node.number, b"value") for node in world.nodes}
    world.rounds_until(world.in_sync, limit=rounds)
    assert all(contents(node) == written for node in world.nodes)


def test_slow_and_late_messages_do_no_harm(seed: int, is_full_run: bool) -> None:
    """Writes continue while older ones spread, and requests arrive long after their senders gave up."""
    world = World(50 if is_full_run else 20, seed)
    world.network.delay, world.network.late = 0.4, 0.1
    latest = {}
    for version in range(10):
        node = world.rng.choice(world.nodes)
        latest[b"shared"] = node.put(b"shared", b"version %d" % version)
        latest[b"key %d" % version] = node.put(b"key %d" % version, b"value")
        world.run(3)
        world.rounds_until(
            lambda: all(node.store.get_stored(b"shared") == latest[b"shared"] for node in world.nodes), limit=17
        )
    world.rounds_until(world.in_sync, limit=20)
    assert all(contents(node) == latest for node in world.nodes)


def test_last_write_wins_after_a_partition(seed: int) -> None:
    world = World(60, seed)
    left, right = world.nodes[:20], world.nodes[20:]
    for key in (b"left last", b"right last", b"deleted last", b"written last"):
        left[0].put(key, b"before")
    world.rounds_until(world.in_sync, limit=10)

    world.network.split(range(20))
    left[1].put(b"only left", b"1")
    right[1].put(b"only right", b"1")
    left[2].put(b"right last", b"left")
    left[2].put(b"deleted last", b"left")
    right[2].put(b"left last", b"right")
    right[2].put(b"written last", None)
    world.run(1)
    left[3].put(b"left last", b"left")
    left[3].put(b"written last", b"left")
    right[3].put(b"right last", b"right")
    right[3].put(b"deleted last", None)
    world.run(30)
    assert (world.in_sync(left), world.in_sync(right), world.in_sync()) == (True, True, False)
    assert left[0].store.get_stored(b"only right") is None

    world.network.heal()
    world.rounds_until(world.in_sync, limit=10)
    assert {key: entry.value for key, entry in contents(world.nodes[0]).items()} == {
        b"only left": b"1",
        b"only right": b"1",
        b"left last": b"left",
        b"right last": b"right",
        b"deleted last": None,
        b"written last": b"left",
    }


def test_simultaneous_writes_end_as_one() -> None:
    world = World(30, seed=2)
    written = [node.put(b"key", b"of %d" % node.number) for node in world.nodes]
    assert len({entry.stamp for entry in written}) == 1
    world.rounds_until(world.in_sync, limit=10)
    assert all(node.store.get_stored(b"key") == max(written) for node in world.nodes)


def test_peers_find_each_other_again_after_a_long_partition() -> None:
    world = World(20, seed=3)
    world.network.split(range(10))
    world.run(100)
    written = world.nodes[0].put(b"key", b"value")
    world.network.heal()
    world.rounds_until(lambda: all(node.store.get_stored(b"key") == written for node in world.nodes), limit=10)
