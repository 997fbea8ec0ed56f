"""The broadcast tree, and the deliveries of one node."""

import random
from collections.abc import Collection, Iterator

import pytest

from gossip.parsing.address import Address
from gossip.store.entries.attributes import encode_attributes
from gossip.sync.peers.membership import Membership
from gossip.sync.push.broadcast import (
    RING,
    Broadcaster,
    Delivery,
    branches,
    peers_within,
    ring_positions,
    whole_ring,
)
from gossip.sync.wire import codec
from gossip.sync.wire.messages import NO_RELAY, BroadcastRange
from tests.support.fakes import NOON, make_protocol, make_store
from tests.unit.sync.push.messages import ENTRY, WRITER, message_from_peer

PEERS = [Address(f"10.0.0.{number}", 46747) for number in range(1, 41)]
BATCH = b"\0~%016x:1" % WRITER


def broadcast(fanout: int, salt: int = 7) -> tuple[list[Address], int]:
    """The peers that receive a message, in order, and after how many hops the last one does."""
    received: list[Address] = []
    hops = 0
    ranges = [whole_ring(salt)]
    while ranges:
        sent_to = [(*branch.peers[0], branch.until) for within in ranges for branch in branches(PEERS, within, fanout)]
        received += [address for _, address, _ in sent_to]
        ranges = [BroadcastRange(salt, position, until) for position, _, until in sent_to]
        hops += bool(sent_to)
    return received, hops


@pytest.mark.parametrize(("fanout", "hops"), [(1, 40), (2, 5), (3, 4), (40, 1), (64, 1)])
def test_broadcast_reaches_every_peer_once_in_few_hops(fanout: int, hops: int) -> None:
    received, taken = broadcast(fanout)
    assert sorted(received) == sorted(PEERS)
    assert taken == hops


def test_each_salt_gives_another_tree() -> None:
    assert len({broadcast(3, salt)[0][0] for salt in range(20)}) > 10


def test_branches_have_equal_sizes_and_cover_the_range() -> None:
    first, second, third = branches(PEERS, whole_ring(3), 3)
    assert sorted(len(branch.peers) for branch in (first, second, third)) == [13, 13, 14]
    assert first.until == second.peers[0][0] - 1
    assert second.until == third.peers[0][0] - 1
    assert third.until == RING - 1


def test_range_without_peers_has_no_branches() -> None:
    assert branches([], whole_ring(1), 3) == []
    assert branches(PEERS, BroadcastRange(1, 5, 5), 3) == []


def test_ring_positions_are_those_of_the_protocol() -> None:
    addresses = [Address("10.0.0.1", 46747), Address("fd00::1", 46747)]
    assert ring_positions(7, addresses) == [0x7908F672F1A4FB8D, 0x63B803EBBBCA68FD]


def make_broadcaster(fanout: int = 3, budget: int = 10_000, failed: Collection[Address] = ()) -> Broadcaster:
    """A node that stores `a`, `b`, `c` and a batch of messages, all written by the peer at the first address."""
    store = make_store(1)
    store.merge((key, ENTRY) for key in (b"a", b"b", b"c", BATCH))
    peers = Membership(lambda: PEERS, (), random.Random(1))
    peers.succeeded(PEERS[0], WRITER)
    for address in failed:
        peers.failed(address)
    return Broadcaster(make_protocol(store, budget=budget), peers, fanout, random.Random(1))


def run(deliveries: Iterator[list[Delivery]] | None, accepting: Collection[Address] = PEERS) -> list[Delivery]:
    """Makes all deliveries; only `accepting` peers accept them."""
    made = []
    for together in deliveries or ():
        for delivery in together:
            delivery.accepted = delivery.address in accepting
        made += together
    return made


def test_message_goes_to_one_peer_of_each_branch() -> None:
    made = run(make_broadcaster().deliver([b"a"]))
    assert len({delivery.address for delivery in made}) == len(made) == 3
    assert made[0].message.entries == [(b"a", ENTRY)]


def test_peers_get_the_same_bytes_if_nobody_is_left_to_relay_a_message_to() -> None:
    made = run(make_broadcaster(fanout=40).deliver([b"a"]))
    assert len({codec.encode(delivery.message) for delivery in made}) == 1
    assert run(make_broadcaster().relay(made[0].message)) == []


