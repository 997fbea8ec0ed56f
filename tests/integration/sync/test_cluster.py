"""Real nodes on loopback converge, survive kills and pauses, and report which peers are in sync."""

import os
import signal
import socket
import time
from collections.abc import Iterator

import pytest
import requests

from tests.support.cluster import cluster, peers_flag
from tests.support.nodes import RunningNode, wait_until

SIZE = 3
KEYS = [f"key-{number}" for number in range(SIZE)]
ALL_LINES = b"".join(f"key-{number}=value {number}\n".encode() for number in range(SIZE))


@pytest.fixture
def nodes() -> Iterator[list[RunningNode]]:
    with cluster([[]] * SIZE, in_sync=False) as nodes:
        yield nodes


def write_one_at_each(nodes: list[RunningNode]) -> None:
    for number, node in enumerate(nodes):
        assert node.put(KEYS[number], f"value {number}".encode()) in (201, 204)


def have_all(nodes: list[RunningNode]) -> bool:
    return all(node.get(*KEYS) == ALL_LINES for node in nodes)


def test_writes_at_any_node_reach_all_nodes(nodes: list[RunningNode]) -> None:
    write_one_at_each(nodes)
    wait_until(lambda: have_all(nodes))
    assert len({node.stats()["fingerprint"] for node in nodes}) == 1
    assert {node.stats()["peers"] for node in nodes} <= {"2", "3"}  # 3 until a node has found its own address


def test_writes_are_pushed_to_each_node_once_without_gossip_rounds() -> None:
    with cluster([["--gossip-interval=3600"]] * SIZE, in_sync=False) as nodes:

        def pushed_once() -> bool:
            """Nodes that started late are suspected for a second or two, so the first tries may fail."""
            before = [int(node.stats()["nEntriesIn"]) for node in nodes]
            write_one_at_each(nodes)
            time.sleep(0.2)
            received = [int(node.stats()["nEntriesIn"]) - old for node, old in zip(nodes, before, strict=True)]
            return received == [SIZE - 1] * SIZE and have_all(nodes)

        wait_until(pushed_once)
        assert {node.stats()["nNewsDropped"] for node in nodes} == {"0"}


def test_killed_node_gets_all_data_back_after_its_restart(nodes: list[RunningNode]) -> None:
    write_one_at_each(nodes)
    wait_until(lambda: have_all(nodes))
    nodes[2].kill()
    assert nodes[0].put("key-2", b"value two") == 204
    assert nodes[0].put("key-2", b"value 2") == 204
    ports = [node.peer_port for node in nodes]
    nodes[2] = RunningNode(peers_flag(ports), "--gossip-interval=0.1", peer_port=ports[2])
    wait_until(lambda: have_all(nodes))


def test_last_write_wins_at_all_nodes(nodes: list[RunningNode]) -> None:
    for number, node in enumerate(nodes):
        node.put("shared", f"from {number}".encode())
    wait_until(lambda: {node.get("shared") for node in nodes} == {b"shared=from 2\n"})


def test_each_node_reports_its_peers_in_sync_at_both_ports(nodes: list[RunningNode]) -> None:
    write_one_at_each(nodes)
    node_ids = {node.stats()["origin"] for node in nodes}

    def reports_all_in_sync(node: RunningNode, url: str) -> bool:
        status = requests.get(f"{url}/peers", timeout=5).json()
        in_sync = {peer["origin"] for peer in status["peers"] if peer["agrees"] and peer["address"]}
        return (
            in_sync == node_ids - {status["origin"]}
            and status["agreeing"] == SIZE - 1
            and status["fingerprint"] == node.stats()["fingerprint"]
        )

    for node in nodes:
        for url in (node.url, node.peer_url):
            wait_until(lambda: reports_all_in_sync(node, url))  # noqa: B023 - called before the next turn

    def peers() -> list[dict]:
        return requests.get(f"{nodes[0].url}/peers", timeout=5).json()["peers"]

    # A peer's request can show that it is in sync, but only the node's own request measures the round trip.
    wait_until(lambda: all(peer["clockOffsetMs"] is not None for peer in peers()), what="a round trip to each peer")
    assert all(abs(peer["clockOffsetMs"]) < 1000 and 0 < peer["roundTripMs"] < 5000 for peer in peers())


def test_killed_node_is_reported_as_not_heard(nodes: list[RunningNode]) -> None:
    def status() -> tuple[int, list[str]]:
        peers = requests.get(f"{nodes[0].url}/peers", timeout=5).json()
        return peers["agreeing"], peers["notHeard"]

    wait_until(lambda: status() == (SIZE - 1, []), what="a cluster in sync")
    nodes[1].process.kill()
    wait_until(lambda: status() == (SIZE - 2, [f"127.0.0.1:{nodes[1].peer_port}"]), what="the killed node's address")


def test_paused_peer_does_not_stop_replication_and_catches_up() -> None:
    with cluster([["--gossip-interval=0.05"]] * 3) as (a, b, paused):
        os.kill(paused.process.pid, signal.SIGSTOP)
        a.put("key", b"1")
        wait_until(lambda: b.get("key") == b"key=1\n")
        os.kill(paused.process.pid, signal.SIGCONT)
        wait_until(lambda: paused.get("key") == b"key=1\n")


def test_flush_of_a_memcached_client_is_complete_everywhere_when_it_is_answered() -> None:
    with cluster([["--memcached-port=0"]] * 2) as nodes:
        here, there = [socket.create_connection(("127.0.0.1", node.memcached_port), timeout=10) for node in nodes]
        with here, there:
            for _ in range(10):
                here.sendall(b"set k 0 0 1\r\n1\r\n")
                assert here.recv(100) == b"STORED\r\n"
                there.sendall(b"get k\r\n")
                assert there.recv(100) == b"VALUE k 0 1\r\n1\r\nEND\r\n"
                here.sendall(b"flush_all\r\n")
                assert here.recv(100) == b"OK\r\n"
                there.sendall(b"get k\r\n")
                assert there.recv(100) == b"END\r\n"


@pytest.mark.parametrize(("end", "status"), [(signal.SIGKILL, 202), (signal.SIGTERM, 204)], ids=["killed", "left"])
def test_write_for_all_without_an_ack_succeeds_only_if_the_peer_has_left(end: signal.Signals, status: int) -> None:
    with cluster([[]] * 2) as (node, peer):

        def put() -> tuple[int, str]:
            response = requests.put(f"{node.url}/map/key?wait=all&timeout=30", b"value", timeout=20)
            return response.status_code, response.headers["Gossip-Confirmed"]

        wait_until(lambda: put() == (204, "1"), what="an ack")
        peer.process.send_signal(end)
        peer.process.wait(30)
        assert put() == (status, "0")
