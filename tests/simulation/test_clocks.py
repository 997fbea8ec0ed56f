"""Wrong wall clocks: how much skew the hybrid logical clock tolerates, and which entries are refused."""

from collections.abc import Iterable

import pytest

from gossip.clock import MICROS
from gossip.store.entries.attributes import encode_attributes
from gossip.sync.wire.messages import SyncResult
from tests.support.simulator.world import EPOCH, Node, World, contents

HOUR = 3_600.0


def faults(nodes: Iterable[Node]) -> set[str]:
    return {kind for node in nodes for kind in node.faults.counts}


def test_clocks_may_differ_by_a_minute(seed: int) -> None:
    world = World(50, seed)
    for node in world.nodes:
        node.skew = world.rng.uniform(-30, 30)
    written = {b"key %d" % node.number: node.put(b"key %d" % node.number, b"value") for node in world.nodes}
    world.rounds_until(world.in_sync, limit=10)
    assert all(contents(node) == written for node in world.nodes)
    assert faults(world.nodes) == set()


def test_later_write_wins_although_its_clock_is_a_minute_behind(seed: int) -> None:
    world = World(50, seed)
    fast, slow = world.nodes[0], world.nodes[1]
    fast.skew, slow.skew = 30, -30
    first = fast.put(b"key", b"first")
    world.rounds_until(lambda: slow.store.get_stored(b"key") == first, limit=10)
    second = slow.put(b"key", b"second")
    assert second.stamp == first.stamp + 1
    world.rounds_until(world.in_sync, limit=10)
    assert all(node.store.get_stored(b"key") == second for node in world.nodes)


def test_entries_from_the_future_are_refused_until_their_time_comes(seed: int, is_full_run: bool) -> None:
    world = World(20 if is_full_run else 5, seed, interval=30.0)
    broken, others = world.nodes[0], world.nodes[1:]
    before = others[0].put(b"shared", b"before")
    world.rounds_until(world.in_sync, limit=10)

    broken.skew = 2 * HOUR
    ahead = {key: broken.put(key, b"ahead") for key in (b"shared", b"own")}
    later = others[1].put(b"other", b"later")
    world.run(10)
    assert all(contents(node) == {b"shared": before, b"other": later} for node in others)
    assert contents(broken) == {**ahead, b"other": later}
    assert faults(others) == {"entry refused, future"}
    assert faults([broken]) == set()
    assert all(node.store.clock.latest <= node.wall() for node in others), "clocks follow a refused time"
    written = others[2].put(b"shared", b"still writable")
    world.run(10)
    assert all(node.store.get_stored(b"shared") == written for node in others)

    world.run(2 * HOUR / world.interval)
    assert all(contents(node) == {**ahead, b"other": later} for node in world.nodes)


def test_timestamps_only_grow_when_the_wall_clock_is_set_back() -> None:
    world = World(10, seed=2)
    node = world.nodes[0]
    times = []
    for skew in (0, 20, -20, -HOUR, 5, -30):
        node.skew = skew
        times += [node.put(b"key", b"at %d, %d" % (skew, number)).stamp for number in range(3)]
        world.run(1)
    assert times == sorted(set(times))
    assert times[:3] == [EPOCH, EPOCH + 1, EPOCH + 2]
    world.rounds_until(world.in_sync, limit=8)
    assert contents(world.nodes[5])[b"key"].value == b"at -30, 2"


def test_refused_entries_do_not_block_others(seed: int) -> None:
    """One node holds ten messages' worth of entries that all peers refuse, and twenty entries that the peers need."""
    world = World(10, seed, budget=4_000)
    node, others = world.nodes[0], world.nodes[1:]
    world.network.split([0])
    good = {b"good %d" % number: node.put(b"good %d" % number, bytes(50)) for number in range(20)}
    node.skew = 24 * HOUR
    refused = {b"refused %d" % number: node.put(b"refused %d" % number, bytes(100)) for number in range(400)}
    world.network.heal()
    good |= {b"other %d" % peer.number: peer.put(b"other %d" % peer.number, bytes(50)) for peer in others}

    world.rounds_until(lambda: all(contents(peer) == good for peer in others), limit=60)
    world.rounds_until(lambda: contents(node) == good | refused, limit=10)


@pytest.fixture(params=[1, 2, 3])
def corrected(request: pytest.FixtureRequest) -> World:
    """Three nodes, of which some run on a machine whose clock was two hours ahead for two seconds.

    Node 0 is one of them, and made many kinds of writes meanwhile.
    """
    world = World(3, seed=1, fanout=3)
    on_the_machine = world.nodes[: request.param]
    first, second, _ = world.nodes
    first.store.put_all(dict.fromkeys([b"deleted", b"overwritten", b"later elsewhere"], (b"before", b"")))
    first.store.counters.add(b"visits", 5)
    second.store.counters.add(b"visits", 10)
    world.run(5)
    for node in on_the_machine:
        node.skew = 2 * HOUR
    first.store.put(b"new", b"1")
    first.store.put(b"overwritten", b"1")
    first.store.put(b"later elsewhere", b"1")
    first.store.delete([b"deleted"])
    first.store.counters.add(b"visits", 100)
    first.store.put(b"restarted", b"1000")
    first.store.counters.add(b"restarted", 1)
    first.store.write(b"session", b"1", encode_attributes(first.wall() + 60 * MICROS))
    assert first.store.counters.count_request(b"limit", quota=1, seconds=10)[0]
    world.run(1)
    second.put(b"later elsewhere", b"2")
    world.run(1)
    for node in on_the_machine:
        node.skew = 0
    return world


