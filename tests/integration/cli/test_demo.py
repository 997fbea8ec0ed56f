"""The demo: its nodes share a map, can be killed and revived, and end with it."""

import queue
import re
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
import requests

from tests.support.commands import COMMAND, run_command
from tests.support.messages import Like
from tests.support.nodes import wait_until
from tests.support.screen import on_a_screen

ENVIRON = {"PATH": "/usr/bin:/bin", "CLIENT_TOKEN_FILE": "/none", "PEER_SECRET_FILE": "/none", "HEALTH_PORT": "1"}
"""The demo's nodes ignore credentials in the environment."""


class Demo:
    """A running demo with three nodes."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        self._lines: queue.Queue[str] = queue.Queue()
        threading.Thread(target=self._read, daemon=True).start()
        self.write_example = self.wait_for("  (redis-cli .*)")[1]
        self.read_example = self.wait_for("  (curl .*)")[1]
        addresses = r"(http://127\.0\.0\.1:\d+) redis://127\.0\.0\.1:\d+"
        self.urls = [self.wait_for(f"node {number}: {addresses}")[1] for number in (1, 2, 3)]

    def _read(self) -> None:
        assert self.process.stdout
        for line in self.process.stdout:
            self._lines.put(line.rstrip("\n"))

    def wait_for(self, pattern: str, seconds: float = 20.0) -> re.Match[str]:
        """Returns the next line that matches, and skips the lines before it."""
        deadline = time.monotonic() + seconds
        skipped: list[str] = []
        while True:
            try:
                skipped.append(self._lines.get(timeout=max(0.0, deadline - time.monotonic())))
            except queue.Empty:
                raise AssertionError(f"no line matches {pattern!r}: {skipped}") from None
            if found := re.fullmatch(pattern, skipped[-1]):
                return found

    def type(self, line: str) -> None:
        assert self.process.stdin
        self.process.stdin.write(f"{line}\n")
        self.process.stdin.flush()

    def own_key(self) -> str:
        """Returns what node 3 has for the key `own`."""
        return requests.get(f"{self.urls[2]}/map?k=own", timeout=5).text

    def nodes_up(self) -> list[int]:
        def is_up(url: str) -> bool:
            try:
                return requests.get(f"{url}/stats", timeout=5).status_code == 200
            except requests.ConnectionError:
                return False

        return [number for number, url in enumerate(self.urls, 1) if is_up(url)]


@contextmanager
def running_demo(stdin: int = subprocess.PIPE) -> Iterator[Demo]:
    process = subprocess.Popen(
        [*COMMAND, "demo", "--nodes=3"],
        env=ENVIRON,
        stdin=stdin,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    try:
        yield Demo(process)
    finally:
        process.kill()
        process.wait()


def run_demo(*flags: str, **environ: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [*COMMAND, "demo", "--nodes=2", *flags],
        env={**ENVIRON, **environ},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def test_writes_spread_and_a_killed_node_catches_up() -> None:
    with running_demo() as demo:
        demo.wait_for("all 3 nodes in sync")
        demo.wait_for(r"write 1 at node [123] reached all 3 .* [\d,]+ ms")
        requests.put(f"{demo.urls[0]}/map?k=own", data=b"word", timeout=5)
        wait_until(lambda: demo.own_key() == "own=word\n")
        subprocess.run(demo.write_example.split(), check=True, timeout=10)
        demo.wait_for("greeting=hello is at all 3 nodes")
        assert subprocess.check_output(demo.read_example.split(), timeout=10) == b"hello"
        demo.type("help")
        http_example = demo.wait_for("Write over HTTP: (.*)")[1]
        memcached_port = int(demo.wait_for(r"memcached ports: \d+, \d+, (\d+)")[1])
        subprocess.run(http_example.replace("hello", "again").split(), check=True, timeout=10)
        demo.wait_for("greeting=again is at all 3 nodes")
        demo.type("kill 3")
        demo.wait_for("node 3 was killed")
        assert demo.nodes_up() == [1, 2]
        demo.wait_for(r"write \d+ at node [12] reached all 2 .* [\d,]+ ms")
        demo.type("kill 3")
        demo.wait_for("node 3 is not running; start 3 starts it")
        demo.type("start 2")
        demo.wait_for("node 2 is running already; kill 2 kills it")
        demo.type("start 3")
        demo.wait_for("2 of 3 nodes in sync")
        demo.wait_for("node 3 is up again")
        demo.wait_for("all 3 nodes in sync")
        assert demo.own_key() == "own=word\n"
        with socket.create_connection(("127.0.0.1", memcached_port), timeout=5) as client:
            client.sendall(b"get own\r\n")
            assert client.recv(100) == b"VALUE own 0 4\r\nword\r\nEND\r\n"
        demo.type("r 9")
        demo.wait_for("there is no node 9: .* from 1 to 3")
        demo.type("pause 1")
        demo.wait_for("unknown command 'pause 1'. .*")
        demo.type("q")
        assert demo.process.wait(10) == 0
        assert demo.process.stderr
        assert (demo.process.stderr.read(), demo.nodes_up()) == ("", [])


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_ends_the_demo_and_its_nodes(number: signal.Signals) -> None:
    with running_demo(stdin=subprocess.DEVNULL) as demo:
        assert demo.nodes_up() == [1, 2, 3]
        demo.process.send_signal(number)
        _, errors = demo.process.communicate(timeout=10)
        assert (demo.process.returncode, errors, demo.nodes_up()) == (0, "", [])


def test_nodes_end_when_the_demo_is_killed() -> None:
    with running_demo() as demo:
        demo.process.kill()
        wait_until(lambda: not demo.nodes_up(), what="the end of the nodes")


def test_demo_ends_after_some_seconds() -> None:
    ended = run_demo("--seconds=1")
    assert (ended.returncode, ended.stderr) == (0, "")


def test_terminal_shows_a_table_in_place_and_keeps_typed_text() -> None:
    with on_a_screen([*COMMAND, "demo", "--nodes=2"], {**ENVIRON, "COLUMNS": "80"}) as screen:
        screen.wait_for("^node  HTTP and status page +Redis port  state +keys  last write  greeting$")
        up = r"http://127\.0\.0\.1:\d+  \d+ +in sync +\d+  (wrote it|[\d,]+ ms) +-$"
        screen.wait_for(f"^   1  {up}")
        screen.wait_for(f"^   2  {up}")
        screen.type("k")
        writes = int(screen.wait_for(r"^write (\d+) at node [12] reached all 2 nodes after [\d,]+ ms$")[1])
        screen.wait_for(f"^write {writes + 1} at")
        screen.wait_for("^> k$")
        screen.type(" 2\n")
        screen.wait_for(r"^   2  http://127\.0\.0\.1:\d+  \d+ +killed +-  - +-$")
        screen.wait_for("^> *$")
        assert screen.text.count("last write") == 1
        screen.type("help\n")
        screen.wait_for("^kill N .*(\n.*)+^Press Enter to close the help.$")
        screen.type("\n")
        screen.wait_for("^node 2 was killed$|^write .* had no other node to reach$")
        screen.wait_for(r"^  redis-cli -p (\d+) set greeting hello\n(.*\n)+^   1  \S+  \1 ")
        screen.type("q\n")
        wait_until(lambda: screen.text and screen.process.poll() is not None)
        assert screen.process.returncode == 0


def test_node_that_cannot_start_is_one_line_and_status_4() -> None:
    ended = run_demo(GOSSIP_INTERVAL="soon")
    assert (ended.returncode, ended.stdout) == (4, "")
    assert re.fullmatch(r"gossipcar: node [12] did not start: .*GOSSIP_INTERVAL=soon .*\n", ended.stderr)


@pytest.mark.parametrize("nodes", ["1", "51", "few"])
def test_wrong_number_of_nodes_is_wrong_usage(nodes: str) -> None:
    error = f"argument --nodes: '{nodes}' ... from 2 to 50; ..."
    assert run_command("", "demo", "--nodes", nodes) == (2, b"", Like(f"gossipcar: {error}"))
