"""Streamed responses: first one stream by itself, then a server over loopback."""

import logging
import socket
import threading
import time
import tracemalloc
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from gossip.net.http.response import Response, StreamResponse
from gossip.net.http.streaming import MAX_BACKLOG_BYTES, Stream, Streamer
from tests.support.fakes import receive_all
from tests.support.nodes import wait_until
from tests.unit.logged import logged
from tests.unit.net.http.feeds import FakeFeed, StreamingServer, receive_until, streaming
from tests.unit.net.http.serving import GET, HTTP_1_0_GET, LAST_GET, connect, counted, statuses

HEAD = b"HEAD / HTTP/1.1\r\nHost: x\r\n\r\n"


class SlowSocket:
    """A socket that takes a few bytes with each call. Like on Windows, it has no `sendmsg`."""

    def __init__(self, size: int) -> None:
        self._size = size
        self.received = b""

    def send(self, data: bytes) -> int:
        taken = bytes(data[: self._size])
        self.received += taken
        return len(taken)


class SlowPosixSocket(SlowSocket):
    def sendmsg(self, chunks: list[bytes]) -> int:
        return self.send(b"".join(chunks))


def stream_to(client: SlowSocket, *chunks: bytes) -> Stream:
    response = StreamResponse(Response(200), FakeFeed(), lambda *_: None)
    stream = Stream(None, SimpleNamespace(socket=client), response, 0)
    for chunk in chunks:
        stream.set_chunk(chunk, 0)
    return stream


@pytest.mark.parametrize("size", range(1, 15))
@pytest.mark.parametrize("kind", [SlowSocket, SlowPosixSocket])
def test_partly_sent_chunks_arrive_whole(kind: type[SlowSocket], size: int) -> None:
    client = kind(size)
    stream = stream_to(client, b"a piece")
    assert stream.send(1)
    stream.feed.ended = True
    stream.set_chunk(b"z", 2)
    assert stream.send(2)
    assert client.received == b"7\r\na piece\r\n1\r\nz\r\n0\r\n\r\n"


def stream_threads() -> set[threading.Thread]:
    """Returns the running threads, which may include those of other tests."""
    return {thread for thread in threading.enumerate() if thread.name == "streams"}


def test_chunks_are_sent_as_chunks() -> None:
    feed = FakeFeed(b"first\n")
    with streaming(feed) as made, connect(made.server) as client:
        client.sendall(GET)
        head, _, body = receive_until(client, b"6\r\nfirst\n\r\n").partition(b"\r\n\r\n")
        assert head.startswith(
            b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nX-A: b\r\nTransfer-Encoding: chunked\r\n"
        )
        assert b"Content-Length" not in head
        assert b"Connection" not in head
        assert body == b"6\r\nfirst\n\r\n"
        made.update(feed, b"second\n", b"third\n")
        assert receive_until(client, b"6\r\nthird\n\r\n") == b"7\r\nsecond\n\r\n6\r\nthird\n\r\n"


def test_http_1_0_client_gets_no_chunks_and_a_closed_connection() -> None:
    feed = FakeFeed(b"first\n")
    with streaming(feed) as made, connect(made.server) as client:
        client.sendall(HTTP_1_0_GET)
        head, _, body = receive_until(client, b"first\n").partition(b"\r\n\r\n")
        made.update(feed, b"second\n", ends=True)
        assert (body, receive_all(client)) == (b"first\n", b"second\n")
        assert b"\r\nConnection: close\r\n" in head
        assert b"Transfer-Encoding" not in head


@pytest.mark.slow
def test_request_that_arrives_during_a_stream_is_answered_after_it() -> None:
    first = FakeFeed(b"a")
    with streaming(first, FakeFeed(b"b", ends=True)) as made:
        with connect(made.server) as client:
            client.sendall(GET)
            receive_until(client, b"1\r\na\r\n")
            client.sendall(LAST_GET)
            made.update(first, b"z", ends=True)
            response = receive_all(client)
        assert response.startswith(b"1\r\nz\r\n0\r\n\r\nHTTP/1.1 200 OK\r\n")
        assert response.endswith(b"\r\n\r\n1\r\nb\r\n0\r\n\r\n")
        assert b"\r\nConnection: close\r\n" in response
        wait_until(lambda: made.server.connections == 0)


