"""Streamed responses: the cases that take real time, such as timeouts."""

import select
import time
from contextlib import ExitStack

import pytest

from tests.support.fakes import receive_all
from tests.support.nodes import wait_until
from tests.unit.net.http.feeds import FakeFeed, receive_until, streaming
from tests.unit.net.http.serving import GET, LAST_GET, connect


def test_client_that_reads_nothing_is_disconnected_while_others_are_served() -> None:
    slow, quick = FakeFeed(bytes(2**24)), FakeFeed(b"a")
    with (
        streaming(slow, quick, timeout=0.3) as made,
        connect(made.server) as client,
        connect(made.server) as other,
    ):
        client.sendall(GET)
        wait_until(lambda: not slow.chunks)
        other.sendall(GET)
        receive_until(other, b"1\r\na\r\n")
        wait_until(lambda: made.server.connections == 1)
        made.update(quick, b"b")
        assert receive_until(other, b"1\r\nb\r\n")


def test_client_that_reads_slowly_but_steadily_gets_everything() -> None:
    received = b""
    with streaming(FakeFeed(bytes(2**24), ends=True), timeout=2) as made, connect(made.server) as client:
        client.sendall(LAST_GET)
        # This lasts over two timeouts, and frees too little of the send buffer to make the socket writable.
        for _ in range(25):
            received += client.recv(2**16)
            time.sleep(0.2)
        received += receive_all(client)
    assert received.partition(b"\r\n\r\n")[2] == b"1000000\r\n" + bytes(2**24) + b"\r\n0\r\n\r\n"


@pytest.mark.parametrize(("streams", "at_once"), [(1, 8), (32, 2)])
def test_burst_of_updates_goes_at_once_and_is_charged_by_its_sends(monkeypatch, streams, at_once) -> None:
    monkeypatch.setattr("gossip.net.http.streaming._PAUSE_SECONDS", 3600)
    monkeypatch.setattr("gossip.pacing.TOKENS_PER_SECOND", 1 / 3600)
    feeds = [FakeFeed(b"a") for _ in range(streams)]
    with streaming(*feeds, limit=streams) as made, ExitStack() as stack:
        clients = [stack.enter_context(connect(made.server)) for _ in feeds]
        for client in clients:
            client.sendall(GET)
            receive_until(client, b"1\r\na\r\n")
        made.on_collect = lambda: [feed.chunks.append(b"b") for feed in feeds]
        for _ in range(at_once):
            made.streamer.wake()
            assert {receive_until(client, b"b\r\n") for client in clients} == {b"1\r\nb\r\n"}
        made.streamer.wake()
        assert select.select(clients, [], [], 0.1)[0] == []


def test_lasting_updates_are_collected() -> None:
    with streaming(FakeFeed(b"a")) as made, connect(made.server) as client:
        client.sendall(GET)
        receive_until(client, b"1\r\na\r\n")
        before, started = made.collections, time.monotonic()
        for _ in range(200):
            made.streamer.wake()
            time.sleep(0.001)
        assert made.collections - before <= 10 + 50 * (time.monotonic() - started), "a burst, then 50 a second"


def test_feed_is_asked_at_its_deadline_without_updates() -> None:
    started = time.monotonic()
    with streaming(FakeFeed(b"late", deadline=started + 0.2)) as made, connect(made.server) as client:
        client.sendall(GET)
        assert receive_until(client, b"4\r\nlate\r\n")
        assert time.monotonic() - started >= 0.2


def test_new_stream_collects_updates_for_all_streams_even_if_it_arrives_while_another_starts() -> None:
    older = FakeFeed(b"a")
    with streaming(older, FakeFeed()) as made, connect(made.server) as client, connect(made.server) as other:

        def open_second_stream():
            older.on_next = lambda: None
            made.on_collect = lambda: older.chunks.append(b"b")
            other.sendall(GET)
            wait_until(lambda: made.streamer._new)

        older.on_next = open_second_stream
        client.sendall(GET)
        assert receive_until(client, b"1\r\nb\r\n").endswith(b"1\r\na\r\n1\r\nb\r\n")
