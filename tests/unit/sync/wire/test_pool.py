"""Connections to peers that stay open: when one is used again, and when it is not."""

import socket

import pytest

from gossip.parsing.address import Address
from gossip.security.signing import Signer
from gossip.sync.wire.dialer import RoundTrips
from gossip.sync.wire.transport import Transport
from tests.support.fakes import TinyServer, receive_request
from tests.unit.sync.wire.servers import ANSWER, answering_each, post

PEER = Address("10.0.0.1", 1)


def test_messages_to_a_peer_share_a_connection() -> None:
    transport = Transport(1000)
    with TinyServer(answering_each()) as peer, TinyServer(answering_each()) as other:
        for _ in range(5):
            post(transport, peer)
            post(transport, other)
        assert (peer.connections, other.connections) == (1, 1)


def test_message_is_sent_again_if_the_peer_has_closed_the_connection() -> None:
    with TinyServer(answering_each(most=3)) as peer:
        post(Transport(1000), peer, times=9)
        assert peer.connections == 3


def test_message_that_is_sent_again_has_a_new_signature() -> None:
    signer = Signer(lambda: (b"a secret of 25 bytes here",), "test")

    def act(connection: socket.socket) -> None:
        """Answers one request. Accepts a second one, and closes the connection."""
        for number in range(2):
            head = receive_request(connection).decode()
            proof = next(line for line in head.splitlines() if line.startswith("Gossip-Proof: ")).split(": ")[1]
            challenge, _ = signer.verify_request("POST", "/exchange", "", proof)  # accepts each signature once
            if not number:
                answer = f"Gossip-Proof: {signer.sign_response(challenge, '', b'answer')}\r\n\r\nanswer"
                connection.sendall(ANSWER.replace(b"\r\nanswer", answer.encode()))

    with TinyServer(act) as peer:
        post(Transport(1000, signer=Signer(lambda: (b"a secret of 25 bytes here",), "test")), peer, times=3)
        assert peer.connections == 3


@pytest.mark.parametrize(
    "answer",
    [
        ANSWER.replace(b"OK", b"OK\r\nConnection: close"),
        ANSWER.replace(b"HTTP/1.1", b"HTTP/1.0"),
        ANSWER + b"and more",
    ],
    ids=["close", "HTTP/1.0", "surplus"],
)
def test_connection_is_not_used_again_after_such_an_answer(answer: bytes) -> None:
    with TinyServer(answering_each(answer)) as peer:
        post(Transport(1000), peer, times=3)
        assert peer.connections == 3


@pytest.mark.parametrize("limit", ["IDLE_SECONDS", "MAX_AGE"])
def test_old_and_idle_connections_are_not_used_again(limit: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"gossip.sync.wire.pool.{limit}", 0.0)
    with TinyServer(answering_each()) as peer:
        post(Transport(1000), peer, times=3)
        assert peer.connections == 3


def test_connection_is_used_for_ten_seconds_at_most(process_clock) -> None:
    """So a node soon notices that another one has the address, however often it sends messages."""
    transport = Transport(1000)
    with TinyServer(answering_each()) as peer:
        for _ in range(4):
            post(transport, peer)
            process_clock.now += 3
        assert peer.connections == 1
        post(transport, peer)
        assert peer.connections == 2


def test_only_the_connections_used_last_are_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gossip.sync.wire.pool.MAX_IDLE", 2)
    transport = Transport(1000)
    with (
        TinyServer(answering_each()) as first,
        TinyServer(answering_each()) as second,
        TinyServer(answering_each()) as third,
    ):
        for peer in (first, second, third, second, third, first):
            post(transport, peer)
        assert [peer.connections for peer in (first, second, third)] == [2, 1, 1]


@pytest.mark.parametrize(
    ("round_trip", "retry", "travel"),
    [(0.0002, 0.05, 0.002), (0.019, 0.057, 0.19), (0.15, 0.45, 1.5), (0.4, 1.2, 3.0)],
)
def test_time_limits_follow_the_round_trip(round_trip: float, retry: float, travel: float) -> None:
    round_trips = RoundTrips()
    round_trips.connected(PEER, round_trip)
    assert round_trips.retry_seconds(PEER) == pytest.approx(retry)
    assert round_trips.network_seconds(PEER) == pytest.approx(travel)


def test_peer_is_distant_only_after_four_slow_connections_in_a_row() -> None:
    round_trips, allowances = RoundTrips(), []
    for seconds in (0.0002, 0.2, 0.2, 0.2, 0.2):
        round_trips.connected(PEER, seconds)
        allowances.append(round_trips.network_seconds(PEER))
    assert allowances == pytest.approx([0.002, 0.002, 0.002, 0.002, 2.0])
