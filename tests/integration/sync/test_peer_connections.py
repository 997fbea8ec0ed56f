"""Connections to peers: the cases that take real time, such as timeouts."""

import socket

import pytest

from gossip.address import Address
from gossip.sync.wire.messages import PeerNoResponse, PeerUnreachable
from gossip.sync.wire.transport import Transport
from tests.support.fakes import TinyServer
from tests.unit.sync.wire.servers import answering_each, fault_on_used_connection


def test_peer_that_falls_silent_on_an_open_connection_is_told_from_a_busy_one(monkeypatch: pytest.MonkeyPatch) -> None:
    def act(connection: socket.socket) -> None:
        answering_each(most=1)(connection)
        peer.over.wait(10)

    def drop_packets(address: Address, timeout: float) -> socket.socket:
        raise TimeoutError("timed out")

    with TinyServer(act) as peer:
        fault = fault_on_used_connection(Transport(1000), peer, before=lambda: None)
        assert not isinstance(fault, PeerUnreachable)
    with TinyServer(act) as peer:
        remove = lambda: monkeypatch.setattr(socket, "create_connection", drop_packets)  # noqa: E731
        fault = fault_on_used_connection(Transport(1000), peer, before=remove)
        assert isinstance(fault, PeerNoResponse)
