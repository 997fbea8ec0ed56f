"""SIGTERM and SIGINT end a node cleanly: it hands its data to a peer, and finishes what clients have asked for."""

import ctypes
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import requests

from tests.support.cluster import cluster, peers_flag
from tests.support.freezing import freeze
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports


@pytest.fixture
def paused_peer() -> Iterator[RunningNode]:
    """The only peer of `busy_node`. It doesn't answer until it gets SIGCONT."""
    with RunningNode() as peer:
        yield peer


@pytest.fixture
def busy_node(paused_peer: RunningNode) -> Iterator[RunningNode]:
    """A node whose shutdown takes until its peer answers."""
    with RunningNode(peers_flag([paused_peer.peer_port]), "--gossip-interval=3600") as node:
        wait_until(lambda: requests.get(f"{node.peer_url}/readyz", timeout=5).status_code == 200)
        freeze(paused_peer)
        yield node


def test_nodes_that_stop_together_hand_over_to_the_one_that_stays() -> None:
    with cluster([["--gossip-interval=3600"]] * 3, in_sync=False) as (a, b, c):
        a.put("a", b"1")
        b.put("b", b"2")
        a.process.terminate()
        b.process.terminate()
        assert a.process.wait(timeout=5) == 0
        assert b.process.wait(timeout=5) == 0
        # it may still be joining them, and answers reads only after that
        wait_until(lambda: c.get("a", "b") == b"a=1\nb=2\n", what="the writes at the node that stays")


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_node_without_peers_stops_promptly(number: signal.Signals) -> None:
    with RunningNode() as node:
        node.process.send_signal(number)
        assert node.process.wait(timeout=5) == 0


def test_signal_during_the_start_ends_the_process() -> None:
    """Even if it arrives in a callback, where Python ignores exceptions. Imports run such callbacks."""
    start = """if True:
        import os, signal, sys, time, types
        from gossip.__main__ import main

        class Callback:
            def __del__(self):
                os.kill(os.getpid(), signal.SIGTERM)
                time.sleep(0.1)

        def run_node():
            Callback()
            return 1  # the start goes on

        sys.modules["gossip.cli.run_node"] = types.SimpleNamespace(main=run_node)
        sys.exit(main())
    """
    assert subprocess.run([sys.executable, "-c", start], cwd=ROOT, timeout=20, check=False).returncode == 0


@pytest.mark.skipif(sys.platform != "linux", reason="unavoidable: only Linux lets a signal be sent to one thread")
def test_signal_stops_the_node_whichever_thread_receives_it() -> None:
    with RunningNode() as node:
        pid = node.process.pid
        wait_until(lambda: "is up" in node.log)
        time.sleep(0.3)  # until its main thread only waits
        threads = [int(name) for name in os.listdir(f"/proc/{pid}/task") if int(name) != pid]
        assert ctypes.CDLL(None).tgkill(pid, threads[-1], signal.SIGTERM) == 0
        assert node.process.wait(timeout=5) == 0


def test_second_signal_exits_at_once(busy_node: RunningNode) -> None:
    assert busy_node.put("a", b"1") == 201  # so that it has something to hand over
    busy_node.process.terminate()
    wait_until(lambda: busy_node.put("a", b"1") == 503)
    busy_node.process.terminate()
    assert busy_node.process.wait(timeout=10) == 128 + signal.SIGTERM


def test_last_node_keeps_the_map_for_a_successor_that_starts_later() -> None:
    ports = free_ports(2)
    with RunningNode(peers_flag(ports), "--wait-for-successor=on", "--stop-seconds=120", peer_port=ports[0]) as last:
        assert last.put("session", b"ann") == 201
        last.process.terminate()
        wait_until(lambda: "waiting for a successor" in last.log)
        with RunningNode(peers_flag(ports), peer_port=ports[1]) as successor:
            assert last.process.wait(timeout=30) == 0
            wait_until(lambda: successor.get("session") == b"session=ann\n")
        assert 'msg="handed over"' in last.log


def test_successor_is_ready_only_with_the_whole_map() -> None:
    ports, flags = free_ports(2), ["--wait-for-successor=on", "--stop-seconds=120"]
    with RunningNode(peers_flag(ports), *flags, peer_port=ports[0]) as last:
        for batch in range(30):
            values = {f"{batch}/{number}": {"value": "x" * 100} for number in range(1000)}
            assert requests.post(f"{last.url}/map", json=values, timeout=60).ok
        last.process.terminate()
        wait_until(lambda: "waiting for a successor" in last.log)
        with RunningNode(peers_flag(ports[:1]), "--bootstrap-policy=strict", peer_port=ports[1]) as successor:
            wait_until(lambda: requests.get(f"{successor.peer_url}/readyz", timeout=10).ok, 60)
            stats = successor.stats()
            assert (stats["entries"], stats["incompleteBecause"]) == ("30000", "")
            assert last.process.wait(timeout=30) == 0


