"""More connections at once than a port's limit."""

import asyncio
import socket
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from gossip.client import AsyncClient, Client
from gossip.net.limits import raise_open_files_limit
from tests.support.cluster import cluster
from tests.support.hostile.attack import memory_mib
from tests.support.nodes import RunningNode, wait_until
from tests.support.programs import program, run
from tests.support.sockets import sockets_to

FETCH = """
const [url, count, method] = process.argv.slice(1);
const send = async () => {
  const response = await fetch(url, { method });
  return `${response.status} ${await response.text()}`;
};
process.stdout.write((await Promise.all(Array.from({ length: count }, send))).join(""));
"""

SELECT_OF_WINDOWS = """
import select, sys

def select_512(readers, writers, errors, seconds=None, select=select.select):
    if max(len(readers), len(writers)) > 512:
        raise ValueError("too many file descriptors in select()")
    return select(readers, writers, errors, seconds)

select.select = staticmethod(select_512)  # `selectors` makes it an attribute of a class
del select.poll, select.epoll
sys.modules.pop("selectors", None)
"""


@pytest.fixture(scope="module")
def pod(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningNode]:
    """One of three nodes with a peer secret. It has the key `a`."""
    raise_open_files_limit(11_000)
    secret = tmp_path_factory.mktemp("secret") / "secret"
    secret.write_text("the secret of the bursts\n")
    with cluster([[f"--peer-secret-file={secret}"]] * 3) as nodes:
        nodes[0].put("a", b"1")
        yield nodes[0]


def fetch_all(url: str, count: int, method: str) -> list[bytes]:
    return run(program("node"), "--input-type=module", "-e", FETCH, url, str(count), method, seconds=300).splitlines()


def connect(stack: ExitStack, port: int) -> socket.socket:
    return stack.enter_context(socket.create_connection(("127.0.0.1", port), timeout=30))


def open_connections(stack: ExitStack, node: RunningNode, count: int) -> None:
    for _ in range(count):
        client = connect(stack, node.client_port)
        client.sendall(b"GET /map?k=absent HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert client.recv(1000).startswith(b"HTTP/1.1 404 ")


@pytest.mark.usefixtures("pod")  # for its limit on files
def test_open_connection_takes_under_32_kib() -> None:
    with RunningNode() as node, ExitStack() as stack:
        open_connections(stack, node, 1)
        before = memory_mib(node, "VmRSS")
        open_connections(stack, node, 511)
        assert memory_mib(node, "VmRSS") < before + 16


@pytest.mark.parametrize("count", [1000, pytest.param(10_000, marks=pytest.mark.release)])
def test_parallel_reads_with_fetch_of_node(pod: RunningNode, count: int) -> None:
    with ExitStack() as stack:
        open_connections(stack, pod, 512)  # their threads take memory, but the clients that wait must not
        before = memory_mib(pod, "VmHWM")
    assert Counter(fetch_all(f"{pod.url}/map?k=a", count, "GET")) == {b"200 a=1": count}
    assert memory_mib(pod, "VmHWM") < before + 10


def test_parallel_increments_with_fetch_of_node_count_once_each(pod: RunningNode) -> None:
    totals = [int(line.split()[1]) for line in fetch_all(f"{pod.url}/add?k=n", 1000, "POST")]
    assert sorted(totals) == [*range(1, 1001)]


def test_parallel_reads_with_our_clients_keep_32_connections(pod: RunningNode, is_full_run: bool) -> None:
    count = 10_000 if is_full_run else 1000

    async def read_all() -> None:
        async with AsyncClient(pod.url, timeout=60) as client:
            assert Counter(await asyncio.gather(*(client.get("a") for _ in range(count)))) == {b"1": count}
            assert sockets_to(pod.client_port) <= 32

    asyncio.run(read_all())
    with Client(pod.url, timeout=60) as client, ThreadPoolExecutor(200) as threads:
        assert Counter(threads.map(client.get, ["a"] * 1000)) == {b"1": 1000}
        assert sockets_to(pod.client_port) <= 32


@pytest.mark.usefixtures("pod")  # for its limit on files
def test_connections_that_are_idle_or_never_used_keep_no_client_out() -> None:
    with RunningNode("--request-seconds=3600") as node, ExitStack() as stack:
        node.put("a", b"1")
        for _ in range(600):
            connect(stack, node.client_port)
            client = connect(stack, node.client_port)
            client.sendall(b"GET /map?k=a HTTP/1.1\r\nHost: localhost\r\n\r\n")
            assert client.recv(1000).endswith(b"\r\n\r\na=1\n")
        assert node.get("a") == b"a=1\n"
        assert "there are too many" not in node.log


@pytest.mark.parametrize(
    ("port", "command", "reply"),
    [
        ("redis_port", b"PING\r\n", b"+PONG"),
        ("client_port", b"GET /map?k=a HTTP/1.1\r\nHost: localhost\r\n\r\n", b"HTTP/1.1 404"),
    ],
    ids=["Redis", "HTTP"],
)
def test_port_outlives_more_connections_than_windows_can_poll(
    tmp_path: Path, port: str, command: bytes, reply: bytes
) -> None:
    (tmp_path / "sitecustomize.py").write_text(SELECT_OF_WINDOWS)

    def is_served(stack: ExitStack) -> bool:
        client = connect(stack, getattr(node, port))
        client.sendall(command)
        return client.recv(1000).startswith(reply)

    with RunningNode("--redis-port=0", environ={"PYTHONPATH": str(tmp_path)}) as node, ExitStack() as afterwards:
        with ExitStack() as stack:
            assert [is_served(stack) for _ in range(600)][:448] == [True] * 448
        wait_until(lambda: is_served(afterwards))
        assert "level=error" not in node.log