def values(node: Node) -> dict[bytes, bytes | None]:
    keys = b"deleted", b"overwritten", b"later elsewhere", b"new", b"visits", b"restarted", b"session"
    found = {key: node.store.get(key) for key in keys}
    return {key: entry.value for key, entry in found.items() if entry}


CORRECTED = {
    b"overwritten": b"1",
    b"later elsewhere": b"2",
    b"new": b"1",
    b"visits": b"115",
    b"restarted": b"1001",
}


def test_peers_get_what_was_written_while_a_clock_was_ahead(corrected: World) -> None:
    corrected.run(15)
    assert [values(node) for node in corrected.nodes] == [CORRECTED | {b"session": b"1"}] * 3
    corrected.run(45)
    assert [values(node) for node in corrected.nodes] == [CORRECTED] * 3, "the session expires a minute after its write"


def test_node_goes_on_when_its_clock_is_right_again(corrected: World) -> None:
    first, second, _ = corrected.nodes
    corrected.run(15)
    first.put(b"new", b"2")
    first.store.counters.add(b"visits", 1)
    assert first.store.counters.count_request(b"limit", quota=1, seconds=10)[0]
    corrected.run(5)
    assert values(second) == CORRECTED | {b"session": b"1", b"new": b"2", b"visits": b"116"}
    assert corrected.in_sync()


def test_repair_shortens_only_the_ttls_that_the_wrong_clock_has_set() -> None:
    world = World(2, seed=1, interval=30.0)
    lone, successor = world.nodes
    world.network.split([0])
    lone.skew = 2 * HOUR
    for key in (b"ahead", b"renewed"):
        lone.store.write(key, b"1", encode_attributes(EPOCH + (7200 + 3600) * MICROS))
    lone.store.remove_expired()
    lone.skew = 0
    world.run(60)
    lone.store.write(b"later", b"1", encode_attributes(EPOCH + 5400 * MICROS))
    lone.store.set_expiry(b"renewed", EPOCH + 5400 * MICROS)
    lone.store.counters.add(b"counter", 1, encode_attributes(EPOCH + 5400 * MICROS))
    world.network.heal()
    world.run(10)
    found = [successor.store.get(key) for key in (b"ahead", b"renewed", b"later", b"counter")]
    assert [entry and (entry.expires_at - EPOCH) // MICROS for entry in found] == [3600, 5400, 5400, 5400]


def test_clock_that_is_behind_for_a_moment_costs_nothing() -> None:
    """All nodes run on one machine, so no peer shows that the clock is wrong."""
    world = World(3, seed=1)
    world.nodes[0].store.write(b"session", b"1", encode_attributes(EPOCH + 300 * MICROS))
    world.run(5)
    for skew in (-HOUR, 0):
        for node in world.nodes:
            node.skew = skew
        world.run(3)
    assert [values(node) for node in world.nodes] == [{b"session": b"1"}] * 3
    world.run(300)
    assert [values(node) for node in world.nodes] == [{}] * 3


def test_write_of_a_moment_in_which_the_clock_was_ahead_reaches_peers() -> None:
    world = World(2, seed=1)
    world.run(5)
    world.nodes[0].skew = 2 * HOUR
    world.nodes[0].put(b"new", b"1")
    world.nodes[0].skew = 0
    world.run(15)
    assert [values(node) for node in world.nodes] == [{b"new": b"1"}] * 2


def test_renewed_value_never_disappears_because_a_clock_is_ahead(seed: int) -> None:
    """A node whose clock is ahead sees each new version of the value as already expired when it arrives."""
    world = World(4, seed)
    writer, ahead, *others = world.nodes
    ahead.skew = 25
    absent = 0
    for renewal in range(20):
        writer.store.write(b"key", b"here", encode_attributes(writer.wall() + 20 * MICROS))
        for _ in range(25):
            world.run(0.2)
            absent += renewal > 0 and None in [node.store.get(b"key") for node in others]
    assert absent == 0


@pytest.mark.parametrize("behind", [0, 5])
def test_replaced_value_does_not_return_after_a_handoff_to_a_node_whose_clock_is_behind(behind: int) -> None:
    world = World(2, seed=1)
    leaving, peer = world.nodes
    peer.skew = -behind
    leaving.store.put(b"overwritten", b"old")
    world.run(3)
    world.network.split([1])
    leaving.store.write(b"overwritten", b"new", encode_attributes(leaving.wall() + 2 * MICROS))
    world.run(3)
    assert [values(node) for node in world.nodes] == [{}, {b"overwritten": b"old"}]
    requests = leaving.protocol.sync_requests(result := SyncResult(), leaving=True)
    message = next(requests)
    while message:
        message = requests.send(peer.protocol.answer(message)[0])
    assert result.peer_has_everything
    leaving.crash()
    world.run(10)
    assert values(peer) == {}
