"""Pushes: the cases that take real time, such as timeouts."""

import threading

import pytest

from gossip.address import Address
from gossip.pubsub import batches
from gossip.sync.broadcast import (
    MAX_QUEUED,
)
from gossip.sync.wire.messages import PeerFault
from tests.support.nodes import wait_until
from tests.support.timeouts import ENDLESS
from tests.unit.sync.test_broadcast import (
    ENTRY,
    PEERS,
    FakePeers,
    SteppedPeers,
    message_from_peer,
    peers,
    write_around_a_bulk_load,
)


@pytest.mark.parametrize("peers", [(1,)], indirect=True)
def test_writes_during_a_slow_push_share_the_next_one(peers: FakePeers) -> None:
    peers.answering.clear()
    for number in range(100):
        peers.store.put(b"%d" % number, b"1")
    peers.answering.set()
    wait_until(lambda: len(peers.keys) == 100)
    assert len(peers.received) <= 3


@pytest.mark.parametrize("peers", [(2, 1)], indirect=True)
def test_failed_peer_is_replaced_and_then_skipped_for_a_while(peers: FakePeers) -> None:
    peers.down = {peers.addresses[0]}
    for number in range(20):
        peers.store.put(b"%d" % number, b"1")
        wait_until(lambda: len(peers.received) == number + 1)  # noqa: B023 - called before the next turn
    assert {address for address, _ in peers.received} == {peers.addresses[1]}
    assert peers.faults.counts == {"exchange failed": 1}


@pytest.mark.parametrize("peers", [(1,)], indirect=True)
def test_writes_go_on_after_a_busy_peer_missed_the_first_of_two_messages(
    peers: FakePeers, monkeypatch: pytest.MonkeyPatch
) -> None:
    answer, faults = peers.receive, [PeerFault("timed out")]

    def receive(sent: tuple[Address, bytes]) -> bytes:
        if faults:
            raise faults.pop()
        return answer(sent)

    monkeypatch.setattr(peers, "receive", receive)
    take, both_are_written = peers.store.outbox.take, threading.Event()
    monkeypatch.setattr(peers.store, "take_outbox", lambda: both_are_written.wait() and take())
    for key in (b"a", b"b"):
        peers.store.put(key, bytes(400_000))
    both_are_written.set()
    wait_until(lambda: b"b" in peers.keys)
    peers.clock.now += 10
    peers.store.put(b"c", b"1")
    wait_until(lambda: {b"a", b"c"} <= {*peers.keys})


@pytest.mark.parametrize("peers", [(2,)], indirect=True)
def test_bulk_load_waits_while_all_peers_are_busy(peers: FakePeers) -> None:
    peers.down = {*peers.addresses}
    peers.store.put_all({b"%d" % number: (b"", b"") for number in range(10_000)})
    wait_until(lambda: peers.faults.counts == {"exchange failed": 2})
    peers.down.clear()
    peers.clock.now += 30
    wait_until(lambda: {*peers.keys} >= {b"%d" % number for number in range(10_000)})


@pytest.mark.parametrize("peers", [(1,)], indirect=True)
def test_stopping_node_pushes_all_writes(peers: FakePeers, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gossip.sync.broadcast.WRITE_PAUSE", (0.0, 60.0, 60.0))
    write_around_a_bulk_load(peers)
    peers.push.stop(30)
    assert len(peers.keys) == 102


@pytest.mark.parametrize("peers", [(2,)], indirect=True)
def test_address_that_leads_back_to_the_node_is_skipped(peers: FakePeers) -> None:
    peers.node_ids[peers.addresses[0]] = peers.store.node_id
    peers.store.put(b"a", b"1")
    wait_until(lambda: len(peers.received) == 2)
    peers.store.put(b"b", b"1")
    wait_until(lambda: len(peers.received) == 3)
    assert peers.received[2] == (peers.addresses[1], [b"b"])


def test_steady_messages_are_not_too_many(monkeypatch: pytest.MonkeyPatch) -> None:
    """`publish` raises TooManyMessages when the keys for batches run out."""
    peers = SteppedPeers(monkeypatch, 1)
    for _ in range(10_000):
        peers.store.publish(batches.Message(b"news", b"1"))
        peers.advance(0.00025)
    assert len(peers.received) > batches.SLOTS, "keys were used again"


@pytest.mark.parametrize("peers", [(1,)], indirect=True)
def test_write_right_after_many_at_once_is_pushed(peers: FakePeers, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gossip.sync.broadcast.WRITE_PAUSE", (0.0, 0.3, 0.3))
    write_around_a_bulk_load(peers)
    wait_until(lambda: b"after" in peers.keys)


@pytest.mark.parametrize("peers", [(1,)], indirect=True)
def test_thousands_of_writes_are_a_bulk_load(peers: FakePeers, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gossip.sync.broadcast.BULK_SECONDS", ENDLESS)
    peers.store.put(b"a", b"1")
    wait_until(lambda: peers.keys == [b"a"])
    assert not peers.push.in_bulk_load()
    peers.store.put_all({b"%d" % number: (b"", b"") for number in range(10_000)})
    wait_until(peers.push.in_bulk_load)
    wait_until(lambda: len(peers.keys) == 10_001)


def test_relay_queue_is_bounded_by_messages(peers: FakePeers) -> None:
    peers.store.merge([(b"a", ENTRY)])
    peers.answering.clear()
    for salt in range(MAX_QUEUED + 11):
        peers.push.relay(message_from_peer(b"a", salt=salt))
    assert 10 <= peers.metrics.pushes_dropped.total <= 11, "the thread may have taken one"


def test_peer_that_is_leaving_is_replaced_and_then_skipped(peers: FakePeers) -> None:
    peers.leaving = {*PEERS[1:9]}
    for number in range(5):
        peers.store.put(b"%d" % number, b"1")
        wait_until(lambda: peers.metrics.pushes_sent.total == number + 1)  # noqa: B023 - called before the next turn
    assert len(peers.received) == 8 + 5


__all__ = ["peers"]
"""Fixtures of the unit tests."""
