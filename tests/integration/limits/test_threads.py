"""More clients than the system allows threads (ulimit -u), at a node whose own connection limit is far higher."""

import os
import select
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import requests

from tests.support.cluster import peers_flag
from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.sockets import connect, statuses

pytestmark = pytest.mark.skipif(
    os.geteuid() != 0 or not shutil.which("setpriv"), reason="needs root, to run a node as a user of its own"
)

GET = b"GET /map?k=a HTTP/1.1\r\nHost: localhost\r\n\r\n"
WARNING = "raise the limit on threads"

AS_USER = ["setpriv", f"--reuid={2**30 + os.getpid()}", "--inh-caps=+dac_override", "--ambient-caps=+dac_override"]
IN_THE_POD = [*AS_USER, "prlimit", "--nproc=80"]
"""The prefix of commands that share 80 threads. The limit counts all threads of a user, and doesn't apply to root."""


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def secret(tmp_path: Path) -> str:
    (tmp_path / "secret").write_text("the secret of the threads\n")
    return f"--peer-secret-file={tmp_path / 'secret'}"


@pytest.fixture
def peer_port() -> int:
    return free_ports(1)[0]


@pytest.fixture
def node(stack: ExitStack, secret: str, peer_port: int) -> RunningNode:
    flags = secret, peers_flag([peer_port]), "--max-connections=10000", "--request-seconds=3600", "--redis-port=0"
    node = stack.enter_context(RunningNode(*flags, prefix=IN_THE_POD, python_flags=["-B"]))
    node.put("a", b"1")
    wait_until(node.is_ready)
    return node


def clients_that_sent(raw: bytes, count: int, node: RunningNode, stack: ExitStack) -> list[socket.socket]:
    clients = [stack.enter_context(connect(node.client_port)) for _ in range(count)]
    for client in clients:
        client.settimeout(60)
        client.sendall(raw)
    return clients


def test_idle_connections_leave_the_threads_to_the_application(node: RunningNode, stack: ExitStack) -> None:
    assert [statuses(client.recv(1000)) for client in clients_that_sent(GET, 400, node, stack)] == [[200]] * 400
    application = "import threading as t\nfor _ in range(50): t.Thread(target=t.Event().wait, daemon=True).start()"
    assert subprocess.run([*IN_THE_POD, sys.executable, "-c", application], timeout=60).returncode == 0
    assert "logger=serving" not in node.log


def test_client_waits_until_a_request_ends(node: RunningNode, stack: ExitStack) -> None:
    unfinished = clients_that_sent(GET[:-1], 100, node, stack)
    wait_until(lambda: WARNING in node.log)
    (waiting,) = clients_that_sent(GET, 1, node, stack)
    assert select.select([waiting], [], [], 0.3)[0] == []
    for client in unfinished:
        client.sendall(GET[-1:])
    assert [statuses(client.recv(1000)) for client in (waiting, *unfinished)] == [[200]] * 101
    assert (node.log.count("logger=serving"), "level=error" in node.log) == (1, False)


def test_clients_leave_threads_for_peers_probes_and_the_stop(
    node: RunningNode, stack: ExitStack, secret: str, peer_port: int
) -> None:
    clients_that_sent(GET[:-1], 200, node, stack)
    wait_until(lambda: WARNING in node.log)
    for _ in range(3):  # like peers that hang within a request
        stack.enter_context(connect(node.peer_port)).sendall(GET[:-1])
    assert requests.get(f"{node.peer_url}/healthz", timeout=10).status_code == 200
    peer = stack.enter_context(RunningNode(secret, peers_flag([node.peer_port]), peer_port=peer_port))
    wait_until(lambda: peer.get("a") == b"a=1\n")
    response = requests.put(f"{peer.url}/map?k=b&wait=all&timeout=30", data=b"2", timeout=60)
    assert (response.status_code, response.headers["Gossip-Confirmed"]) == (201, "1")
    redis = stack.enter_context(connect(node.redis_port))
    redis.sendall(b"SET c 3\r\n")
    assert redis.recv(100) == b"+OK\r\n"
    assert peer.get("c") == b"c=3\n"
    node.process.send_signal(signal.SIGTERM)
    assert (node.process.wait(60), peer.get("c"), "level=error" in node.log) == (0, b"c=3\n", False)
    assert 'msg="handed over"' in node.log