def test_peers_relay_a_message_to_one_that_failed_here() -> None:
    made = run(make_broadcaster(fanout=40, failed=[PEERS[5]]).deliver([b"a"]))
    assert len(made) == 39
    relayed = [peers_within(PEERS, delivery.message.relay_to) for delivery in made]
    assert [peer for found in relayed for _, peer in found] == [PEERS[5]]


def test_message_of_a_bulk_load_goes_to_one_peer_which_relays_it_to_all_others() -> None:
    (delivery,) = run(make_broadcaster().deliver([b"a"], more=True))
    within = delivery.message.relay_to
    relayed = [peer for branch in branches(PEERS, within, fanout=3) for _, peer in branch.peers]
    assert {delivery.address, *relayed} == {*PEERS}
    assert delivery.message.more_follows


def test_next_peer_of_the_branch_replaces_one_that_does_not_accept() -> None:
    made = run(make_broadcaster(fanout=1).deliver([b"a"], whole_ring(7)), accepting=[PEERS[4]])
    assert made[-1].address == PEERS[4]
    assert len(made) > 1


def test_entries_are_not_sent_to_the_node_that_wrote_them() -> None:
    made = run(make_broadcaster().relay(message_from_peer(b"a")), accepting=())
    assert {delivery.address for delivery in made} == {*PEERS[1:]}


def test_renewed_value_is_sent_to_the_node_that_wrote_it() -> None:
    message = message_from_peer(b"a")
    message.entries = [(b"a", ENTRY._replace(attributes=encode_attributes(NOON + 1)))]
    made = run(make_broadcaster().relay(message), accepting=())
    assert {delivery.address for delivery in made} == {*PEERS}


def test_messages_of_clients_are_not_sent_to_the_node_that_published_them() -> None:
    message = message_from_peer(b"a")
    message.entries = [(BATCH, ENTRY._replace(attributes=encode_attributes(NOON + 1)))]
    made = run(make_broadcaster().relay(message), accepting=())
    assert {delivery.address for delivery in made} == {*PEERS[1:]}


def test_entries_that_exceed_one_message_are_sent_in_several() -> None:
    made = run(make_broadcaster(fanout=1, budget=200).deliver([b"a", b"b", b"c"]))
    assert [[key for key, _ in delivery.message.entries] for delivery in made] == [[b"a"], [b"b"], [b"c"]]
    assert not any(delivery.message.more_follows for delivery in made), "or all nodes expect a bulk load"


def test_message_is_relayed_within_the_range_that_it_names() -> None:
    start, end = RING // 4, RING // 2
    ranges = []
    for delivery in run(make_broadcaster().relay(message_from_peer(b"a", after=start, until=end))):
        assert [delivery.message.relay_to.after] == ring_positions(7, [delivery.address])
        ranges.append(delivery.message.relay_to)
    assert len(ranges) == 3
    assert all(start < within.after <= within.until <= end for within in ranges)


def test_message_that_comes_again_is_relayed_once() -> None:
    node = make_broadcaster()
    assert len(run(node.relay(message_from_peer(b"a")))) == 3
    assert run(node.relay(message_from_peer(b"a", until=RING // 2))) == []
    assert len(run(node.relay(message_from_peer(b"a", salt=8)))) == 3


def test_message_is_relayed_only_if_it_asks_for_that_and_its_entries_are_stored() -> None:
    node = make_broadcaster()
    message = message_from_peer(b"a")
    message.relay_to = NO_RELAY
    assert run(node.relay(message)) == []
    assert run(node.relay(message_from_peer())) == []
    assert run(node.relay(message_from_peer(b"refused by this node"))) == []


def test_relayed_message_says_whether_more_will_follow() -> None:
    node, message = make_broadcaster(), message_from_peer(b"a")
    assert [delivery.message.more_follows for delivery in run(node.relay(message))] == [False] * 3
    message = message_from_peer(b"a", salt=8)
    message.more_follows = True
    assert [delivery.message.more_follows for delivery in run(node.relay(message))] == [True] * 3
