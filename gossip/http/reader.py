"""Reads requests from a socket, with limits on their size and on the time they take.

1. Bytes that follow a request stay in the buffer, for the next request.
2. On the event loop nothing here blocks. A request that has not arrived whole raises Incomplete, and is read again from
   its beginning once the rest is there. So a request costs little more in thousands of pieces than in two. If its body
   is large or chunked, it raises NeedsThread instead, and a worker thread reads it again.
"""

import math
import re
import socket
import time
from collections.abc import Callable
from functools import cached_property, partial
from typing import NoReturn, TypeVar

from gossip.http.parser import BARE_LF, FIELD_LINE, check_partial_head, target_too_long
from gossip.http.response import HttpError
from gossip.net.connection import RECEIVE_BYTES
from gossip.net.errors import ClientGone, NeedsThread, Overloaded
from gossip.net.limits import SMALL_BODY_BYTES, Limits, MemoryBudget

_CHUNK_SIZE = re.compile(rb"([0-9A-Fa-f]+)[ \t]*(?:;[\t\x20-\x7e\x80-\xff]*)?")

_Received = TypeVar("_Received", bytes, int)


_MAX_TRAILER_BYTES = 8 * 1024


class Incomplete(Exception):
    """The event loop must not wait for the rest of a request, so the request starts again when it has arrived."""

    def __init__(self, received: bytes, size: int, what: str, ending: bytes = b"") -> None:
        """`what` is incomplete: for example the `body`, with which the request has `size` bytes. With an `ending`, it
        may end earlier; `size` is then when to check it again."""
        super().__init__()
        self.received = received
        self.size = size
        self.what = what
        self.ending = ending


class PartialRequest:
    """What has arrived of a request, and until when the rest must arrive."""

    __slots__ = ("_ending", "_size", "deadline", "received", "started", "what")

    def __init__(self, incomplete: Incomplete, seconds: float, before: "PartialRequest | None") -> None:
        """`seconds` is the time limit for the head, and again for the body. `before` is the same request, earlier."""
        now = time.monotonic()
        self.received = bytearray(incomplete.received)
        self._size = incomplete.size
        self._ending = incomplete.ending
        self.what = incomplete.what
        self.started: float = before.started if before else now
        """When the request began to arrive, on the monotonic clock."""
        self.deadline: float = before.deadline if before and before.what == self.what else now + seconds

    @property
    def is_late(self) -> bool:
        """Whether the time for the rest is over."""
        return time.monotonic() >= self.deadline

    def add(self, piece: bytes) -> bool:
        """Add what has arrived. Returns whether the request should start again: the rest may be there, or is late."""
        end = max(0, len(self.received) + 1 - len(self._ending))
        self.received += piece
        return (
            len(self.received) >= self._size
            or (self._ending != b"" and self.received.find(self._ending, end) >= 0)
            or self.is_late
        )


