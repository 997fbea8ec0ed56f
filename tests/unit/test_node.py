"""Whole nodes, in the process of the test."""

import json
import logging
import socket
import threading
from pathlib import Path
from typing import Any

import pytest
import requests

from gossip.config.settings import SettingError
from gossip.node import Node
from tests.support.commands import run_command
from tests.support.fakes import discard
from tests.support.nodes import wait_until
from tests.unit.whole_node import get_from_client_port, make_node, running


def address(node: Node) -> str:
    """The address for the setting PEERS of another node."""
    return f"127.0.0.1:{node.ports.servers['peers'][0].port}"


def get_from_peer_port(node: Node, path: str) -> tuple[int, str]:
    response = requests.get(f"http://{address(node)}{path}", timeout=10)
    return response.status_code, response.text


def test_each_port_has_its_own_endpoints() -> None:
    with running() as node:
        assert get_from_client_port(node, "/readyz")[0] == 404
        assert get_from_peer_port(node, "/map?k=a")[0] == 404


def test_only_requests_of_clients_are_counted() -> None:
    with running() as node:
        get_from_peer_port(node, "/healthz")
        get_from_client_port(node, "/map?k=a")
        assert "nBadHttpReqs=1\nnGoodHttpReqs=0\n" in get_from_client_port(node, "/stats")[1]


def test_node_starts_with_the_values_of_its_seed_file(tmp_path: Path) -> None:
    (tmp_path / "seeds.json").write_text('{"flag": {"value": "off", "contentType": "a/b"}, "b": {"base64": "AA=="}}')
    with running(SEED_FILE=str(tmp_path / "seeds.json")) as node:
        assert get_from_client_port(node, "/map?k=flag&k=b") == (200, "flag=off\nb=\0\n")


@pytest.mark.parametrize(("old", "new"), [("off", "on"), ("on", "off")])
def test_later_seed_file_adds_values_but_changes_none(tmp_path: Path, old: str, new: str) -> None:
    before, after = tmp_path / "before.json", tmp_path / "after.json"
    before.write_text(json.dumps({"flag": {"value": old}}))
    after.write_text(json.dumps({"flag": {"value": new}, "added": {"value": "1"}}))
    with running(SEED_FILE=str(before)) as peer, running(SEED_FILE=str(after), PEERS=address(peer)) as node:
        values = 200, f"flag={old}\nadded=1\n"
        assert get_from_client_port(node, "/map?k=flag&k=added") == values
        wait_until(lambda: get_from_client_port(peer, "/map?k=flag&k=added") == values)


@pytest.mark.slow
def test_changed_initial_value_is_among_the_warnings_until_it_is_imported(tmp_path: Path) -> None:
    before, after = tmp_path / "before.json", tmp_path / "after.json"
    before.write_text('{"flags/a": {"value": "off"}}')
    after.write_text('{"flags/a": "on"}')
    with running(SEED_FILE=str(before)) as peer, running(SEED_FILE=str(after), PEERS=address(peer)) as node:
        wait_until(lambda: "differs from the map for 'flags/a'" in get_from_client_port(node, "/stats")[1])
        assert "SEED_FILE" not in get_from_client_port(peer, "/stats")[1]
        assert run_command(str(node.ports.servers["clients"][0].port), "import", str(after)) == (
            0,
            b"imported 1 key\n",
            "",
        )
        wait_until(lambda: get_from_client_port(peer, "/map/flags/a") == (200, "on"))
        wait_until(lambda: "SEED_FILE" not in get_from_client_port(node, "/stats")[1])


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (" " * 2_000_000, r"it has 2000000 bytes \(limit 1051648, which follows MAX_STORE_BYTES\)"),
        (None, "No such file or directory"),
        ("{", "JSON"),
        ('{"a": {"value": "1", "ttl": 5}}', "cannot have a ttl"),
        ('{"a": {"value": "' + "1" * 1024 + '"}}', "does not fit into MAX_STORE_BYTES"),
    ],
)
def test_unusable_seed_file_is_refused(tmp_path: Path, content: str | None, reason: str) -> None:
    path = tmp_path / "seeds.json"
    if content is not None:
        path.write_text(content)
    with pytest.raises(SettingError, match=f"SEED_FILE={path} .*{reason}"):
        make_node(SEED_FILE=str(path), MAX_STORE_BYTES="1024")


def test_node_without_peers_is_ready_at_once() -> None:
    with running() as node:
        assert get_from_peer_port(node, "/healthz") == (200, "alive\n")
        assert get_from_peer_port(node, "/readyz") == (200, "ready\n")


