"""A full store stays below the memory limit of the pod, whatever the size and the kind of its values."""

import json
import re
import socket
from collections.abc import Callable

import pytest
import requests

from gossip.config.settings import load_settings
from tests.support.margins import assert_below
from tests.support.nodes import ROOT, RunningNode
from tests.support.probes import MIB, peak_memory

pytestmark = pytest.mark.cpu

BATCH = 1_000
Names = list[str]


MANIFEST = (ROOT / "k8s-deploy.yaml").read_text()
STORE_BYTES = load_settings({}, {}).max_store_bytes  # the manifest leaves it at its default
LIMIT_MIB = int(re.findall(r"limits: \{memory: (\d+)Mi", MANIFEST)[0])


def exchange(connection: socket.socket, commands: str, end: bytes, answers: int) -> None:
    """Send commands in one go, and wait for as many answers with this end."""
    connection.sendall(commands.encode())
    received, last = 0, b""
    while received < answers:
        data = connection.recv(2**20)
        assert data, "the node closed the connection"
        received += (last + data).count(end)
        last = (last + data)[1 - len(end) :]  # an end that arrives in two pieces


def read_commands(names: Names) -> str:
    """What reads these keys, a hundred at a time."""
    return "".join(f"get {' '.join(names[first : first + 100])}\r\n" for first in range(0, len(names), 100))


def write_sessions(node: RunningNode, seconds: int) -> Callable[[Names], object]:
    connection = socket.create_connection(("127.0.0.1", node.memcached_port))

    def write(names: Names) -> None:
        """Write the sessions, and read each of them."""
        commands = "".join(f"set {name} 0 {seconds} 32 noreply\r\n{name:v<32}\r\n" for name in names)
        exchange(connection, commands + read_commands(names), b"END\r\n", len(names) // 100)

    return write


def write_cached_counters(node: RunningNode) -> Callable[[Names], object]:
    connection = socket.create_connection(("127.0.0.1", node.memcached_port))

    def write(names: Names) -> None:
        commands = "".join(f"set {name} 0 0 1 noreply\r\n1\r\nincr {name} 1 noreply\r\n" for name in names)
        exchange(connection, commands + read_commands(names), b"END\r\n", len(names) // 100)

    return write


def write_values(node: RunningNode, ttl: int) -> Callable[[Names], object]:
    session = requests.Session()

    def write(names: Names) -> None:
        values = json.dumps({name: {"value": name} for name in names})
        headers = {"Content-Type": "application/json"}
        response = session.post(f"{node.url}/map?ttl={ttl}", values, headers=headers, timeout=60)
        assert response.status_code in (200, 507), response.text
        session.get(f"{node.url}/map", params=[("k", name) for name in names[:100]], timeout=60)

    return write


def write_counters(node: RunningNode) -> Callable[[Names], object]:
    connection = socket.create_connection(("127.0.0.1", node.client_port))

    def write(names: Names) -> None:
        for first in range(0, len(names), 100):
            requests = "".join(
                f"POST /add?k={name}&n=1 HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n"
                for name in names[first : first + 100]
            )
            exchange(connection, requests, b"HTTP/1.1 ", 100)

    return write


@pytest.mark.ordinary_cases("HTTP values that expire")
@pytest.mark.parametrize(
    ("write_to", "part"),
    [
        pytest.param(lambda node: write_sessions(node, 0), 4, id="sessions"),
        pytest.param(lambda node: write_sessions(node, 86_400), 8, id="sessions that expire"),
        pytest.param(write_cached_counters, 16, id="counters of memcached clients"),
        pytest.param(lambda node: write_values(node, 86_400), 16, id="HTTP values that expire"),
        pytest.param(write_counters, 16, id="HTTP counters"),
    ],
)
def test_full_store_fits_into_the_memory_limit(
    write_to: Callable[[RunningNode], Callable[[Names], object]], part: int
) -> None:
    """Each kind fills a part of the default store, in as much less memory, because filling it takes minutes."""
    limit = 64 + (LIMIT_MIB - 64) / part
    flags = f"--max-store-bytes={STORE_BYTES // part}", "--memcached-port=0"
    with RunningNode(*flags) as node:
        write = write_to(node)
        count = STORE_BYTES // part // 64
        for first in range(0, count + count // 50, BATCH):
            write([f"{number:08}" for number in range(first, first + BATCH)])
        metrics = requests.get(f"{node.peer_url}/metrics", timeout=10).text
        (entries,) = re.findall(r"^gossipcar_store_entries (\d+)$", metrics, re.MULTILINE)
        assert int(entries) > 0.75 * count
        assert_below(peak_memory(node.process.pid) / MIB, 0.9 * limit, "MiB of peak memory")
