"""Watching real nodes: each change is delivered once and in order, whichever node it was made at."""

import itertools
import os
import signal
import threading
import time
from contextlib import ExitStack

import requests

from gossip.store.changes import MAX_CHANGES
from gossip.store.entries.entry import Entry
from tests.support.cluster import cluster
from tests.support.fakes import NOON
from tests.support.nodes import RunningNode, wait_until
from tests.support.sockets import Resources, connect
from tests.support.timeouts import ENDLESS
from tests.support.watcher import Watcher
from tests.unit.frontends.http.api import Api

MIB = 2**20


def test_changes_at_this_node_and_at_a_peer_are_delivered() -> None:
    with (
        cluster([[]] * 2, in_sync=False) as (node, peer),
        Watcher(node.url) as all_keys,
        Watcher(node.url, "?prefix=th&k=x") as some_keys,
    ):
        assert all_keys.response.headers["Content-Type"] == "text/event-stream"
        assert all_keys.response.headers["Cache-Control"] == "no-store"
        node.put("here", b"1")
        put = all_keys.next()
        assert (put.name, put.data["key"], put.data["value"]) == ("put", "here", "1")
        assert put.data["origin"] == node.stats()["origin"]
        peer.put("there", b"\xff")
        put = all_keys.next()
        assert (put.name, put.data["key"], put.data["base64"]) == ("put", "there", "/w==")
        assert put.data["origin"] == peer.stats()["origin"]
        wait_until(lambda: requests.delete(f"{peer.url}/map?k=here", timeout=10).status_code == 204)
        deleted = all_keys.next()
        assert (deleted.name, sorted(deleted.data)) == ("delete", ["key", "origin", "stamp"])
        requests.put(f"{peer.url}/map?k=x&ttl=1", data=b"brief", timeout=10)
        assert all_keys.take(2) == [("put", "x"), ("delete", "x")]
        assert some_keys.take(3) == [("put", "there"), ("put", "x"), ("delete", "x")]


def test_reconnecting_watcher_gets_each_event_exactly_once() -> None:
    with RunningNode() as node:
        with Watcher(node.url) as watcher:
            node.put("first", b"v")
            last_id = watcher.next().id
        keys = [f"key{number}" for number in range(1500)]

        def write() -> None:
            with requests.Session() as session:
                for key in keys:
                    session.put(f"{node.url}/map", params={"k": key}, data=b"v", timeout=10)

        writer = threading.Thread(target=write)
        writer.start()
        received: list[str] = []
        connections = 0
        while len(received) < len(keys):
            connections += 1
            with Watcher(node.url, last_id=last_id) as watcher:
                count = min(1 + connections * 7 % 50, len(keys) - len(received))
                received += [key for _, key in watcher.take(count)]
                last_id = watcher.last_id
        writer.join()
        assert connections > 20
        assert received == keys


def test_closed_watchers_leave_no_threads_or_descriptors() -> None:
    with RunningNode() as node:
        with Watcher(node.url):
            before = Resources(node)
        for turn in range(3):
            with ExitStack() as stack:
                watchers = [stack.enter_context(Watcher(node.url)) for _ in range(50)]
                node.put("k", b"%d" % turn)
                assert {watcher.next().data["value"] for watcher in watchers} == {str(turn)}
        before.wait_until_released()


def test_stopping_node_delivers_the_last_write_to_watchers_in_time() -> None:
    flags = f"--request-seconds={ENDLESS}", f"--stop-seconds={ENDLESS}"
    with RunningNode(*flags) as node, ExitStack() as stack, connect(node.client_port) as stuck:
        watchers = [stack.enter_context(Watcher(node.url, "?prefix=small")) for _ in range(50)]
        stuck.sendall(b"GET /watch HTTP/1.1\r\nHost: localhost\r\n\r\n")
        for number in range(8):
            node.put(f"large{number}", bytes(MIB))
        node.put("small", b"v")
        os.kill(node.process.pid, signal.SIGTERM)
        assert [watcher.keys_until_end() for watcher in watchers] == [["small"]] * 50
        assert node.process.wait(30) == 0, "it does not wait for the stuck watcher"


def test_unwatched_keys_take_no_tokens_from_a_watcher(monkeypatch) -> None:
    monkeypatch.setattr("gossip.net.http.streaming._PAUSE_SECONDS", 3600)
    monkeypatch.setattr("gossip.pacing.TOKENS_PER_SECOND", 1 / 3600)
    api = Api()
    with api.serving("clients") as (server, *_), Watcher(f"http://127.0.0.1:{server.port}", "?k=flag") as watcher:
        for turn in range(5):
            for number in range(10):
                api.store.put(b"session%d" % number, b"v")
                time.sleep(0.002)
            api.store.put(b"flag", b"%d" % turn)
            assert watcher.next().data["value"] == str(turn)


def test_watcher_of_a_quiet_key_outlasts_the_log_of_changes() -> None:
    def write_others() -> None:
        api.store.merge((b"other%d" % next(numbers), Entry(NOON, 2, b"v")) for _ in range(MAX_CHANGES + 1))

    api, numbers = Api(), itertools.count()
    with api.serving("clients") as (server, *_), Watcher(f"http://127.0.0.1:{server.port}", "?k=flag") as watcher:
        for value in (b"off", b"on"):
            api.store.put(b"flag", value)
            assert watcher.take(1) == [("put", "flag")]
            wait_until(lambda: not api.services.streamer._awake, what="a sleeping watcher")
            write_others()
