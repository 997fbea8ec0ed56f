"""Malicious peers, whose responses no node would send."""

import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest
import requests

from tests.support.fakes import TinyServer, receive_request
from tests.support.hostile import messages
from tests.support.hostile.attack import SERVED, Attack
from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports

pytestmark = pytest.mark.cpu

Act = Callable[[socket.socket], None]
TYPE = b"Content-Type: application/vnd.gossipcar.exchange\r\n"


def respond(body: Callable[[], bytes], fields: bytes = b"", status: bytes = b"200 OK") -> Act:
    """Send one complete response."""

    def act(connection: socket.socket) -> None:
        receive_request(connection)
        content = body()
        head = b"HTTP/1.1 %b\r\n%b%bContent-Length: %d\r\n\r\n" % (status, TYPE, fields, len(content))
        connection.sendall(head + content)

    return act


def respond_endlessly(head: bytes, piece: bytes, pause: float = 0.0) -> Act:
    """Send a response that never ends."""

    def act(connection: socket.socket) -> None:
        receive_request(connection)
        connection.sendall(head)
        while True:
            connection.sendall(piece)
            time.sleep(pause)

    return act


OK = b"HTTP/1.1 200 OK\r\n" + TYPE
COMPRESSED = b"Content-Encoding: deflate\r\n"
BOMB = messages.compress(bytes(100 * 2**20))
WANTS = messages.compress(messages.BOMBS["a million wants"][0])
GHOSTS = messages.digest_of_absent_keys()

ATTACKERS: dict[str, Act] = {
    "an endless body": respond_endlessly(OK + b"\r\n", bytes(65536)),
    "an endless chunked body": respond_endlessly(
        OK + b"Transfer-Encoding: chunked\r\n\r\n", b"1000\r\n" + bytes(4096) + b"\r\n"
    ),
    "a huge length": respond_endlessly(OK + b"Content-Length: 999999999999\r\n\r\n", bytes(65536)),
    "a slow body": respond_endlessly(OK + b"Content-Length: 1000000\r\n\r\n", b"x", 0.05),
    "endless headers": respond_endlessly(OK, b"X: y\r\n"),
    "an endless header": respond_endlessly(OK + b"X: ", b"y" * 65536),
    "endless 100 Continue": respond_endlessly(b"", b"HTTP/1.1 100 Continue\r\n\r\n"),
    "a decompression bomb": respond(lambda: BOMB, COMPRESSED),
    "a million wants": respond(lambda: WANTS, COMPRESSED),
    "another content type": respond(lambda: b"<html>" * 1000),
    "a redirect": respond(bytes, b"Location: http://127.0.0.1:1/\r\n", b"302 Found"),
    "an endless error": respond_endlessly(b"HTTP/1.1 500 Oops\r\nContent-Length: 99999999\r\n\r\n", b"no\n" * 30_000),
    "other summaries each time": respond(messages.random_child_hashes),
    "absent keys": respond(lambda: GHOSTS),
}  # fmt: skip


GROUP = 3
"""Attackers per test. The node picks its peers at random, so with more it would take long to reach each of them."""


@pytest.fixture(
    params=range(0, len(ATTACKERS), GROUP), ids=lambda first: ", ".join([*ATTACKERS][first : first + GROUP])
)
def attackers(request: pytest.FixtureRequest) -> Iterator[dict[str, TinyServer]]:
    names = [*ATTACKERS][request.param : request.param + GROUP]
    with ExitStack() as stack:
        yield {name: stack.enter_context(TinyServer(ATTACKERS[name])) for name in names}


@pytest.mark.ordinary_cases(
    "an endless body, an endless chunked body, a huge length",
    "endless 100 Continue, a decompression bomb, a million wants",
)
def test_node_with_malicious_peers(attackers: dict[str, TinyServer]) -> None:
    ports = free_ports(2)
    others = [f"127.0.0.1:{port}" for port in ports]
    peers = ",".join([*others, *(str(attacker.address) for attacker in attackers.values())])
    with (
        RunningNode(f"--peers={','.join(others)}", "--gossip-interval=0.2", peer_port=ports[1]) as honest,
        RunningNode(f"--peers={peers}", "--gossip-interval=0.01", peer_port=ports[0]) as node,
    ):
        node.put("kept", SERVED)
        # A peer that hangs may delay the start by some seconds, but not prevent it
        wait_until(lambda: requests.get(f"{node.peer_url}/readyz", timeout=10).ok, 30, "a node that is ready")
        with Attack(node, honest):
            for name, attacker in attackers.items():
                wait_until(lambda a=attacker: a.connections, seconds=180, what=f"a request to the peer with {name}")
