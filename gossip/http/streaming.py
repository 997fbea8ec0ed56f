"""Streamed responses: one thread sends each client what its feed gives, for as long as both sides like.

1. The thread never waits for a client. What a socket does not take stays with its stream, and the feed is not asked for
   more until that is sent. So a slow client costs the memory of one piece, however far behind it is.
2. Clients that read nothing for too long are disconnected. So are the slowest if the backlog of all exceeds its limit.
3. Updates are collected for a moment before they are sent, so that a burst of them costs few sends.
4. The thread starts with the first stream.
5. What feeds keep is bounded in sum, too: their keys and channels here, their queues by `gossip.http.backlog`.
"""

import logging
import selectors
import socket
import threading
import time
from collections import deque
from collections.abc import Callable
from functools import partial
from selectors import EVENT_READ, EVENT_WRITE
from typing import NamedTuple

from gossip.http.backlog import Backlog, SendQueue
from gossip.http.parser import RequestHead
from gossip.http.response import Feed, HttpError, Response, StreamResponse
from gossip.net.connection import ClientConnection
from gossip.net.poller import Waker

MAX_BACKLOG_BYTES = 32 * 2**20
"""Memory for pieces that clients have not read yet."""

_FEED_BYTES, _MIN_FEEDS_BYTES = 32 * 1024, 8 * 2**20
"""Memory for the keys and channels of all feeds: this much for each stream that the limit allows, and at least."""

_COLLECT_SECONDS = 0.02
"""How long an update waits for others to be sent with it."""

_LAST_CHUNK = b"0\r\n\r\n"
_NEVER = float("inf")
_RETRY = (("Retry-After", "1"),)

log = logging.getLogger("gossipcar.streams")


class Stream:
    """One client's streamed response. Only the streaming thread uses it."""

    def __init__(
        self,
        connection: ClientConnection,
        response: StreamResponse,
        now: float,
        feed_bytes: int = 0,
        queue: SendQueue | None = None,
    ) -> None:
        """`feed_bytes` and `queue` are those of `Streamer.open`."""
        self.feed_bytes = feed_bytes
        self.queue = queue
        self.connection = connection
        self.socket = connection.socket
        self.feed = response.feed
        self.chunked = response.chunked
        self.piece = response.head
        """What is being sent. Kept whole, because other streams may send the same object."""
        self.unsent: list[bytes | memoryview] = [self.piece]
        """What remains of the piece and its chunk delimiters."""
        self.piece_since = now
        """When it was given the piece."""
        self.last_progress = now
        """When the client last took anything, or was given a new piece."""
        self.counted = True
        """Whether it counts towards the limit of streams."""
        self.has_input = False
        """Whether another request has arrived. It stays in the socket until this response has ended."""
        self.events = 0
        """The events that its socket is registered for."""

    def set_piece(self, piece: bytes, now: float) -> None:
        """Set what to send next. The previous piece must be sent."""
        self.piece = piece
        self.unsent = [b"%x\r\n" % len(piece), piece, b"\r\n"] if self.chunked else [piece]
        if self.chunked and self.feed.ended:
            self.unsent.append(_LAST_CHUNK)
        self.piece_since = self.last_progress = now

    def send(self, now: float) -> bool:
        """Send without blocking. Returns whether everything is sent. Raises OSError."""
        while self.unsent:
            try:
                if hasattr(self.socket, "sendmsg"):
                    sent = self.socket.sendmsg(self.unsent)
                else:  # Windows
                    sent = self.socket.send(self.unsent[0])
            except BlockingIOError:
                return False
            self.unsent = _skip(self.unsent, sent)
            self.last_progress = now
        self.piece = b""
        return True

    def clear(self) -> None:
        """Free the memory of what is not sent."""
        self.piece, self.unsent = b"", []


def _skip(pieces: list[bytes | memoryview], count: int) -> list[bytes | memoryview]:
    """Returns what remains of the pieces after `count` bytes."""
    for index, piece in enumerate(pieces):
        if count < len(piece):
            return [memoryview(piece)[count:], *pieces[index + 1 :]]
        count -= len(piece)
    return []


