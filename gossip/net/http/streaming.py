"""Streamed responses: one thread sends each client the chunks from its *feed*, such as a key watch or a subscription.

- Non-blocking sends: the thread never waits for a client. Bytes that a socket does not accept stay with the stream, and
  the feed is not asked for more until they are sent. A slow client thus costs the memory of one chunk, however far
  behind it is.
- Bounded backlog: equal large chunks are stored once. While the unsent chunks of all streams exceed their limit, the
  backlog is *full*, and no feed is asked for more.
- Slow clients are dropped: a client that reads nothing for too long is disconnected. A full backlog delays all streams,
  so its clients have less time.
- Batching: a short burst of changes goes at once, and a lasting load in batches (`gossip.pacing`).
- Bounded feeds: this module limits the memory for the keys and channels of all feeds, and `gossip.net.http.backlog`
  limits their send queues.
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

from gossip.net.http.backlog import Backlog, SendQueue
from gossip.net.http.connection import Connection
from gossip.net.http.parser import RequestHead
from gossip.net.http.response import Feed, HttpError, Response, StreamResponse
from gossip.net.http.server import HttpServer
from gossip.net.polling import MAX_SOCKETS, Waker
from gossip.net.wake_ups import wake_soon
from gossip.observability import near_limit
from gossip.observability.near_limit import Limit
from gossip.pacing import Pacer, tokens_for
from gossip.threads import THREAD_STOP_SECONDS, join

MAX_BACKLOG_BYTES = 32 * 2**20
"""Memory limit in bytes for the partly sent data of all streamed HTTP responses (watches, subscriptions) together."""

_STALL_SECONDS = 1.0
"""While the backlog is full: seconds for which a client may read nothing."""

_MAX_FULL_SECONDS = 3.0
"""Seconds after which a full backlog also disconnects clients that read."""

_FULL_POLL_SECONDS = 0.1
"""While the backlog is full: seconds between two looks for stalled clients."""

_SHARED_BYTES = 64 * 1024
"""A smaller chunk is not worth comparing with the chunks of all streams."""

_FEED_BYTES, _MIN_FEEDS_BYTES = 32 * 1024, 8 * 2**20
"""The memory limit for the watched keys and subscribed channels of all streams: bytes for each allowed stream, and the
minimum total in bytes."""

_PAUSE_SECONDS = 0.02
"""Under a lasting load: seconds for which a key's change is held back, so that later ones share its batch."""

_LAST_CHUNK = b"0\r\n\r\n"
_NEVER = float("inf")
_RETRY = (("Retry-After", "1"),)

log = logging.getLogger("gossipcar.streams")


