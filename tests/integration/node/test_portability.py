"""Nodes, the demo and the smoke tests work without the system calls that Windows lacks.

The stage `laptop` of `.ci/run` runs the quick tests like on macOS. The last tests here use that imitation.
"""

import select
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest
import requests

from tests.support.cluster import peers_flag
from tests.support.freezing import freeze
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.resp import connected, encode

LIKE_MACOS = {"PYTHONPATH": str(ROOT / "tests/support/like_macos")}


@pytest.fixture
def environ(tmp_path: Path) -> dict[str, str]:
    """The environment that makes a Python process, and those that it starts, lack what Windows lacks."""
    return {"PYTHONPATH": str(ROOT / "tests/support/like_windows"), "LIKE_WINDOWS_LOG": str(tmp_path / "log")}


def processes(environ: dict[str, str]) -> str:
    """Returns the command lines of the processes that have run like on Windows."""
    return Path(environ["LIKE_WINDOWS_LOG"]).read_text()


def run(*arguments: str, environ: dict[str, str]) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, *arguments]
    return subprocess.run(command, env=environ, cwd=ROOT, input="", capture_output=True, text=True, timeout=300)


def test_nodes_replicate_and_report(environ: dict[str, str]) -> None:
    ports = free_ports(2)
    flags = peers_flag(ports), "--gossip-interval=0.1"
    with RunningNode(*flags, environ=environ, peer_port=ports[0]) as first:
        assert first.put("copied", b"1") == 201
        with RunningNode(*flags, environ=environ, peer_port=ports[1]) as second:
            wait_until(lambda: second.get("copied") == b"copied=1\n", what="the bootstrap")
            large = bytes(range(256)) * 4000
            acked = requests.put(f"{second.url}/map/large?wait=1&timeout=20", large, timeout=30)
            assert (acked.status_code, acked.headers["Gossip-Confirmed"]) == (201, "1")
            assert requests.get(f"{first.url}/map/large", timeout=10).content == large
            assert second.put("pushed", b"2") == 201
            wait_until(lambda: second.stats()["nNewsOut"] != "0", what="a push")
            for node in (first, second):
                assert requests.get(f"{node.peer_url}/metrics", timeout=10).status_code == 200
                assert "level=error" not in node.log
    assert processes(environ).count("--client-port") == 2


def test_demo_runs(environ: dict[str, str]) -> None:
    command = [sys.executable, "gossipcar.py", "demo", "--nodes=2", "--seconds=60"]
    with subprocess.Popen(command, env=environ, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as demo:
        is_in_sync = b"all 2 nodes in sync\n" in demo.stdout
        demo.communicate(b"quit\n")
    assert (is_in_sync, demo.returncode, processes(environ).count("leash.py")) == (True, 0, 2)


def test_demo_says_why_a_node_has_ended(environ: dict[str, str]) -> None:
    demo = run("gossipcar.py", "demo", "--nodes=2", environ=environ | {"GOSSIP_INTERVAL": "soon"})
    assert demo.returncode == 4
    assert "did not start: gossipcar: GOSSIP_INTERVAL=soon is not allowed" in demo.stderr


def test_smoke_tests_pass(environ: dict[str, str]) -> None:
    plugins = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "HYPOTHESIS_NO_PLUGINS": "1"}  # the smoke tests need none
    tests = run("-m", "pytest", "-q", "-p", "no:cacheprovider", "tests/smoke", environ=environ | plugins)
    assert tests.returncode == 0, tests.stdout + tests.stderr
    assert "--redis-port=0" in processes(environ)


@pytest.mark.parametrize(
    ("code", "error"),
    [
        ("socket.create_server(('127.0.0.1', 0)).shutdown(socket.SHUT_RDWR)", "not connected"),
        ("socket.create_server(('127.0.0.2', 0))", "Cannot assign requested address"),
        ("open('/proc/self/statm')", "No such file"),
        ("select.epoll()", "no attribute"),
    ],
)
def test_imitation_of_macos_reaches_a_child_with_its_own_environment(code: str, error: str) -> None:
    """Python starts even if `sitecustomize` fails, and the quick tests would then pass without the imitation."""
    parent = "import subprocess, sys; subprocess.run([sys.executable, '-c', sys.argv[1]], env={})"
    arguments = "-c", parent, f"import select, socket; {code}"
    assert run(*arguments, environ={}).stderr == ""
    assert error in run(*arguments, environ=LIKE_MACOS).stderr


def test_imitation_of_macos_reports_reading_and_writing_apart() -> None:
    code = (
        "import selectors, socket; ours, theirs = socket.socketpair(); theirs.send(b'x'); "
        "selector = selectors.DefaultSelector(); selector.register(ours, 3); "
        "print([events for _, events in selector.select()])"
    )
    assert run("-c", code, environ=LIKE_MACOS).stdout == "[1, 2]\n"


def test_all_replies_of_a_large_pipeline_arrive_on_macos() -> None:
    (port,), value = free_ports(1), bytes(100_000)
    pair, replies = encode("GET", "a") + encode("KEYS", "x"), b"$100000\r\n%b\r\n*0\r\n" % value
    with (
        RunningNode(f"--redis-port={port}", environ=LIKE_MACOS) as node,
        socket.create_connection(("127.0.0.1", port), 30) as client,
        connected(port) as other,
    ):
        other.ask("SET", "a", value)
        client.sendall(pair * 90 + encode("SET", "b", bytes(60_000)))
        for _ in range(200):  # each gives the pipeline a turn, until its replies fill the socket
            other.ask("PING")
        # While the node is paused, its full socket turns writable, and readable. The input then exceeds 64 KiB, so the
        # pipeline goes on, with a KEYS that needs a worker.
        freeze(node)
        received = bytearray()
        while select.select([client], [], [], 0.05)[0]:
            received += client.recv(2**20)
        client.sendall(encode("SET", "b", bytes(10_000)))
        node.process.send_signal(signal.SIGCONT)
        expected = replies * 90 + b"+OK\r\n" * 2
        with client.makefile("rb") as rest:
            received += rest.read(len(expected) - len(received))
        assert received.replace(value, b"") == expected.replace(value, b"")
        assert other.ask("PING") == "+PONG"
        assert "level=error" not in node.log
