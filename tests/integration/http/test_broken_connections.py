"""Clients that disconnect or stall: no data changes, and the node keeps no threads or sockets."""

import socket
import struct

import pytest

from tests.support.fakes import receive_all
from tests.support.nodes import RunningNode
from tests.support.sockets import Resources, connect, statuses

GET_20_MIB = b"GET /map?" + b"&".join([b"k=large"] * 20) + b" HTTP/1.1\r\nHost: localhost\r\n\r\n"
PUT = b"PUT /map?k=a HTTP/1.1\r\nHost: localhost\r\n"


def reset(client: socket.socket) -> None:
    """Makes a client socket reset its connection (TCP RST) instead of closing it in order."""
    client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def test_truncated_upload_changes_nothing() -> None:
    with RunningNode() as node:
        node.put("a", b"whole")
        resources = Resources(node)
        for truncated in (b"Content-Length: 10\r\n\r\nhalf", b"Transfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n"):
            with connect(node.client_port) as client:
                client.sendall(PUT + truncated)
                client.shutdown(socket.SHUT_WR)
                assert receive_all(client) == b""
        resources.wait_until_released()
        assert node.get("a") == b"a=whole\n"
        assert "Traceback" not in node.log


@pytest.mark.parametrize(
    "raw", [b"", b"G", PUT, PUT + b"Content-Length: 5\r\n\r\nhalf", b"GET /map?k=a HTTP/1.1\r\nHost: x\r\n\r\n" * 50]
)
def test_reset_within_a_request_releases_everything(node: RunningNode, raw: bytes) -> None:
    resources = Resources(node)
    with connect(node.client_port) as client:
        client.sendall(raw)
        reset(client)
    resources.wait_until_released()
    assert node.get("a") == b"a=1\n"


def test_client_that_does_not_read_its_response_releases_everything() -> None:
    """The node frees the connection's resources, whether the client resets it or the node times it out."""
    with RunningNode("--request-seconds=0.5") as node:
        node.put("large", b"x" * 2**20)
        resources = Resources(node)
        for _ in range(10):
            with connect(node.client_port) as client:
                client.sendall(GET_20_MIB)
                assert client.recv(1000)
                reset(client)
        with connect(node.client_port) as client:
            client.sendall(GET_20_MIB)
            resources.wait_until_released()
        assert "Traceback" not in node.log


def test_sending_single_bytes_does_not_extend_the_time_limit() -> None:
    with RunningNode("--request-seconds=1") as node, connect(node.client_port) as client:
        client.settimeout(0.05)
        response = b""
        # The loop waits at least 8 s, which is less than the default timeout. On a slow machine it waits longer.
        for _ in range(160):
            try:
                client.sendall(b"G")
                response = client.recv(1000)
                break
            except TimeoutError:
                pass
        assert statuses(response) == [408]