class Stream:
    """The send state of one client's streamed response. Only the streaming thread uses it."""

    def __init__(
        self,
        server: HttpServer,
        connection: Connection,
        response: StreamResponse,
        now: float,
        feed_bytes: int = 0,
        queue: SendQueue | None = None,
    ) -> None:
        """Creates a stream that begins with the response head.

        `now` is in monotonic seconds. `feed_bytes` is the memory for the keys or channels that the client watches.
        `queue` holds the client's unsent events, if the stream uses a send queue.
        """
        self.feed_bytes = feed_bytes
        self.queue = queue
        self.server = server
        self.connection = connection
        self.socket = connection.socket
        self.feed = response.feed
        self.chunked = response.chunked
        self.chunk = response.head
        """The chunk that is being sent. It is kept whole, because several streams may share the same bytes object."""
        self.unsent: list[bytes | memoryview] = [self.chunk]
        """The buffers that remain to be sent of the current chunk, including the framing of the chunked encoding."""
        self.chunk_since = now
        """When the stream began to send its current chunk, in seconds on the monotonic clock."""
        self.last_progress = now
        """When the socket last accepted bytes, or the stream got a new chunk, in seconds on the monotonic clock."""
        self._counted = True
        """Whether the stream still counts towards the limit on the number of streams."""
        self._has_input = False
        """Whether the client has pipelined another request, which stays in the socket until the stream has ended."""
        self._events = 0
        """The selector events (EVENT_READ, EVENT_WRITE) that the stream's socket is registered for; 0 for none."""

    def set_chunk(self, chunk: bytes, now: float) -> None:
        """Sets the next chunk to send to the client. The previous chunk must have been sent completely."""
        self.chunk = chunk
        self.unsent = [b"%x\r\n" % len(chunk), chunk, b"\r\n"] if self.chunked else [chunk]
        if self.chunked and self.feed.ended:
            self.unsent.append(_LAST_CHUNK)
        self.chunk_since = self.last_progress = now

    def send(self, now: float) -> bool:
        """Sends as much of the current chunk as the socket accepts. Returns whether all of it is sent. Raises
        OSError.
        """
        while self.unsent:
            try:
                if hasattr(self.socket, "sendmsg"):
                    sent = self.socket.sendmsg(self.unsent)
                # Sockets on Windows have no `sendmsg`.
                else:
                    sent = self.socket.send(self.unsent[0])
            except BlockingIOError:
                return False
            self.unsent = _skip(self.unsent, sent)
            self.last_progress = now
        self.chunk = b""
        return True

    def peek_input(self) -> bool:
        """Notes a pipelined request on the readable socket. Returns False if the client has disconnected instead.

        Raises BlockingIOError if the socket has nothing to read after all.
        """
        try:
            self._has_input = bool(self.socket.recv(1, socket.MSG_PEEK))
        except BlockingIOError:
            raise
        except OSError:
            self._has_input = False
        return self._has_input

    def register(self, selector: selectors.BaseSelector) -> None:
        """Updates the socket's registration: readable to detect a disconnect, writable while bytes are unsent."""
        events = (0 if self._has_input else EVENT_READ) | (EVENT_WRITE if self.unsent else 0)
        if events == self._events:
            return
        if not events:
            selector.unregister(self.socket)
        elif self._events:
            selector.modify(self.socket, events, self)
        else:
            selector.register(self.socket, events, self)
        self._events = events

    def unregister(self, selector: selectors.BaseSelector) -> None:
        """Removes the socket from `selector`, if it is registered."""
        if self._events:
            selector.unregister(self.socket)

    def uncount(self) -> bool:
        """Stops counting the stream towards the limit on streams. Returns False if it was called before."""
        was_counted, self._counted = self._counted, False
        return was_counted

    def clear(self) -> None:
        """Discards the unsent bytes of the stream, to free their memory."""
        self.chunk, self.unsent = b"", []


def _skip(chunks: list[bytes | memoryview], count: int) -> list[bytes | memoryview]:
    """Returns the list of buffers without its first `count` bytes."""
    for index, chunk in enumerate(chunks):
        if count < len(chunk):
            return [memoryview(chunk)[count:], *chunks[index + 1 :]]
        count -= len(chunk)
    return []


class StreamMessages(NamedTuple):
    """The texts, supplied by the application, that a `Streamer` uses for errors to clients and for log lines."""

    too_many: str
    """The error message for a client over the limit on streams, with `{}` as a placeholder for the limit."""
    read_nothing: str
    """The warning that a client was disconnected, because it read nothing for too long."""
    read_slowly: str
    """The log warning for a slow client that was disconnected because too many bytes waited for all clients together.
    """
    failed: str
    """The log message for a stream that ended because of an unexpected exception."""
    too_large: str = "the streams take too much memory (limit {} bytes)"
    """The error message for a client whose watched keys or channels would exceed the memory limit of all streams; `{}`
    stands for the limit."""
    evicted: str = "client disconnected, because the send queues are full"
    """The warning that a client was disconnected, because its unsent events were dropped to free memory."""


