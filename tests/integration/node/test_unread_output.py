"""A node whose output nobody reads, for example because the log collector is stuck."""

import os
import re
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
import requests

from tests.support.cluster import peers_flag
from tests.support.fakes import receive_all
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports


class FullPipe:
    """A pipe that takes no more until it is read."""

    def __init__(self) -> None:
        self._reader, self.writer = os.pipe()
        os.set_blocking(self.writer, False)
        try:
            while os.write(self.writer, b"#" * 4096):
                pass
        except BlockingIOError:
            os.set_blocking(self.writer, True)

    def read_until(self, text: str) -> str:
        """Returns what was written to it, up to a line with this text."""
        found = b""
        while text.encode() not in found.rpartition(b"\n")[0]:
            found += os.read(self._reader, 2**16)
        return found.decode().lstrip("#")

    def close(self) -> None:
        os.close(self._reader)
        os.close(self.writer)


@pytest.fixture
def pipe() -> Iterator[FullPipe]:
    pipe = FullPipe()
    yield pipe
    pipe.close()


def start(output: int, errors: int, *flags: str) -> subprocess.Popen[bytes]:
    return subprocess.Popen([sys.executable, str(ROOT / "gossipcar.py"), *flags], stdout=output, stderr=errors, env={})


class Node:
    """A node with its output and errors redirected."""

    def __init__(self, output: int, errors: int, *flags: str) -> None:
        self.client_port, peer_port = free_ports(2)
        self.process = start(output, errors, f"--client-port={self.client_port}", f"--peer-port={peer_port}", *flags)
        self.url, self.peer_url = f"http://127.0.0.1:{self.client_port}", f"http://127.0.0.1:{peer_port}"

    def is_ready(self) -> bool:
        try:
            return requests.get(f"{self.peer_url}/readyz", timeout=5).status_code == 200
        except requests.ConnectionError:
            return False

    def get_keys(self, *numbers: int) -> None:
        """Requests these keys in one go."""
        gets = [b"GET /map?k=%d HTTP/1.1\r\nHost: localhost\r\n" % number for number in numbers]
        with socket.create_connection(("127.0.0.1", self.client_port), timeout=10) as connection:
            connection.sendall(b"\r\n".join(gets) + b"Connection: close\r\n\r\n")
            assert receive_all(connection).count(b"HTTP/1.1 404 ") == len(numbers)

    def dropped_lines(self) -> int:
        metrics = requests.get(f"{self.peer_url}/metrics", timeout=5).text
        (count,) = re.findall(r"^gossipcar_log_lines_dropped_total (\d+)$", metrics, re.MULTILINE)
        return int(count)


@contextmanager
def running(output: int, errors: int, *flags: str) -> Iterator[Node]:
    node = Node(output, errors, *flags)
    try:
        wait_until(node.is_ready)
        yield node
    finally:
        node.process.kill()
        node.process.wait()


def test_node_starts_serves_syncs_and_stops(pipe: FullPipe) -> None:
    with RunningNode() as peer:
        flags = [peers_flag([peer.peer_port]), "--gossip-interval=3600", "--gossip-fanout=0", "--access-log=on"]
        with running(pipe.writer, pipe.writer, *flags) as node:
            node.get_keys(*range(1000))
            assert requests.put(f"{node.url}/map?k=a", b"1", timeout=5).status_code == 201
            node.process.terminate()
            assert node.process.wait(timeout=20) == 0
        assert peer.get("a") == b"a=1\n"


def test_lines_are_dropped_and_counted_until_the_log_is_read_again(pipe: FullPipe) -> None:
    with running(subprocess.DEVNULL, pipe.writer, "--access-log=on") as node:
        sent = 0
        while not node.dropped_lines():
            node.get_keys(*range(sent, sent + 1000))
            sent += 1000
        log = pipe.read_until("log lines were dropped")
        dropped = node.dropped_lines()
        node.get_keys(sent)
        last = pipe.read_until("msg=request")
    warning = 'level=warning logger=node msg="log lines were dropped'
    assert log.endswith(f" {warning} count={dropped}\n")
    assert [int(number) for number in re.findall(r'query="k=(\d+)"', log)] == [*range(sent - dropped)]
    assert f'query="k={sent}"' in last


@pytest.mark.parametrize(("flag", "status"), [("--log-level=loud", 2), ("--peer-host=192.0.2.1", 1)])
def test_start_that_fails_ends(pipe: FullPipe, flag: str, status: int) -> None:
    node = start(pipe.writer, pipe.writer, "--client-port=0", "--peer-port=0", flag)
    assert node.wait(timeout=20) == status


def test_addresses_are_logged_if_only_standard_output_is_not_read(pipe: FullPipe) -> None:
    reader, writer = os.pipe()
    with running(pipe.writer, writer) as node, open(reader) as log:
        os.close(writer)
        assert f'msg=listening for=clients at="{node.url} and ' in log.readline()
