"""With `retry_for`, a write that is under way when its node crashes reaches the restarted node."""

import socket
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from tests.integration.client.faults.clients import KINDS, connect
from tests.support.nodes import RunningNode
from tests.support.ports import free_ports
from tests.support.scripted_node import response


@pytest.mark.parametrize("kind", KINDS)
def test_put_on_a_reused_connection_waits_for_the_restart(kind):
    (port,) = free_ports(1)
    address = SimpleNamespace(url=f"http://127.0.0.1:{port}")
    with connect(kind, address, retry_for=60) as client, ThreadPoolExecutor(1) as thread:
        with socket.create_server(("127.0.0.1", port)) as crashing:
            written = thread.submit(lambda: (client.get("a"), client.put("a", "2").created))
            connection, _ = crashing.accept()
        with connection:
            connection.recv(2**16)
            connection.sendall(response(200, b"1", 'ETag: "1-1"'))
            assert connection.recv(2**16).startswith(b"PUT ")
        with RunningNode(client_port=port) as node:
            assert (written.result(), node.get("a")) == ((b"1", True), b"a=2\n")
