"""The memory that a node needs for clients that ask for much and read nothing."""

import socket
from contextlib import ExitStack

import pytest

from tests.support.hostile.attack import memory_mib
from tests.support.nodes import RunningNode


@pytest.mark.parametrize(
    ("clients", "command"),
    [
        (12, b"get " + b"few " * 249_000),
        (12, b"gets " + b"few " * 249_000),
        (200, b"get large"),
        (200, b"gets large"),
        (200, b"gat 0 large"),
        (200, b"mg large v"),
    ],
    ids=lambda value: value[:12].decode() if isinstance(value, bytes) else None,
)
def test_unread_replies_take_little_memory(clients: int, command: bytes) -> None:
    with RunningNode("--memcached-port=0", "--request-seconds=60") as node, ExitStack() as stack:
        node.put("few", bytes(4000))
        node.put("large", bytes(1_000_000))
        before = memory_mib(node, "VmRSS")
        waiting = []
        for _ in range(clients):
            client = stack.enter_context(socket.socket())
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2048)
            client.settimeout(60)
            client.connect(("127.0.0.1", node.memcached_port))
            client.sendall(command + b"\r\n")
            waiting.append(client)
        for client in waiting:
            assert client.recv(1) == b"V", "its answer has begun"
        assert memory_mib(node, "VmHWM") - before < 64
