"""Pushes bring a write to all nodes at once. Gossip rounds repair what pushes miss."""

from collections import Counter
from collections.abc import Iterable

import pytest

from gossip.store.entries.entry import Entry
from gossip.sync.wire.messages import Message
from tests.support.simulator.world import Node, Pusher, World, contents

NEVER = 1e6
"""A gossip interval in seconds that is longer than any test, so that no gossip rounds run."""


def world_without_rounds(nodes: int, seed: int, fanout: int = 3) -> World:
    world = World(nodes, seed, fanout=fanout, interval=NEVER)
    world.network.delay = 0.002
    return world


def pass_seconds(world: World, seconds: float) -> None:
    world.run(seconds / world.interval)


def count_with(written: Entry, nodes: Iterable[Node]) -> int:
    return sum(node.store.get_stored(b"key") == written for node in nodes)


@pytest.mark.parametrize("fanout", [1, 2, 3, 64])
def test_each_node_receives_a_write_once(seed: int, fanout: int) -> None:
    """The writer also receives its own write once, as long as no peer knows the writer's address."""
    world = world_without_rounds(200, seed, fanout)
    written = world.nodes[7].put(b"key", b"value")
    pass_seconds(world, 1.0)
    assert count_with(written, world.nodes) == 200
    assert Counter(receiver for _, _, receiver in world.pushes) == dict.fromkeys(range(200), 1)


def make_known(writer: Node, world: World) -> None:
    """Lets all nodes learn the writer's address.

    Otherwise one of them sends the write back, and the writer relays it.
    """
    for node in world.nodes:
        node.peers.succeeded(writer.address, writer.store.node_id)


def test_writer_receives_nothing_once_its_address_is_known() -> None:
    world = world_without_rounds(50, seed=1)
    writer = world.nodes[7]
    make_known(writer, world)
    writer.put(b"key", b"value")
    pass_seconds(world, 1.0)
    assert Counter(receiver for _, _, receiver in world.pushes) == {n: 1 for n in range(50) if n != 7}


def test_each_node_receives_a_write_once_although_discovery_does_not_show_the_newest_node(seed: int) -> None:
    world = world_without_rounds(40, seed)
    newest = world.nodes[39]
    world.known_to = dict.fromkeys(range(39), world.addresses[:39])
    newest.ping()
    for writer in world.nodes:
        world.pushes.clear()
        written = writer.put(b"key", b"value")
        pass_seconds(world, 1.0)
        assert count_with(written, world.nodes) == 40
        receivers = Counter(receiver for _, _, receiver in world.pushes if receiver != writer.number)
        assert receivers == {n: 1 for n in range(40) if n != writer.number}


@pytest.mark.parametrize("nodes", [200, pytest.param(1_000, marks=pytest.mark.release)])
def test_write_reaches_all_nodes_within_50_ms(nodes: int) -> None:
    world = world_without_rounds(nodes, seed=1)
    make_known(world.nodes[0], world)
    written = world.nodes[0].put(b"key", b"value")
    pass_seconds(world, 0.05)
    assert count_with(written, world.nodes) == nodes
    assert max(Counter(sender for _, sender, _ in world.pushes).values()) == 3


def test_fanout_of_zero_disables_pushes() -> None:
    world = world_without_rounds(20, seed=1, fanout=0)
    world.nodes[0].put(b"key", b"value")
    pass_seconds(world, 10.0)
    assert world.pushes == []


def test_simultaneous_writes_at_many_nodes_reach_all(seed: int) -> None:
    world = world_without_rounds(50, seed)
    written = {b"key %d" % node.number: node.put(b"key %d" % node.number, b"value") for node in world.nodes}
    pass_seconds(world, 2.0)
    assert all(contents(node) == written for node in world.nodes)
    assert 50 * 49 <= len(world.pushes) <= 50 * 50


def test_next_peer_replaces_one_that_is_down(seed: int) -> None:
    world = world_without_rounds(100, seed)
    for node in world.rng.sample(world.nodes[1:], 10):
        node.crash()
    written = world.nodes[0].put(b"key", b"value")
    pass_seconds(world, 15.0)
    assert count_with(written, world.nodes) == len(world.pushes) == 90


def test_rounds_repair_the_branch_of_a_node_that_crashed(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    relay = Pusher.relay

    def crash_first(pusher: Pusher, message: Message) -> None:
        """The first node that accepts a message crashes before it relays it."""
        if all(node.up for node in world.nodes):
            world.nodes[world.pushes[0][2]].crash()
        else:
            relay(pusher, message)

    monkeypatch.setattr(Pusher, "relay", crash_first)
    world = World(100, seed, fanout=3)
    world.network.delay = 0.002
    written = world.nodes[0].put(b"key", b"value")
    pass_seconds(world, 0.5)
    running = [node for node in world.nodes if node.up]
    assert 50 <= count_with(written, running) < 99
    world.rounds_until(lambda: count_with(written, running) == 99, limit=5)


def test_rounds_repair_lost_pushes(seed: int) -> None:
    world = World(200, seed, fanout=3)
    world.network.delay, world.network.loss = 0.002, 0.2
    written = world.nodes[0].put(b"key", b"value")
    world.rounds_until(lambda: count_with(written, world.nodes) == 200, limit=10)
    assert len(world.pushes) < 3 * 200


def test_rounds_reach_all_nodes_where_each_knows_a_tenth_of_them(seed: int) -> None:
    world = World(500, seed, fanout=3)
    world.network.delay = 0.002
    for node in world.nodes:
        world.known_to[node.number] = world.rng.sample(world.addresses, 50)
    written = world.nodes[0].put(b"key", b"value")
    pass_seconds(world, 0.2)
    assert 25 < count_with(written, world.nodes) < 400
    world.rounds_until(lambda: count_with(written, world.nodes) == 500, limit=10)