class Messages(NamedTuple):
    """What a `Streamer` tells clients and the log, in the words of the application."""

    too_many: str
    """The error for clients beyond the limit, with `{}` for it."""
    read_nothing: str
    """The warning that a client was disconnected, because it read nothing for too long."""
    read_slowly: str
    """The warning that a client was disconnected, because of the backlog."""
    failed: str
    """The error that a stream ended because of a bug."""
    too_large: str = "the streams take too much memory (limit {} bytes)"
    """The error for a feed beyond the memory for all feeds, with `{}` for that."""
    evicted: str = "client disconnected, because the send queues are full"
    """The warning that a client was disconnected, because its send queue was evicted."""


class Streamer:
    """Sends all streamed responses of a process. `open`, `wake` and `stop` are thread-safe."""

    def __init__(self, collect: Callable[[], None], limit: int, timeout: float, messages: Messages) -> None:
        """`collect` makes updates available to the feeds; it is called before they are asked.

        `limit` is the number of streams. Clients that read nothing for `timeout` seconds are disconnected.
        """
        self._collect = collect
        self._limit = limit
        self._timeout = timeout
        self._messages = messages
        self._count = 0
        """The number of streams, including those that the thread does not have yet."""
        self._feed_bytes = 0
        self._max_feed_bytes = max(_MIN_FEEDS_BYTES, limit * _FEED_BYTES)
        self.backlog = Backlog(self.look)
        """The send queues of feeds that have one."""
        self._new: deque[Stream] = deque()
        self._lock = threading.Lock()
        self._thread: threading.Thread | None = None
        self._stopping = False
        self._streams: dict[Stream, None] = {}
        self._collect_at = _NEVER

    @property
    def alive(self) -> bool:
        """Whether the thread runs, if it should."""
        return self._thread is None or self._thread.is_alive() or self._stopping

    @property
    def clients(self) -> int:
        return self._count

    def open(
        self, head: RequestHead, response: Response, feed: Feed, feed_bytes: int = 0, queue: SendQueue | None = None
    ) -> StreamResponse:
        """Returns what an endpoint raises to stream a feed, on a worker thread. Raises HttpError.

        `feed_bytes` is the memory of the feed's keys or channels. The client is disconnected if `queue` is evicted.
        """
        if head.method != "HEAD":
            with self._lock:
                if self._count >= self._limit:
                    raise HttpError(503, self._messages.too_many.format(self._limit), _RETRY)
                if self._feed_bytes + feed_bytes > self._max_feed_bytes:
                    raise HttpError(503, self._messages.too_large.format(self._max_feed_bytes), _RETRY)
                if self._thread is None:
                    self._start_thread()
                self._count += 1
                self._feed_bytes += feed_bytes
        return StreamResponse(response, feed, partial(self._add, feed_bytes, queue))

    def wake(self) -> None:
        """Say that there are updates to collect for the feeds. Does not block."""
        self._collect_at = min(self._collect_at, time.monotonic() + _COLLECT_SECONDS)
        self._waker.wake()

    def look(self) -> None:
        """Say that a feed has an earlier deadline. Does not block."""
        self._waker.wake()

    def stop(self) -> None:
        """Have the thread end all streams. Does not wait for it."""
        with self._lock:
            self._stopping = True
            if self._thread:
                self._waker.wake()

    def _start_thread(self) -> None:
        self._waker = Waker()
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._waker, EVENT_READ)
        thread = threading.Thread(target=self._run, name="streams", daemon=True)
        thread.start()
        self._thread = thread

    def _add(
        self, feed_bytes: int, queue: SendQueue | None, connection: ClientConnection, response: StreamResponse
    ) -> None:
        """Take over a connection from a worker thread."""
        with self._lock:
            if not self._stopping:
                self._new.append(Stream(connection, response, time.monotonic(), feed_bytes, queue))
                self._waker.wake()
                return
        response.feed.close()
        connection.server.close_connection(connection)

    def _run(self) -> None:
        while not self._stopping:
            try:
                self._run_once()
            except Exception:  # a bug must not end the thread
                log.exception("streaming updates failed")
        self._end_all()

    def _run_once(self) -> None:
        """Wait for an event or a deadline, then send what is due."""
        for key, events in self._selector.select(self._seconds_to_wait(time.monotonic())):
            stream, now = key.data, time.monotonic()
            if stream is None:
                self._handle_wake(now)
            elif events & EVENT_WRITE:
                self._send(stream, now)
            else:
                self._check_input(stream)
        now = time.monotonic()
        if collected := now >= self._collect_at:
            self._collect_at = _NEVER
            if self._streams:
                self._collect()
        for stream in [*self._streams]:
            if stream.queue and stream.queue.is_evicted:
                log.warning(self._messages.evicted)
                self._disconnect(stream)
            elif not stream.unsent:
                if collected or now >= stream.feed.deadline:
                    self._send(stream, now)
            elif now >= stream.last_progress + self._timeout:
                log.warning(self._messages.read_nothing, extra={"seconds": self._timeout})
                self._disconnect(stream)

    def _seconds_to_wait(self, now: float) -> float | None:
        deadlines = (
            stream.last_progress + self._timeout if stream.unsent else stream.feed.deadline for stream in self._streams
        )
        deadline = min(self._collect_at, min(deadlines, default=_NEVER))
        return None if deadline == _NEVER else max(0.0, deadline - now)

    def _handle_wake(self, now: float) -> None:
        """Begin new streams."""
        self._waker.clear()
        if not self._new:
            return
        self._collect()
        while self._new:
            stream = self._new.popleft()
            self._streams[stream] = None
            self._send(stream, now)

    def _send(self, stream: Stream, now: float) -> None:
        """Send what the feed has, until the client takes no more."""
        if stream not in self._streams:
            return  # disconnected since its event was received
        try:
            while stream.send(now):
                if stream.feed.ended:
                    self._remove(stream)
                    stream.connection.server.serve_in_thread(stream.connection)
                    return
                piece = stream.feed.next_piece(now)
                if not piece:
                    break
                if stream.feed.ended:
                    self._uncount(stream)  # before the client receives the end and opens the next stream
                stream.set_piece(piece, now)
            self._register(stream)
        except OSError:
            self._disconnect(stream)
        except Exception:
            log.exception(self._messages.failed)
            self._disconnect(stream)
        if stream.unsent:
            self._limit_backlog(stream)

    def _limit_backlog(self, newest: Stream) -> None:
        """Disconnect the slowest clients until what clients have not read yet is within its limit.

        A piece that several clients are sent counts once. Clients of the newest piece are spared, because that piece
        alone may exceed the limit.
        """
        while True:
            waiting = [stream for stream in self._streams if stream.unsent]
            if sum({id(stream.piece): len(stream.piece) for stream in waiting}.values()) <= MAX_BACKLOG_BYTES:
                return
            others = [stream for stream in waiting if stream.piece is not newest.piece]
            if not others:
                return
            log.warning(self._messages.read_slowly)
            self._disconnect(min(others, key=lambda stream: stream.piece_since))

    def _check_input(self, stream: Stream) -> None:
        """Find out whether the client has disconnected or sent another request, which is read after this response."""
        if self._stopping or stream not in self._streams:
            return  # at a stop the server has shut down the socket's input, but the client should receive the end
        try:
            stream.has_input = bool(stream.socket.recv(1, socket.MSG_PEEK))
        except BlockingIOError:
            return
        except OSError:
            stream.has_input = False
        if stream.has_input:
            self._register(stream)
        else:
            self._disconnect(stream)

    def _register(self, stream: Stream) -> None:
        """Register the socket for the events that matter now."""
        events = (0 if stream.has_input else EVENT_READ) | (EVENT_WRITE if stream.unsent else 0)
        if events == stream.events:
            return
        if not events:
            self._selector.unregister(stream.socket)
        elif stream.events:
            self._selector.modify(stream.socket, events, stream)
        else:
            self._selector.register(stream.socket, events, stream)
        stream.events = events

    def _disconnect(self, stream: Stream) -> None:
        self._remove(stream)
        stream.connection.server.close_connection(stream.connection)

    def _remove(self, stream: Stream) -> None:
        if stream.events:
            self._selector.unregister(stream.socket)
        self._streams.pop(stream, None)
        stream.clear()
        stream.feed.close()
        self._uncount(stream)

    def _uncount(self, stream: Stream) -> None:
        if stream.counted:
            stream.counted = False
            with self._lock:
                self._count -= 1
                self._feed_bytes -= stream.feed_bytes

    def _end_all(self) -> None:
        """Send the last updates, then end each stream."""
        self._collect()
        for stream in [*self._streams]:
            if not stream.unsent:
                self._send(stream, time.monotonic())
        for stream in [*self._streams, *self._new]:
            try:
                if stream.send(0.0) and stream.chunked and not stream.feed.ended:
                    stream.socket.send(_LAST_CHUNK)
            except OSError:
                pass
            self._disconnect(stream)
        self._selector.close()
        self._waker.close()