class Streamer:
    """Sends all streamed responses of a process on one thread. The public methods are thread-safe."""

    def __init__(self, collect: Callable[[], int], limit: int, timeout: float, messages: StreamMessages) -> None:
        """Creates a streamer for at most `limit` streams. Clients that read nothing for `timeout` seconds are
        disconnected.

        The streaming thread calls `collect` to fetch new updates before it asks the streams for their next chunks.
        `collect` returns how many of them concern a stream. `messages` has the texts for errors and log lines.
        """
        self._collect = collect
        self._limit = min(limit, MAX_SOCKETS - 1)  # one socket is the waker's
        self._timeout = timeout
        self._messages = messages
        self._count = 0
        """The number of open streams, including those that have not been handed to the streaming thread yet."""
        self._feed_bytes = 0
        self._max_feed_bytes = max(_MIN_FEEDS_BYTES, limit * _FEED_BYTES)
        self.backlog = Backlog(self.reschedule)
        """The send queues of the streams that use one, such as pub/sub subscriptions, under a common memory limit."""
        self._new: deque[Stream] = deque()
        self._lock = threading.Lock()
        self._thread: threading.Thread | None = None
        self._stopping = False
        self._streams: dict[Stream, None] = {}
        self._awake: dict[Stream, None] = {}
        """The streams whose feeds don't sleep. Only these cost time in each pass. A stream that gets a chunk moves to
        the end, so that all have their turn at a full backlog."""
        self._full_since: float | None = None
        """Since when the backlog is full, in monotonic seconds; None while it has room."""
        self._alarm_at = _NEVER
        """When to look for sleeping feeds that are due. No sleeping feed has an earlier deadline."""
        self._has_changes = False
        """Whether `wake` was called since the last batch."""
        self._pacer = Pacer()
        self._chunks_sent = 0

    @property
    def alive(self) -> bool:
        """False if the streaming thread has died; True while it runs, before its start, and after `stop`."""
        return self._thread is None or self._thread.is_alive() or self._stopping

    @property
    def clients(self) -> int:
        """The number of clients with an open stream."""
        return self._count

    def start(self) -> None:
        """Starts the streaming thread, unless it has started. Raises RuntimeError if the system refuses it."""
        with self._lock:
            if self._thread is None:
                self._start_thread()

    def open(
        self, head: RequestHead, response: Response, feed: Feed, feed_bytes: int = 0, queue: SendQueue | None = None
    ) -> StreamResponse:
        """Returns the StreamResponse that an endpoint raises to stream a body to its client.

        `feed` produces the body's chunks, and `feed_bytes` is the memory for the keys or channels that it watches. The
        client is disconnected if its send queue `queue` is evicted. Raises HttpError 503 if there are too many streams,
        or if their feeds take too much memory.
        """
        if head.method != "HEAD":
            self.start()
            with self._lock:
                if self._count >= self._limit:
                    raise HttpError(503, self._messages.too_many.format(self._limit), _RETRY)
                if self._feed_bytes + feed_bytes > self._max_feed_bytes:
                    raise HttpError(503, self._messages.too_large.format(self._max_feed_bytes), _RETRY)
                self._count += 1
                self._feed_bytes += feed_bytes
            near_limit.note(Limit.WATCHERS, self._count, self._limit)
            near_limit.note(Limit.WATCHERS, self._feed_bytes, self._max_feed_bytes)
        return StreamResponse(response, feed, partial(self._add, feed_bytes, queue))

    def wake(self) -> None:
        """Tells the streaming thread to fetch new changes of keys, as soon as the pacer allows. Does not block."""
        if not self._has_changes:
            self._pacer.pause(time.monotonic(), _PAUSE_SECONDS)
            self._has_changes = True
        wake_soon(self._waker.wake)

    def reschedule(self) -> None:
        """Wakes the streaming thread to notice a stream's earlier deadline or evicted send queue. Does not block."""
        self._waker.wake()

    def stop(self, timeout: float = THREAD_STOP_SECONDS) -> None:
        """Ends all streams and the streaming thread, and waits up to `timeout` seconds for the thread."""
        with self._lock:
            self._stopping = True
            if self._thread:
                self._waker.wake()
        join(self._thread, timeout)

    def _start_thread(self) -> None:
        self._waker = Waker()
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._waker, EVENT_READ)
        thread = threading.Thread(target=self._run, name="streams", daemon=True)
        thread.start()
        self._thread = thread

    def _add(
        self,
        feed_bytes: int,
        queue: SendQueue | None,
        server: HttpServer,
        connection: Connection,
        response: StreamResponse,
    ) -> None:
        """Hands a connection from its handler to the streaming thread, or closes it if the streamer is stopping."""
        with self._lock:
            if not self._stopping:
                self._new.append(Stream(server, connection, response, time.monotonic(), feed_bytes, queue))
                self._waker.wake()
                return
        response.feed.close()
        server.close_request(connection)

    def _run(self) -> None:
        while not self._stopping:
            try:
                self._run_once()
            # An exception from a bug must not end the thread, which serves all streams.
            except Exception:
                log.exception("streaming updates failed")
        self._end_all()

    def _run_once(self) -> None:
        """Waits for a socket event or the next deadline, and then sends to the streamed responses that are ready."""
        for key, events in self._selector.select(self._seconds_to_wait(time.monotonic())):
            stream, now = key.data, time.monotonic()
            if stream is None:
                self._handle_wake(now)
            elif events & EVENT_WRITE:
                self._send(stream, now)
            else:
                self._check_input(stream)
        now = time.monotonic()
        if now >= min(self._collect_at, self._alarm_at):  # a feed that is due tells its client the latest position
            self._send_batch(now)
        else:
            self._serve_streams(now, collected=False)
        if self._full_since is not None:
            self._make_room(time.monotonic(), self._full_since)

    def _send_batch(self, now: float) -> None:
        self._has_changes, chunks_before = False, self._chunks_sent
        changes = self._collect() if self._streams else 0
        if now >= self._alarm_at:
            self._wake_overdue(now)
        self._serve_streams(now, collected=True)
        if changes:
            self._pacer.charge(now, tokens_for(self._chunks_sent - chunks_before, changes))

    def _serve_streams(self, now: float, collected: bool) -> None:
        for stream in [*self._awake]:
            if stream.queue and stream.queue.is_evicted:
                log.warning(self._messages.evicted)
                self._disconnect(stream)
            elif not stream.unsent:
                if collected or now >= stream.feed.deadline:
                    self._send(stream, now)
            elif now >= stream.last_progress + self._timeout and self._probe_stall(stream, now):
                log.warning(self._messages.read_nothing, extra={"seconds": self._timeout})
                self._disconnect(stream)

    @property
    def _collect_at(self) -> float:
        return self._pacer.next_at if self._has_changes else _NEVER

    def _probe_stall(self, stream: Stream, now: float) -> bool:
        """Tries to send, and returns whether the socket has accepted nothing."""
        # Linux reports a socket as writable only when a third of its buffer is free, so only a send shows progress.
        self._send(stream, now)
        return bool(stream.unsent) and stream.last_progress < now

    def _wake_overdue(self, now: float) -> None:
        self._awake.update((stream, None) for stream in self._streams if now >= stream.feed.deadline)
        deadlines = (stream.feed.deadline for stream in self._streams if stream not in self._awake)
        self._alarm_at = min(deadlines, default=_NEVER)

    def _wake_stream(self, stream: Stream) -> None:
        self._awake[stream] = None

    def _seconds_to_wait(self, now: float) -> float | None:
        if self._full_since is not None:
            return _FULL_POLL_SECONDS
        deadlines = (
            stream.last_progress + self._timeout if stream.unsent else stream.feed.deadline for stream in self._awake
        )
        deadline = min(self._collect_at, self._alarm_at, min(deadlines, default=_NEVER))
        return None if deadline == _NEVER else max(0.0, deadline - now)

    def _handle_wake(self, now: float) -> None:
        """Handles a wake-up of the streaming thread: starts the streams that were handed over."""
        self._waker.clear()
        # A stream must start with the updates from before its request, so one that arrives from now on has to wait for
        # the next wake-up.
        arrived = len(self._new)
        if not arrived:
            return
        self._collect()
        self._serve_streams(now, collected=True)  # the updates won't be announced again
        for _ in range(arrived):
            stream = self._new.popleft()
            self._streams[stream] = None
            self._send(stream, now)

    def _send(self, stream: Stream, now: float) -> None:
        """Sends a stream's chunks until it has no more, or the socket or the backlog is full. `now` is monotonic."""
        if stream not in self._streams:
            # The client was disconnected after the selector had reported its socket as ready.
            return
        self._awake[stream] = None
        try:
            while stream.send(now):
                if stream.feed.ended:
                    self._remove(stream)
                    stream.server.process_request(stream.connection, stream.connection.address)
                    return
                if self._full_since is not None:
                    break
                chunk = stream.feed.next_chunk(now)
                if not chunk:
                    if stream.feed.sleep(partial(self._wake_stream, stream)):
                        del self._awake[stream]
                        self._alarm_at = min(self._alarm_at, stream.feed.deadline)
                    break
                if stream.feed.ended:
                    # Stop counting this stream towards the limit on open streams before the client sees its end,
                    # because the client may open a new stream at once.
                    self._uncount(stream)
                now = time.monotonic()  # the time for encoding must not count against the client
                stream.set_chunk(self._shared(chunk), now)
                self._awake[stream] = self._awake.pop(stream)
                self._chunks_sent += 1
            stream.register(self._selector)
        except OSError:
            self._disconnect(stream)
        except Exception:
            log.exception(self._messages.failed)
            self._disconnect(stream)
        if stream.unsent and self._full_since is None and not self._has_room():
            self._full_since = time.monotonic()

    def _shared(self, chunk: bytes) -> bytes:
        """Returns the equal chunk that another stream is sending, if `chunk` is large; or else `chunk`."""
        if len(chunk) < _SHARED_BYTES:
            return chunk
        return next((stream.chunk for stream in self._streams if stream.chunk == chunk), chunk)

    def _has_room(self) -> bool:
        """Returns whether the partly sent chunks fit into `MAX_BACKLOG_BYTES`. A single chunk always fits."""
        sizes = {id(stream.chunk): len(stream.chunk) for stream in self._streams if stream.unsent}
        return len(sizes) <= 1 or sum(sizes.values()) <= MAX_BACKLOG_BYTES

    def _make_room(self, now: float, full_since: float) -> None:
        """Disconnects the slow clients that fill the backlog, oldest chunk first. With room, resumes all streams."""
        is_overdue = now >= full_since + _MAX_FULL_SECONDS
        for stream in sorted((each for each in self._streams if each.unsent), key=lambda each: each.chunk_since):
            if is_overdue or now >= stream.last_progress + _STALL_SECONDS:
                if self._has_room():
                    break
                if self._probe_stall(stream, now) or (is_overdue and stream.unsent):
                    log.warning(self._messages.read_slowly)
                    self._disconnect(stream)
        if self._has_room():
            self._full_since = None
            self._serve_streams(now, collected=True)

    def _check_input(self, stream: Stream) -> None:
        """Handles a readable socket: drops the stream if the client has disconnected, or notes a pipelined request."""
        if self._stopping or stream not in self._streams:
            # At shutdown, the server closes the socket's read side. That is no disconnect: the client still gets the
            # end of its stream.
            return
        try:
            is_connected = stream.peek_input()
        except BlockingIOError:
            return
        if is_connected:
            stream.register(self._selector)
        else:
            self._disconnect(stream)

    def _disconnect(self, stream: Stream) -> None:
        self._remove(stream)
        stream.server.close_request(stream.connection)

    def _remove(self, stream: Stream) -> None:
        stream.unregister(self._selector)
        self._streams.pop(stream, None)
        self._awake.pop(stream, None)
        stream.clear()
        stream.feed.close()
        self._uncount(stream)

    def _uncount(self, stream: Stream) -> None:
        if stream.uncount():
            with self._lock:
                self._count -= 1
                self._feed_bytes -= stream.feed_bytes

    def _end_all(self) -> None:
        """Sends the last key changes or messages at shutdown, and then ends and disconnects every stream."""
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
