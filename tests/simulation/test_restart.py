"""Nodes store nothing on disk. After a restart, a node gets all entries back from its peers."""

from tests.support.simulator.world import World, contents


def test_restarted_nodes_get_everything_back(seed: int) -> None:
    world = World(60, seed)
    written = {b"key %d" % n: world.rng.choice(world.nodes).put(b"key %d" % n, b"value") for n in range(200)}
    world.rounds_until(world.in_sync, limit=10)
    for node in world.nodes[:40]:
        node.crash()
    world.run(5)
    for node in world.nodes[:40]:
        node.start()
        assert contents(node) == {}
    world.rounds_until(world.in_sync, limit=10)
    assert all(contents(node) == written for node in world.nodes)


def test_rolling_restart_loses_nothing(seed: int) -> None:
    world = World(12, seed)
    written = {b"key %d" % n: world.rng.choice(world.nodes).put(b"key %d" % n, b"value") for n in range(50)}
    world.rounds_until(world.in_sync, limit=8)
    for node in world.nodes:
        node.crash()
        world.run(1)
        node.start()
        world.run(4)
    world.rounds_until(world.in_sync, limit=8)
    assert all(contents(node) == written for node in world.nodes)


def test_write_after_a_restart_wins_although_the_clock_was_set_back(seed: int) -> None:
    """The clock was 25 s ahead, and is 25 s behind after the restart. The node got its former writes back first."""
    world = World(30, seed)
    node = world.nodes[0]
    node.skew = 25
    before = node.put(b"key", b"before")
    world.rounds_until(world.in_sync, limit=8)
    node.crash()
    node.skew = -25
    world.run(2)
    node.start()
    world.rounds_until(lambda: node.store.get_stored(b"key") == before, limit=8)
    after = node.put(b"key", b"after")
    world.rounds_until(world.in_sync, limit=8)
    assert all(peer.store.get_stored(b"key") == after for peer in world.nodes)


def test_write_survives_its_node_once_a_peer_has_it() -> None:
    world = World(20, seed=2)
    written = world.nodes[0].put(b"key", b"value")
    world.sync(world.nodes[0], world.nodes[7])
    world.nodes[0].crash()
    world.nodes[0].start()
    world.rounds_until(world.in_sync, limit=8)
    assert all(node.store.get_stored(b"key") == written for node in world.nodes)
