"""More clients than the process may have open files (ulimit -n)."""

import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import requests

from tests.support.fakes import receive_all
from tests.support.nodes import RunningNode, wait_until

GET = b"GET /stats HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"


def limited(flags: str) -> list[str]:
    """A command that runs another one with at most 400 open files."""
    return ["sh", "-c", f'ulimit {flags} 400; exec "$0" "$@"']


@contextmanager
def many_clients(node: RunningNode) -> Iterator[list[socket.socket]]:
    """250 connections to each of the node's addresses, which have sent the first byte of `GET`."""
    with ExitStack() as stack:
        clients = [
            stack.enter_context(socket.create_connection((host, node.client_port), timeout=10))
            for host in ("127.0.0.1", "::1")
            for _ in range(250)
        ]
        for client in clients:
            client.sendall(GET[:1])
        yield clients


def test_clients_leave_files_for_peers_and_health_checks() -> None:
    with RunningNode("--request-seconds=3600", prefix=limited("-n")) as node, many_clients(node) as clients:
        for _ in range(3):
            assert requests.get(f"{node.peer_url}/healthz", timeout=5).status_code == 200
        with RunningNode(f"--peers=127.0.0.1:{node.peer_port}") as peer:
            peer.put("a", b"1")
            wait_until(
                lambda: "\ngossipcar_store_entries 1\n" in requests.get(f"{node.peer_url}/metrics", timeout=5).text
            )
        clients[0].sendall(GET[1:])
        assert receive_all(clients[0]).startswith(b"HTTP/1.1 200 ")
        assert receive_all(clients[-1]).startswith(b"HTTP/1.1 503 ")
        wait_until(lambda: "raise the limit (ulimit -n)" in node.log)
        assert node.log.count("raise the limit (ulimit -n)") == 1


def test_node_raises_its_own_limit_if_it_may() -> None:
    with RunningNode("--request-seconds=3600", prefix=limited("-S -n")) as node, many_clients(node) as clients:
        clients[-1].sendall(GET[1:])
        assert receive_all(clients[-1]).startswith(b"HTTP/1.1 200 ")
        assert "ulimit" not in node.log