class Reader:
    """Reads request heads and bodies from a connection."""

    def __init__(self, connection: socket.socket, limits: Limits, budget: MemoryBudget | None = None) -> None:
        """`budget` is what large bodies are reserved from; by default this connection has its own."""
        self._socket = connection
        self._limits = limits
        self.budget = budget or MemoryBudget(limits.large_bytes)
        self._reserved = 0
        """Bytes of the budget that the current request holds."""
        self._buffer = b""
        self._position = 0
        """Where the unread bytes begin in the buffer."""
        self._request_start = 0
        """Where the current request begins in the buffer."""
        self._deadline = 0.0
        """When the current head or body must be complete; 0 until the first wait for it."""
        self.may_block = True
        """Whether this runs on a worker thread, which may wait for bytes."""
        self.ends_at = math.inf
        """When the connection ends, on the monotonic clock, even if a request is still arriving."""

    @cached_property
    def client_ip(self) -> str:
        """The client's IP address; empty if it had disconnected before anybody asked."""
        try:
            host = str(self._socket.getpeername()[0])
        except (OSError, IndexError):
            return ""
        return host.removeprefix("::ffff:")  # an IPv4 client of a dual-stack socket

    @property
    def has_unread_bytes(self) -> bool:
        return self._position < len(self._buffer)

    @property
    def unread(self) -> bytes:
        return self._buffer[self._position :]

    def feed(self, received: bytes) -> None:
        """Replace the buffer by bytes that the caller received."""
        self._buffer, self._position = received, 0

    def has_request(self) -> bool:
        """Whether at least one byte of another request has arrived. Skips empty lines (RFC 9112, section 2.2)."""
        while self._buffer.startswith(b"\r\n", self._position):
            self._position += 2
        return self.has_unread_bytes

    def read_head(self) -> bytes:
        """Returns the next request line and headers, with the empty line. Raises ClientGone or HttpError."""
        self._deadline = 0.0
        limit = self._limits.head_bytes
        while True:
            if self.has_request():
                start = self._request_start = self._position
                end = self._buffer.find(b"\r\n\r\n", start, start + limit) + 4
                if end >= 4:
                    self._position = end
                    return self._buffer[start:end]
                self._check_partial_head(self._buffer[start:])
                if not self.may_block:
                    # checked next at twice the size, so that many small pieces take linear time
                    size = min(2 * (len(self._buffer) - start), limit + 1)
                    raise Incomplete(self._buffer[start:], size, "headers", ending=b"\r\n\r\n")
            self._receive_more("headers")

    def _check_partial_head(self, partial_head: bytes) -> None:
        """Raises HttpError if no valid head begins with these bytes, so that bad clients need not be waited for."""
        limit = self._limits.head_bytes
        if BARE_LF.search(partial_head, 0, limit):
            raise HttpError(400, "a line ends with a bare LF; end lines with CRLF", close=True)
        if len(partial_head) > limit:
            if b"\r\n" not in partial_head[:limit]:
                raise target_too_long(self._limits)
            raise HttpError(
                431,
                f"request line and headers are too long (limit {limit} bytes); send fewer keys or headers",
                close=True,
            )
        check_partial_head(partial_head)

    def read_body(self, length: int) -> bytes:
        """Returns a body of this length. Raises like `read_exactly`."""
        end = self._position + length
        if end > len(self._buffer) and not self.may_block:
            raise Incomplete(self._buffer[self._request_start :], end - self._request_start, "body")
        return self.read_exactly(length)

    def read_exactly(self, count: int) -> bytes:
        """Returns `count` bytes of a body. Raises ClientGone if the client sends fewer, HttpError if it is too slow."""
        end = self._position + count
        if end <= len(self._buffer):
            data = self._buffer[self._position : end]
            self._position = end
            return data
        body = bytearray(count)  # allocated once: a list of small pieces would take many times the memory
        filled = len(self._buffer) - self._position
        body[:filled] = self._buffer[self._position :]
        view = memoryview(body)
        while filled < count:
            filled += self._receive("body", partial(self._socket.recv_into, view[filled:]))
        self._buffer, self._position = b"", 0
        return bytes(body)

    def read_chunked(self, limit: int, too_large: str) -> bytes:
        """Returns a chunked body (RFC 9112, section 7.1), without extensions and trailers."""
        body = bytearray()  # a list of small chunks would take many times the memory
        while size := self._read_chunk_size():
            if len(body) + size > limit:
                raise HttpError(413, too_large.format(limit), close=True)
            body += self.read_exactly(size)
            if self.read_exactly(2) != b"\r\n":
                raise HttpError(400, "a chunk of the body is longer than its size", close=True)
        trailer_bytes = 0
        while line := self.read_line():
            if not FIELD_LINE.fullmatch(line):
                raise HttpError(400, "a trailer of the chunked body is not of the form NAME: VALUE", close=True)
            trailer_bytes += len(line)
            if trailer_bytes > _MAX_TRAILER_BYTES:
                raise HttpError(400, "the trailers of the chunked body are too long", close=True)
        return bytes(body)

    def _read_chunk_size(self) -> int:
        match = _CHUNK_SIZE.fullmatch(self.read_line())
        if not match:
            raise HttpError(400, "a chunk's size is not a hexadecimal number", close=True)
        return int(match[1], 16)

    def read_line(self) -> bytes:
        """Returns one line of a chunked body, without its CRLF."""
        limit = self._limits.chunk_line_bytes
        while (end := self._buffer.find(b"\r\n", self._position)) < 0 and (
            len(self._buffer) - self._position <= limit + 1
        ):
            self._receive_more("body")
        if not 0 <= end - self._position <= limit:
            raise HttpError(400, "a line of the chunked body is too long", close=True)
        line = self._buffer[self._position : end]
        self._position = end + 2
        if b"\r" in line or b"\n" in line:
            raise HttpError(400, "a line of the chunked body ends with a bare CR or LF", close=True)
        return line

    def reserve_memory(self, count: int) -> None:
        """Reserve `count` bytes for the current request, instead of what it reserved before. Raises HttpError 503.

        The time limit for the body begins after it.
        """
        self._deadline = 0.0
        self.release_memory()
        if count > SMALL_BODY_BYTES:
            if not self.may_block:
                self.restart_in_thread()
            try:
                self.budget.acquire(count, self._limits.request_seconds)
            except Overloaded as error:
                raise HttpError(503, str(error), (("Retry-After", "1"),), close=True) from None
            self._reserved = count

    def release_memory(self, keep: int = 0) -> None:
        """Release the current request's reservation, except for `keep` bytes."""
        if self._reserved > keep:
            self.budget.release(self._reserved - keep)
            self._reserved = keep

    def restart_in_thread(self) -> NoReturn:
        """Go back to the beginning of the current request, and have a worker thread serve it."""
        self._position = self._request_start
        raise NeedsThread

    def _receive_more(self, what: str) -> None:
        received = self._receive(what, partial(self._socket.recv, RECEIVE_BYTES))
        self._buffer, self._position = self._buffer[self._position :] + received, 0

    def _receive(self, what: str, receive: Callable[[], _Received]) -> _Received:
        """Returns what `receive` returns, within the time limit of the current head or body."""
        if not self.may_block:
            self.restart_in_thread()
        now = time.monotonic()
        if not self._deadline:
            self._deadline = now + self._limits.request_seconds
        if now >= self.ends_at:
            raise ClientGone
        try:
            self._socket.settimeout(max(0.001, min(self._deadline, self.ends_at) - now))
            received = receive()
        except TimeoutError:
            if self.ends_at <= self._deadline:
                raise ClientGone from None
            raise too_slow(what) from None
        except OSError:
            raise ClientGone from None
        if not received:
            raise ClientGone
        return received


def too_slow(what: str) -> HttpError:
    """Returns the error for the `headers` or a `body` that did not arrive within the time limit."""
    return HttpError(408, f"the {what} didn't arrive in time; send it faster", close=True)
