"""Socket I/O and pipelining for an HTTP connection: receives requests, whole or in chunks, and sends responses.

- In order: responses are sent in the order of their requests.
- Fair turns: a long pipeline yields the event loop to other connections after `TURN_SECONDS`. If its requests are slow,
  the connection moves to a worker thread.
- Backpressure: once more than `COALESCE_BYTES` of responses are queued, they are sent before the next request is
  served.
"""

import socket
import time
from abc import abstractmethod
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Any

from gossip.net.connection import COALESCE_BYTES, RECEIVE_BYTES, TURN_SECONDS, Host
from gossip.net.errors import ClientGone, NeedsThread
from gossip.net.http.reader import IncompleteRequest, PartialRequest, Reader
from gossip.net.limits import SMALL_BODY_BYTES
from gossip.net.tls import TlsConnection


def _join_small(chunks: Sequence[bytes | memoryview]) -> Iterator[tuple[bytes | memoryview, int]]:
    """Joins neighbouring small chunks into socket writes of up to `COALESCE_BYTES`. A larger chunk is not copied.

    Yields the bytes of each write, with the index of the first chunk that comes after the write.
    """
    offsets = list(accumulate(map(len, chunks), initial=0))
    start = 0
    while start < len(chunks):
        end_within_limit = bisect_right(offsets, offsets[start] + COALESCE_BYTES) - 1
        end = max(start + 1, end_within_limit)
        joined = chunks[start] if end == start + 1 else b"".join(chunks[start:end])
        yield joined, end
        start = end


