"""The Python client: the cases that take real time, such as timeouts."""

import socket
import time

import pytest

from gossip.client import Client, NotReachable
from gossip.client.connections import HANG_SECONDS
from tests.support.fakes import TinyServer
from tests.support.scripted_node import response
from tests.unit.client.calls import ETAG


def test_silent_node_costs_a_second_by_default(monkeypatch: pytest.MonkeyPatch) -> None:
    assert HANG_SECONDS == 1
    monkeypatch.setattr("gossip.client.connections.PATIENCE_SECONDS", 60.0)

    def stay_silent(_: socket.socket) -> None:
        server.over.wait()

    started = time.monotonic()
    with TinyServer(stay_silent) as server, pytest.raises(NotReachable, match="timed out"):
        Client(f"http://{server.address}").get("a")
    assert 0.9 < time.monotonic() - started < 30, "it waits as long as for a node that is alive"


def test_write_that_waits_for_peers_has_more_time() -> None:
    def answer_late(connection: socket.socket) -> None:
        connection.recv(1000)
        server.over.wait(0.3)
        connection.sendall(response(201, b"", ETAG))

    with TinyServer(answer_late) as server, Client(f"http://{server.address}", timeout=0.05) as client:
        assert client.put("a", "1", wait=1, wait_timeout=20).created
