"""What a node does with a message, however it arrived."""

import time
from collections import deque

import pytest

from gossip.clock import MICROS
from gossip.parsing.address import Address
from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.entry import Entry
from gossip.store.store import Store
from gossip.sync.peers.peer_client import id_question
from gossip.sync.wire import codec
from gossip.sync.wire.messages import BroadcastRange, History, Kind, Message, State
from tests.support.fakes import NO_VOTER, NOON, discard, make_protocol, make_store
from tests.support.outside import FakeNetwork, sync_layer

PEER = Address("10.0.0.1", 1)


class Node:
    """A node that gets messages, and everything that it updates."""

    def __init__(self) -> None:
        self.store = make_store(1)
        self.relayed: list[Message] = []
        sync = sync_layer(self.store, FakeNetwork(lambda: [PEER], relay=self.relayed.append), time.monotonic)
        self.peers, self.bootstrap = sync.peers, sync.bootstrap
        self.faults, self.metrics = sync.client.faults, sync.client.metrics
        self.responder = sync.new_responder(voter=NO_VOTER, stats=lambda: {"name": "one"})

    def answer(self, message: Message, host: str = PEER.host) -> Message:
        return codec.decode(self.responder.answer(codec.encode(message), host))


@pytest.fixture
def node() -> Node:
    return Node()


def opening(*entries: tuple[bytes, Entry]) -> Message:
    """Returns the first message of an exchange by node 2."""
    message = make_protocol(make_store(2)).opening_message()
    message.entries = [*entries]
    return message


def push(*entries: tuple[bytes, Entry]) -> bytes:
    message = make_protocol(make_store(2)).ping_message()
    message.entries = [*entries]
    return codec.encode(message)


def test_entries_of_a_sync_are_merged_but_not_relayed(node: Node) -> None:
    message = opening((b"k", Entry(NOON, 2, b"v")))
    node.answer(message)
    assert node.store.get_stored(b"k") == Entry(NOON, 2, b"v")
    assert node.relayed == []


def test_id_question_gets_statistics_and_adds_no_peer(node: Node) -> None:
    answer = node.answer(id_question("test", 2, NOON), host="10.0.0.2")
    assert (answer.sender.node_id, node.peers.view().known) == (1, [PEER])
    assert answer.stats == b"maxStoreBytes=67108864\nunevictableBytes=0\nunevictableEntries=0\nname=one\n"
    answer = node.answer(make_protocol(make_store(2)).ping_message(), host="10.0.0.2")
    assert (answer.stats, len(node.peers.view().known)) == (b"", 2)


def test_answer_to_a_push_only_says_that_it_arrived(node: Node) -> None:
    message = codec.decode(push((b"k", Entry(NOON, 2, b"v")), (b"future", Entry(2 * NOON, 2, b"v"))))
    message.kind, message.relay_to = Kind.PUSH, BroadcastRange(7, 8, 9)
    answer = node.answer(message)
    assert (answer.is_empty, answer.refused, answer.sender.node_id, answer.sender.leaving) == (True, 1, 1, False)
    assert node.store.get_stored(b"k") == Entry(NOON, 2, b"v")
    assert node.relayed == [message]
    node.store.start_draining()
    assert node.answer(message).sender.leaving


def repeated_push(store: Store, *entries: tuple[bytes, Entry]) -> Message:
    """Returns a push of a node, which nobody need relay."""
    message = make_protocol(store).push_message(deque())
    message.entries = [*entries]
    return message


def test_push_whose_sender_says_nothing_new_is_merged_and_confirmed(node: Node) -> None:
    peer = make_store(2)
    for number in range(3):
        key, future = b"%d" % number, (b"future", Entry(2 * NOON, 2, b"v"))
        answer = node.answer(repeated_push(peer, (key, Entry(NOON, 2, b"v")), future))
        assert (answer.refused, answer.sender.leaving) == (1, False)
        assert node.store.get_stored(key) == Entry(NOON, 2, b"v")
    assert node.metrics.entries_received.total == 6
    assert node.faults.counts == {"entry refused, future": 3}
    node.store.start_draining()
    assert node.answer(repeated_push(peer, (b"k", Entry(NOON, 2, b"v")))).sender.leaving


def test_push_shows_that_a_silent_peer_is_back_although_it_says_nothing_new(node: Node) -> None:
    peer = make_store(2)
    node.answer(repeated_push(peer))
    node.peers.succeeded(PEER, repeated_push(peer).sender)
    node.peers.failed(PEER, State.UNREACHABLE)
    assert node.peers.view().push_targets == []
    node.answer(repeated_push(peer))
    assert node.peers.view().push_targets == [PEER]