class PipelinedConnection(TlsConnection):
    """Receives HTTP requests and sends responses in order. The subclass `HttpConnection` produces the responses."""

    def __init__(self, client: socket.socket, address: Any, server: Host) -> None:
        super().__init__(client, address, server)
        self.work_started = time.monotonic()
        """When the request that a worker thread is serving began, in seconds on the monotonic clock."""
        self.partial: PartialRequest | None = None
        """The request of which the event loop has received only a part so far; None between requests."""
        self._has_more = False
        """Whether pipelined requests remain buffered for the connection's next time slice on the event loop."""
        self.reader = Reader(client, server.limits, server.memory_budgets.for_client(address), may_block=False)
        self._unsent: list[bytes | memoryview] = []
        """The chunks of queued responses. The event loop serves all ready connections before it sends any response."""
        self._unsent_bytes = 0
        """The approximate size in bytes of the responses that are queued but not sent yet."""

    @property
    def client_ip(self) -> str:
        """The client's IP address; empty if the client has already disconnected."""
        return self.reader.client_ip

    @property
    def is_busy(self) -> bool:
        """Whether a request has arrived in part, so that the connection does not count as idle."""
        return self.partial is not None

    @property
    def is_timed_out(self) -> bool:
        """Whether a partly received request has passed its deadline."""
        return self.partial is not None and self.partial.is_timed_out

    def serve_ready(self) -> None:
        """Receives bytes on the event loop, and queues the responses for `flush`. Raises NeedsThread or OSError.

        A partial request whose deadline has passed is answered with 408.
        """
        if self._has_more:
            self._serve_buffered_requests()
            return
        try:
            received = self.socket.recv(SMALL_BODY_BYTES if self.partial else RECEIVE_BYTES)
        except BlockingIOError:
            if self.partial:
                self._resume_partial(self.partial, b"")
            return
        if not received:
            raise ClientGone
        self.idle_since = None
        if self.partial:
            self._resume_partial(self.partial, received)
        elif rest := self._serve_fast_path(received):
            self.reader.feed(rest)
            self._serve_buffered_requests()

    def flush(self) -> bool:
        """Sends the queued responses, and returns whether the connection stays open.

        Raises OSError. On the event loop, raises NeedsThread if the socket does not accept all bytes at once.
        """
        chunks = self._unsent
        if not chunks:
            return not self.lingering
        is_small = self._unsent_bytes <= COALESCE_BYTES
        self._unsent, self._unsent_bytes = [], 0
        if self.reader.may_block:
            self._send_all(chunks)
            return not self.lingering
        writes = [(b"".join(chunks), len(chunks))] if is_small else _join_small(chunks)
        for chunk, end in writes:
            try:
                sent = self.socket.send(chunk)
            except BlockingIOError:
                sent = 0
            if sent < len(chunk):
                self._unsent = [memoryview(chunk)[sent:], *chunks[end:]]
                self._unsent_bytes = sum(map(len, self._unsent))
                raise NeedsThread
        return not self.lingering

    def _send_all(self, chunks: Sequence[bytes | memoryview]) -> None:
        """Sends all chunks under one common deadline, so that a slow client cannot prolong the send. Raises OSError."""
        deadline = time.monotonic() + self.server.limits.request_seconds
        for chunk, _ in _join_small(chunks):
            left = deadline - time.monotonic()
            if left <= 0:
                raise TimeoutError
            self.socket.settimeout(left)
            self.socket.sendall(chunk)

    def _queue_bytes(self, chunks: Sequence[bytes]) -> None:
        """Queues raw response bytes. A worker thread sends them at once; the event loop sends them in `flush`."""
        self._unsent += chunks
        self._unsent_bytes += sum(map(len, chunks))
        if self.reader.may_block and self._unsent_bytes:
            self.flush()

    def prepare_for_thread(self) -> None:
        """Moves a partly received request back into the input buffer, for the worker thread that takes over."""
        self.work_started = time.monotonic()
        if self.partial:
            self.work_started = self.partial.started
            self.reader.feed(bytes(self.partial.received))
            self.partial = None

    def serve_blocking(self) -> bool:
        """Serves the buffered requests on a worker thread. Returns whether the connection stays open."""
        self.reader.move_to_worker()
        try:
            self.flush()
            self._serve_buffered_requests()
            return self.flush()
        finally:
            self.reader.move_to_event_loop()
            self.socket.setblocking(False)

    def serve_decrypted(self, received: bytes, ends_at: float) -> None:
        """Serves the decrypted bytes `received` on a worker thread. Reads end by `ends_at`, in monotonic seconds."""
        self.reader.end_reads_at(ends_at)
        self.reader.feed(received)
        self.serve_blocking()

    @abstractmethod
    def _serve_fast_path(self, received: bytes) -> bytes:
        """Answers complete requests straight from `received`, without buffering. Returns the unconsumed bytes."""

    @abstractmethod
    def _serve_next_request(self) -> None:
        """Answers the next buffered request. Raises IncompleteRequest, NeedsThread, StreamResponse or OSError."""

    def _keep_partial(self, incomplete: IncompleteRequest) -> None:
        """Stores the bytes of an incomplete request in `self.partial`, until more of the request arrives."""
        self.partial = PartialRequest(incomplete, self.server.limits.request_seconds, self.partial)
        # Empty the reader's buffer, because its copy of the incomplete request takes memory, and a worker thread would
        # read it as a new request.
        self.reader.feed(b"")

    def _resume_partial(self, partial: PartialRequest, chunk: bytes) -> None:
        """Appends newly received bytes to a partial request, and tries to serve the request if it may be complete."""
        if partial.add(chunk):
            received = bytes(partial.received)
            rest = self._serve_fast_path(received)
            if len(rest) < len(received) and self.partial:  # a request that waits for acks is timed when it ends
                self.server.requests.of_this_thread.set_own_start(partial.started)
                self.partial = None
            if rest:
                self.reader.feed(rest)
                self._serve_buffered_requests()

    def _serve_buffered_requests(self) -> None:
        """Answers the buffered requests. On the event loop, stops when the connection's time slice is over."""
        turn_ends, self._has_more = 0.0, False
        while not self.lingering and self.reader.has_request():
            if not self.reader.may_block:
                # A connection's time slice on the event loop is measured in CPU time, so that a request does not count
                # as slow only because the machine is busy.
                now = time.thread_time()
                if not turn_ends:
                    turn_ends = now + TURN_SECONDS
                elif now > turn_ends + TURN_SECONDS:
                    # The pipeline has used twice its time slice on the event loop, so a worker thread takes over.
                    raise NeedsThread
                elif now > turn_ends:
                    self._has_more = True
                    self.server.notify(self)
                    return
            if self._unsent_bytes > COALESCE_BYTES:
                self.flush()
            try:
                self._serve_next_request()
            except IncompleteRequest as incomplete:
                self._keep_partial(incomplete)
                return
            finally:
                self.reader.release_memory()
                if self.reader.may_block:
                    self.server.requests.of_this_thread.time(self.work_started)
                    # The next request has waited behind this one since it was read.
                    self.work_started = max(self.work_started, self.reader.read_at)
        # All input is consumed, so clear `partial`. It may still be set if what looked like the start of a request was
        # only the CR of an empty line between requests.
        self.partial = None