def test_head_request_opens_no_stream() -> None:
    others = stream_threads()
    with streaming(FakeFeed(), FakeFeed(b"a"), limit=1) as made, connect(made.server) as client:
        client.sendall(HEAD)
        assert b"Transfer-Encoding: chunked\r\n" in client.recv(1000)
        assert not stream_threads() - others
        assert made.streamer.alive
        client.sendall(GET)
        assert statuses(receive_until(client, b"1\r\na\r\n")) == [200]


def test_number_of_streams_is_limited_until_a_client_disconnects() -> None:
    feeds = FakeFeed(b"a"), FakeFeed(b"b"), FakeFeed(), FakeFeed(b"c")
    with streaming(*feeds, limit=2) as made, connect(made.server) as first, connect(made.server) as second:
        first.sendall(GET)
        receive_until(first, b"1\r\na\r\n")
        second.sendall(GET)
        receive_until(second, b"1\r\nb\r\n")
        with connect(made.server) as third:
            third.sendall(LAST_GET)
            refusal = receive_all(third)
        assert statuses(refusal) == [503]
        assert b"\r\nRetry-After: 1\r\n" in refusal
        assert refusal.endswith(b"no more than 2\n")
        second.close()
        wait_until(lambda: made.server.connections == 1)
        with connect(made.server) as fourth:
            fourth.sendall(GET)
            receive_until(fourth, b"1\r\nc\r\n")


def test_client_can_open_the_next_stream_as_soon_as_one_has_ended() -> None:
    feeds = [FakeFeed(b"a", ends=True) for _ in range(100)]
    with streaming(*feeds, limit=1) as made, connect(made.server) as client:
        for _ in feeds:
            client.sendall(GET)
            receive_until(client, b"0\r\n\r\n")
        assert counted(made.server, 100) == {("GET", 200): 100}


def test_bug_in_a_feed_ends_only_its_own_stream(caplog: pytest.LogCaptureFixture) -> None:
    def fail() -> None:
        raise RuntimeError("a bug")

    healthy, broken = FakeFeed(b"a"), FakeFeed(b"x")
    broken.on_next = fail
    with streaming(healthy, broken) as made, connect(made.server) as client, connect(made.server) as other:
        client.sendall(GET)
        receive_until(client, b"1\r\na\r\n")
        other.sendall(GET)
        assert receive_all(other).endswith(b"\r\n\r\n")
        made.update(healthy, b"b")
        assert receive_until(client, b"1\r\nb\r\n")
        assert made.streamer.alive
        assert "a bug" in caplog.text


def test_stop_ends_all_streams_and_the_thread() -> None:
    others = stream_threads()
    with streaming(FakeFeed(b"a"), FakeFeed(b"a")) as made, ExitStack() as stack:
        clients = [stack.enter_context(connect(made.server)) for _ in range(2)]
        for client in clients:
            client.sendall(GET)
            receive_until(client, b"1\r\na\r\n")
        assert stream_threads() - others
        made.streamer.stop(timeout=30)
        assert not stream_threads() - others
        assert [receive_all(client) for client in clients] == [b"0\r\n\r\n", b"0\r\n\r\n"]
        wait_until(lambda: made.server.connections == 0)
        assert made.streamer.alive


@pytest.mark.filterwarnings("ignore::pytest.PytestUnhandledThreadExceptionWarning")
def test_thread_that_died_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    def die(streamer: Streamer) -> None:
        raise SystemExit

    monkeypatch.setattr(Streamer, "_run_once", die)
    with streaming(FakeFeed(b"a")) as made, connect(made.server) as client:
        client.sendall(GET)
        wait_until(lambda: not made.streamer.alive)


