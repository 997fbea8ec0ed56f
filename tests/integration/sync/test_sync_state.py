"""Whether three real nodes report each other as in sync: under writes, and with a faulty peer."""

import signal
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import requests

from tests.support.clock import SteppedClock
from tests.support.cluster import BackgroundWrites, cluster, have_equal_stores, peers_flag
from tests.support.freezing import freeze
from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports


def report(node: RunningNode) -> dict[str, Any]:
    return requests.get(f"{node.url}/peers", timeout=10).json()


def counts(node: RunningNode) -> tuple[int, int]:
    peers = report(node)
    return peers["inSync"], peers["outOfSync"]


def has_stalled(node: RunningNode) -> bool:
    """Returns whether an overloaded machine has paused the node, or let one of its requests time out."""
    return "pause" in node.log or node.stats()["nPeerFaults"] != "0"


def test_nodes_stay_in_sync_during_writes(is_full_run: bool) -> None:
    with cluster([[]] * 3) as nodes:
        wait_until(lambda: [*map(counts, nodes)] == [(2, 0)] * 3, 60)
        with BackgroundWrites(nodes) as writes:
            for _ in range(150 if is_full_run else 15):
                writes.wait_for_more()
                if (sample := [*map(counts, nodes)]) != [(2, 0)] * 3:
                    wait_until(lambda: any(map(has_stalled, nodes)), 30, f"a stall that explains {sample}")


def test_paused_peer_is_out_of_sync_until_it_runs_again() -> None:
    with cluster([[]] * 3) as (node, _, paused):
        wait_until(lambda: counts(node) == (2, 0), 60)
        freeze(paused)
        wait_until(lambda: counts(node) == (1, 1), 60)
        assert f"127.0.0.1:{paused.peer_port}" in report(node)["noAnswer"]
        paused.process.send_signal(signal.SIGCONT)
        wait_until(lambda: counts(node) == (2, 0), 60)


def test_peer_whose_writes_are_refused_for_its_clock_is_not_in_sync(tmp_path: Path, is_full_run: bool) -> None:
    clock, ports = SteppedClock(tmp_path / "clock"), free_ports(3)
    with ExitStack() as stack:
        node, _, ahead = (
            stack.enter_context(RunningNode(peers_flag(ports), "--gossip-interval=0.1", peer_port=port, environ=env))
            for port, env in zip(ports, (None, None, clock.environ), strict=True)
        )
        wait_until(lambda: counts(node) == counts(ahead) == (2, 0), 60)
        clock.set(3600)
        assert ahead.put("early", b"1") == 201
        wait_until(lambda: (counts(node)[0], counts(ahead)[0]) == (1, 0), 60)
        if is_full_run:
            wait_until(lambda: (counts(node), counts(ahead)) == ((1, 1), (0, 2)), 60)


def test_gauge_of_keys_counts_each_counter_once() -> None:
    with cluster([[]] * 3) as nodes, requests.Session() as session:
        for node in nodes:
            for number in range(100):
                assert session.post(f"{node.url}/add?k=hits:{number}", timeout=10).status_code == 200
        wait_until(lambda: all(node.get("hits:99") == b"hits:99=3\n" for node in nodes), 60)
        wait_until(have_equal_stores(nodes, 100), 60)
        for node in nodes:
            assert "\ngossipcar_keys 100\n" in session.get(f"{node.peer_url}/metrics", timeout=10).text