def test_node_with_peers_is_ready_once_it_has_their_entries() -> None:
    with running() as first:
        first.storage.store.put(b"k", b"v")
        with running(PEERS=address(first)) as second:
            wait_until(lambda: get_from_peer_port(second, "/readyz")[0] == 200)
            assert get_from_client_port(second, "/map?k=k") == (200, "k=v\n")


def test_requests_wait_while_a_stale_node_copies_the_map_again() -> None:
    with running() as peer:
        peer.storage.store.put(b"k", b"v")  # before the first sync, because the next round is an hour away
        with running(PEERS=address(peer), GOSSIP_INTERVAL="3600") as node:
            assert get_from_client_port(node, "/map?k=k") == (200, "k=v\n")
            store = node.storage.store
            for _ in range(3):
                discard(store, b"k")  # as if it had missed the write
                node.sync.bootstrap.restart()
                assert get_from_client_port(node, "/map?k=k") == (200, "k=v\n")


def test_node_whose_peers_are_not_running_is_ready_soon() -> None:
    with running(PEERS="127.0.0.1:1") as node:
        wait_until(lambda: get_from_peer_port(node, "/readyz") == (200, "ready\n"))
        assert node.context.faults.counts == {}, "the peer may not have started yet"


def test_clusters_with_different_names_do_not_exchange_entries() -> None:
    with running(CLUSTER_NAME="ours") as first:
        first.storage.store.put(b"k", b"v")
        with running(CLUSTER_NAME="theirs", PEERS=address(first)) as second:
            wait_until(lambda: second.context.faults.counts.get("another cluster"))
            wait_until(lambda: first.context.faults.counts.get("another cluster"))
            assert second.storage.store.entries == 0


def test_stopping_node_hands_over_its_last_write() -> None:
    with running() as first:
        second = make_node(PEERS=address(first), GOSSIP_INTERVAL="3600")
        second.start()
        wait_until(lambda: second.context.metrics.syncs_started.total)
        second.storage.store.put(b"late", b"write")
        second.stop()
        assert get_from_client_port(first, "/map?k=late") == (200, "late=write\n")


def test_stop_ends_the_threads_of_a_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gossip.node.THREAD_STOP_SECONDS", 60)
    monkeypatch.setattr("gossip.sync.pauses.HEARTBEAT_SECONDS", 3600)
    names = {"gossip", "pause-detector", "replicator", "serve", "sweep"}
    with running(STOP_SECONDS="60"):
        assert names <= {thread.name for thread in threading.enumerate()}
    assert names.isdisjoint(thread.name for thread in threading.enumerate())


@pytest.mark.slow
def test_stuck_thread_does_not_keep_a_node_from_stopping(monkeypatch: pytest.MonkeyPatch) -> None:
    is_stuck, is_over = threading.Event(), threading.Event()
    monkeypatch.setattr("gossip.node.THREAD_STOP_SECONDS", 3600)
    monkeypatch.setattr("gossip.sync.round.loop.GossipLoop._run", lambda _: is_stuck.set() or is_over.wait())
    with running(STOP_SECONDS="1"):
        assert is_stuck.wait(30)
    is_over.set()


def test_each_node_has_a_new_id() -> None:
    with running() as first, running() as second:
        assert first.storage.store.node_id != second.storage.store.node_id


@pytest.mark.slow
def test_node_that_stops_within_a_second_still_hands_over(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    with running() as peer, running(PEERS=address(peer), STOP_SECONDS="1") as node:
        wait_until(lambda: get_from_peer_port(node, "/readyz")[0] == 200)
        node.storage.store.put(b"late", b"1")
        node.stop()
    assert "handed over" in caplog.messages


def test_stopping_node_finds_a_successor_that_was_not_in_dns_before(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gossip.sync.peers.discovery.MIN_REFRESH_SECONDS", 3600.0)
    known: dict[str, str] = {}
    asked: list[str] = []

    def look_up(host: str, *args: Any, **kwargs: Any) -> Any:
        if host != "pod.test":
            return original(host, *args, **kwargs)
        asked.append(host)
        if not known:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return original(known[host], *args, **kwargs)

    original = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    with running() as successor:
        node = make_node(PEERS=f"pod.test:{successor.ports.servers['peers'][0].port}")
        node.start()
        wait_until(lambda: asked)
        node.storage.store.put(b"late", b"1")
        known["pod.test"] = "127.0.0.1"
        node.stop()
        assert successor.storage.store.get(b"late")
