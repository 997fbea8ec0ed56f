"""The order of HTTP requests on a connection: what arrives, in pieces or whole, and what is sent."""

import socket
import time
from abc import abstractmethod
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Any

from gossip.http.reader import Incomplete, PartialRequest, Reader
from gossip.net.connection import COPIED_BYTES, RECEIVE_BYTES, TURN_SECONDS, Host
from gossip.net.errors import ClientGone, NeedsThread
from gossip.net.limits import SMALL_BODY_BYTES
from gossip.net.tls import TlsConnection


def _join_small(pieces: Sequence[bytes | memoryview]) -> Iterator[tuple[bytes | memoryview, int]]:
    """Yields what to send one after the other, each with the number of pieces up to there."""
    sizes = [*accumulate(map(len, pieces), initial=0)]
    start = 0
    while start < len(pieces):
        end = max(start + 1, bisect_right(sizes, sizes[start] + COPIED_BYTES) - 1)
        yield (pieces[start] if end == start + 1 else b"".join(pieces[start:end])), end
        start = end


class PipelinedConnection(TlsConnection):
    """Reads HTTP requests one after the other, and sends their responses. `Connection` makes the responses."""

    def __init__(self, client: socket.socket, address: Any, server: Host) -> None:
        super().__init__(client, address, server)
        self.work_started = time.monotonic()
        """When the current request of a worker thread began, on the monotonic clock."""
        self.partial: PartialRequest | None = None
        """The current request, if the event loop has only a part of it."""
        self._has_more = False
        """Whether the reader has requests for the next turn."""
        self.reader = Reader(client, server.limits, server.memory_budgets.for_client(address))
        self.reader.may_block = False
        self._unsent: list[bytes | memoryview] = []
        """The responses to send. The event loop answers all connections before it sends anything."""
        self._unsent_bytes = 0
        """About how many bytes they have."""

    @property
    def client_ip(self) -> str:
        return self.reader.client_ip

    @property
    def is_busy(self) -> bool:
        return self.partial is not None

    @property
    def is_late(self) -> bool:
        return self.partial is not None and self.partial.is_late

    def serve_ready(self) -> None:
        """Answer what has arrived, on the event loop; `flush` sends it. Raises NeedsThread or OSError.

        Also refuses a partial request whose time is over.
        """
        if self._has_more:
            self._serve_all()
            return
        try:
            received = self.socket.recv(SMALL_BODY_BYTES if self.partial else RECEIVE_BYTES)
        except BlockingIOError:
            if self.partial:
                self._continue(self.partial, b"")
            return
        if not received:
            raise ClientGone
        self.idle_since = None
        if self.partial:
            self._continue(self.partial, received)
        elif rest := self._serve_at_once(received):
            self.reader.feed(rest)
            self._serve_all()

    def flush(self) -> bool:
        """Send the responses. Returns whether the connection stays open.

        Raises OSError, and on the event loop NeedsThread if the client does not take all of them.
        """
        pieces = self._unsent
        if not pieces:
            return not self.lingering
        is_small = self._unsent_bytes <= COPIED_BYTES  # the usual case
        self._unsent, self._unsent_bytes = [], 0
        if self.reader.may_block:
            self._send_all(pieces)
            return not self.lingering
        for piece, end in ((b"".join(pieces), len(pieces)),) if is_small else _join_small(pieces):
            try:
                sent = self.socket.send(piece)
            except BlockingIOError:
                sent = 0
            if sent < len(piece):
                self._unsent = [memoryview(piece)[sent:], *pieces[end:]]
                self._unsent_bytes = sum(map(len, self._unsent))
                raise NeedsThread
        return not self.lingering

    def _send_all(self, pieces: Sequence[bytes | memoryview]) -> None:
        """Send all pieces within one time limit, so that a slow client cannot extend it. Raises OSError."""
        deadline = time.monotonic() + self.server.limits.request_seconds
        for piece, _ in _join_small(pieces):
            left = deadline - time.monotonic()
            if left <= 0:
                raise TimeoutError
            self.socket.settimeout(left)
            self.socket.sendall(piece)

    def _respond(self, pieces: Sequence[bytes]) -> None:
        """Send a response, or what is ready of it, soon."""
        self._unsent += pieces
        self._unsent_bytes += sum(map(len, pieces))
        if self.reader.may_block and self._unsent_bytes:
            self.flush()

    def prepare_for_thread(self) -> None:
        self.work_started = time.monotonic()
        if self.partial:
            self.work_started = self.partial.started
            self.reader.feed(bytes(self.partial.received))
            self.partial = None

    def serve_blocking(self) -> bool:
        self.reader.may_block = True
        try:
            self.flush()
            self._serve_all()
            return self.flush()
        finally:
            self.reader.may_block = False
            self.socket.setblocking(False)

    def serve_decrypted(self, received: bytes, ends_at: float) -> None:
        self.reader.ends_at = ends_at
        self.reader.feed(received)
        self.serve_blocking()

    @abstractmethod
    def _serve_at_once(self, received: bytes) -> bytes:
        """Answer whole requests without the reader, if that is possible. Returns the rest. The hot path."""

    @abstractmethod
    def _serve_one(self) -> None:
        """Answer the next request from the reader. Raises Incomplete, NeedsThread, StreamResponse or OSError."""

    def _keep(self, rest: Incomplete) -> None:
        """Keep the current request until more of it is there."""
        self.partial = PartialRequest(rest, self.server.limits.request_seconds, self.partial)
        self.reader.feed(b"")  # its copy takes memory, and a worker thread would read it as the next request

    def _continue(self, partial: PartialRequest, piece: bytes) -> None:
        """Add a piece to a partial request, and serve it if it may be complete."""
        if partial.add(piece):
            received = bytes(partial.received)
            rest = self._serve_at_once(received)
            if len(rest) < len(received):
                self.server.requests.of_this_thread.began_earlier(partial.started)
                self.partial = None
            if rest:
                self.reader.feed(rest)
                self._serve_all()

    def _serve_all(self) -> None:
        turn_ends, self._has_more = 0.0, False
        while not self.lingering and self.reader.has_request():
            if not self.reader.may_block:
                now = time.thread_time()  # others wait for a busy processor, too
                if not turn_ends:
                    turn_ends = now + TURN_SECONDS
                elif now > turn_ends + TURN_SECONDS:
                    raise NeedsThread  # these requests take long, so a worker thread serves the rest
                elif now > turn_ends:
                    self._has_more = True
                    self.server.notify(self)
                    return
            if self._unsent_bytes > COPIED_BYTES:
                self.flush()
            try:
                self._serve_one()
            except Incomplete as rest:
                self._keep(rest)
                return
            finally:
                self.reader.release_memory()
                if self.reader.may_block:
                    self.work_started = self.server.requests.of_this_thread.time(self.work_started)
        self.partial = None  # it may have been the beginning of an empty line