LARGE = MAX_BACKLOG_BYTES // 2
"""Two chunks of this many bytes fill the backlog, and no socket buffers one."""


def large_feeds(*letters: bytes, size: int = LARGE) -> list[FakeFeed]:
    return [FakeFeed(letter * size, ends=True) for letter in letters]


def request(made: StreamingServer, stack: ExitStack) -> socket.socket:
    """Returns a client whose stream has begun."""
    client = stack.enter_context(connect(made.server))
    client.sendall(LAST_GET)
    assert client.recv(1)
    return client


def set_waits(monkeypatch: pytest.MonkeyPatch, stall: float = 3600, full: float = 3600) -> None:
    monkeypatch.setattr("gossip.net.http.streaming._STALL_SECONDS", stall)
    monkeypatch.setattr("gossip.net.http.streaming._MAX_FULL_SECONDS", full)


@pytest.mark.slow
def test_streams_wait_for_room_and_each_client_that_reads_gets_its_chunk(monkeypatch: pytest.MonkeyPatch) -> None:
    set_waits(monkeypatch)
    feeds = large_feeds(b"V", b"W", b"Y", b"Z", size=LARGE + 1)
    with streaming(*feeds, timeout=3600) as made, ExitStack() as stack:
        clients = [request(made, stack) for _ in feeds]
        assert [len(feed.chunks) for feed in feeds] == [0, 0, 1, 1]
        counts = [receive_all(client).count(letter) for client, letter in zip(clients, b"VWYZ", strict=True)]
    assert counts == [LARGE + 1] * 4


@pytest.mark.slow
@pytest.mark.parametrize("wait", ["stall", "full"])
def test_oldest_client_that_doesnt_read_makes_room(
    wait: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    set_waits(monkeypatch, **{wait: 0.05})
    feeds = [*large_feeds(b"V", b"W", size=LARGE + 1), FakeFeed(b"small", ends=True)]
    with streaming(*feeds, timeout=3600) as made, ExitStack() as stack:
        oldest, newer, waiting = (request(made, stack) for _ in feeds)
        assert b"small" in receive_all(waiting)
        assert (receive_all(oldest).count(b"V") < LARGE, receive_all(newer).count(b"W")) == (True, LARGE + 1)
    assert caplog.messages.count("read slowly") == 1


@pytest.mark.slow
def test_equal_chunks_count_once_and_one_chunk_may_exceed_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    set_waits(monkeypatch)
    feeds = large_feeds(b"V", b"V", b"V", size=MAX_BACKLOG_BYTES + 1)
    with streaming(*feeds, timeout=3600) as made, ExitStack() as stack:
        clients = [request(made, stack) for _ in feeds]
        assert [receive_all(client).count(b"V") for client in reversed(clients)] == [MAX_BACKLOG_BYTES + 1] * 3


def test_chunk_is_not_copied_for_each_client() -> None:
    chunk = bytes(2**24)
    feeds = [FakeFeed(chunk) for _ in range(3)]
    with streaming(*feeds) as made, ExitStack() as stack:
        tracemalloc.start()
        try:
            for client in [stack.enter_context(connect(made.server)) for _ in feeds]:
                client.sendall(GET)
            wait_until(lambda: not any(feed.chunks for feed in feeds))
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        assert peak < len(chunk)


@pytest.mark.slow
def test_stream_is_counted_and_logged_when_it_begins(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "gossipcar.access")
    feed = FakeFeed(b"first\n")
    with streaming(feed, logs_access=True) as made, connect(made.server) as client:
        client.sendall(GET)
        assert counted(made.server, 1) == {("GET", 200): 1}
        seconds = made.server.requests.durations[1]
        time.sleep(0.1)
        made.update(feed, b"last\n", ends=True)
        receive_until(client, b"0\r\n\r\n")
        wait_until(lambda: made.streamer.clients == 0)
        assert made.server.requests.durations[1] == seconds
    assert [line.partition(" ms=")[0] for line in logged(caplog) if "logger=access" in line] == [
        "level=info logger=access msg=request method=GET path=/ status=200"
    ]