def test_wait_for_a_successor_ends_with_stop_seconds() -> None:
    with RunningNode("--wait-for-successor=on", "--stop-seconds=1") as last:
        assert last.put("session", b"ann") == 201
        last.process.terminate()
        assert last.process.wait(timeout=10) == 0
        assert "no successor" in last.log


def test_wait_for_a_successor_ends_with_a_second_signal() -> None:
    with RunningNode("--wait-for-successor=on", "--stop-seconds=120") as last:
        assert last.put("session", b"ann") == 201
        last.process.terminate()
        wait_until(lambda: "waiting for a successor" in last.log)
        last.process.terminate()
        assert last.process.wait(timeout=10) == 128 + signal.SIGTERM


def test_stopping_node_serves_reads_and_refuses_writes(busy_node: RunningNode, paused_peer: RunningNode) -> None:
    busy_node.put("a", b"1")
    busy_node.process.terminate()
    wait_until(lambda: busy_node.put("a", b"1") == 503)
    assert busy_node.put("b", b"2") == 503
    assert busy_node.get("a", "b") == b"a=1\n"
    assert requests.get(f"{busy_node.peer_url}/readyz", timeout=5).status_code == 503
    paused_peer.process.send_signal(signal.SIGCONT)
    assert busy_node.process.wait(timeout=30) == 0
    assert paused_peer.get("a") == b"a=1\n"


NODE_WITH_SLOW_DNS = """
import sys, time

sys.path.insert(0, {root!r})
from gossip.__main__ import main
from gossip.sync.peers.discovery import Discovery

def refresh_now(self, timeout):
    print("looking for peers", file=sys.stderr, flush=True)
    time.sleep(3600)

Discovery.refresh_now = refresh_now
sys.exit(main())
"""


def test_stopping_node_gets_confirmed_writes_while_it_waits_for_dns(tmp_path: Path) -> None:
    (tmp_path / "gossipcar.py").write_text(NODE_WITH_SLOW_DNS.format(root=str(ROOT)))
    ports = free_ports(2)
    with (
        RunningNode(peers_flag(ports), "--gossip-interval=3600", peer_port=ports[0]) as peer,
        RunningNode(
            f"--peers=localhost:{ports[0]}", "--gossip-interval=3600", peer_port=ports[1], root=tmp_path
        ) as node,
    ):
        url = f"{peer.url}/map/session?wait=all&timeout=20"
        wait_until(lambda: requests.get(f"{node.peer_url}/readyz", timeout=5).status_code == 200)
        assert requests.put(url, b"ann", timeout=30).headers["Gossip-Confirmed"] == "1"
        node.process.terminate()
        wait_until(lambda: "looking for peers" in node.log)
        assert requests.put(url, b"bob", timeout=30).ok
        assert requests.delete(url, timeout=30).ok
        assert node.get("session") is None


LIMITED_NODE = """
import os, sys, threading

def start(thread, original=threading.Thread.start):
    if os.path.exists({limit!r}):
        raise RuntimeError("can't start new thread")
    original(thread)

threading.Thread.start = start
sys.path.insert(0, {root!r})
from gossip.__main__ import main
sys.exit(main())
"""


def test_node_hands_over_if_no_more_threads_can_start(tmp_path: Path) -> None:
    limit = tmp_path / "limit"
    (tmp_path / "gossipcar.py").write_text(LIMITED_NODE.format(limit=str(limit), root=str(ROOT)))
    with RunningNode() as peer:
        flags = [peers_flag([peer.peer_port]), "--gossip-interval=3600", "--gossip-fanout=0"]
        with RunningNode(*flags, root=tmp_path) as node:
            wait_until(lambda: requests.get(f"{node.peer_url}/readyz", timeout=5).status_code == 200)
            assert node.put("a", b"1") == 201
            limit.touch()
            node.process.terminate()
            assert node.process.wait(timeout=20) == 0
            assert 'msg="handed over"' in node.log
        assert peer.get("a") == b"a=1\n"


def test_response_in_progress_is_completed_before_the_exit() -> None:
    with RunningNode() as node:
        value = b"x" * 1_000_000
        node.put("large", value)
        query = b"&".join([b"k=large"] * 20)
        with socket.create_connection(("127.0.0.1", node.client_port), timeout=5) as connection:
            connection.sendall(b"GET /map?%b HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n" % query)
            received = len(connection.recv(1000))
            node.process.terminate()
            time.sleep(0.3)  # a slow reader
            while chunk := connection.recv(1 << 20):
                received += len(chunk)
        assert received > 20 * len(value)
        assert node.process.wait(timeout=5) == 0


@pytest.mark.parametrize("milliseconds", [30, 60, 90, 120, 160])
def test_signal_during_startup_ends_the_node_without_a_traceback(milliseconds: int) -> None:
    command = [sys.executable, str(ROOT / "gossipcar.py"), "--client-port=0", "--peer-port=0"]
    node = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
    time.sleep(milliseconds / 1000)
    node.terminate()
    _, errors = node.communicate(timeout=10)
    assert "Traceback" not in errors
    assert node.returncode in (0, -signal.SIGTERM)  # the latter before Python runs any code of ours