def test_malformed_entries_are_refused_also_from_a_known_sender(node: Node) -> None:
    peer, entry = make_store(2), (b"key", Entry(NOON, 2, b"v"))
    node.answer(repeated_push(peer, entry))
    with pytest.raises(codec.MalformedMessage):
        node.responder.answer(codec.encode(repeated_push(peer, entry)).replace(b"key", b"\xff\xff\xff"), PEER.host)


def test_old_entries_of_a_stale_peer_are_ignored_however_often_they_arrive(node: Node) -> None:
    day = 24 * 3600 * MICROS
    stale = repeated_push(make_store(2), (b"deleted", Entry(NOON - 3 * day, 2, b"v")))
    stale.sender = stale.sender._replace(history=History(NOON - 4 * day, synced=NOON - 2 * day))
    recent = stale.sender._replace(
        node_id=3, fingerprint=node.store.fingerprint(), history=History(NOON - 4 * day, NOON)
    )
    node.answer(Message(recent))  # this node is in sync with a peer of the same map
    for _ in range(2):
        node.answer(stale)
        assert node.store.get_stored(b"deleted") is None


def test_brief_answer_leaves_out_large_entries(node: Node) -> None:
    """The node's entry is newer, and learns that the older value lives on. So the peer needs it, too."""
    older = push((b"k", Entry(NOON, 2, b"old")))
    for size, sent in ((1_000, [b"k"]), (100_000, [])):
        discard(node.store, b"k")
        node.store.merge([(b"k", Entry(NOON + 1, 3, bytes(size), encode_attributes(NOON + 60 * MICROS)))])
        answer = codec.decode(node.responder.answer(older, PEER.host, briefly=True))
        assert ([key for key, _ in answer.entries], answer.truncated) == (sent, not sent)


def test_exchange_is_counted_once_however_many_messages_it_has(node: Node) -> None:
    message = opening()
    node.answer(message)
    message.kind = Kind.DIFF
    node.answer(message)
    assert node.metrics.syncs_answered.total == 1


def test_entries_are_counted_in_each_direction(node: Node) -> None:
    node.store.put(b"mine", b"v")
    node.answer(opening())
    assert (node.metrics.entries_received.total, node.metrics.entries_sent.total) == (0, 1)
    there = make_store(2)
    there.put(b"theirs", b"v")
    there.put(b"theirs too", b"v")
    node.answer(make_protocol(there).push_message(deque([b"theirs", b"theirs too"])))
    assert (node.metrics.entries_received.total, node.metrics.entries_sent.total) == (2, 1)


def test_message_of_a_peer_in_sync_shows_that_the_map_is_complete(node: Node) -> None:
    message = opening((b"k", Entry(NOON, 2, b"v")))

    def peers_to_join_after(**sender):
        message.sender = message.sender._replace(**sender)
        node.answer(message)
        node.bootstrap.advance()
        return node.bootstrap.peers_to_join()

    assert peers_to_join_after(starting=True, fingerprint=0) == []
    assert peers_to_join_after(starting=False) == []
    assert peers_to_join_after(fingerprint=node.store.fingerprint()) == [PEER]


def test_refused_entries_are_counted_as_faults(node: Node) -> None:
    future = Entry(NOON + 3600 * MICROS, 2, b"v")
    assert node.answer(opening((b"a", future), (b"b", future))).refused == 2
    assert node.faults.counts == {"entry refused, future": 2}


def test_stopping_peer_gets_no_pushes(node: Node) -> None:
    message = opening()
    message.sender = message.sender._replace(leaving=True)
    node.answer(message)
    assert (node.peers.view().known, node.peers.view().push_targets) == ([PEER], [])


def test_peer_is_recorded_with_whether_it_is_in_sync(node: Node) -> None:
    node.answer(opening())
    (state,) = node.peers.stats.latest()
    assert (state.node_id, state.in_sync, state.address) == (2, True, None)
    store = make_store(2)
    store.put(b"k", b"v")
    peer = make_protocol(store)
    node.answer(peer.opening_message())
    assert not node.peers.stats.latest()[0].in_sync
    peer.sync_with(node.answer)
    node.answer(peer.opening_message())
    assert node.peers.stats.latest()[0].in_sync


def test_node_does_not_record_itself_as_a_peer(node: Node) -> None:
    node.answer(make_protocol(node.store).opening_message())
    assert node.peers.stats.latest() == []
