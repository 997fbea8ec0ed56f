"""Reads HTTP request heads and bodies from a socket, with limits on their size and on the time that they take.

- Pipelining: bytes that follow a request stay in the buffer for the next request.
- Non-blocking event loop: on the event loop, a request that has not arrived completely raises IncompleteRequest, and is
  read again from its start once the rest is there. A request in thousands of chunks therefore costs little more CPU
  than one in two chunks. A large or chunked body raises NeedsThread instead, and a worker thread reads the request
  again.
"""

import io
import math
import re
import socket
import time
from collections.abc import Callable
from functools import cached_property, partial
from typing import NoReturn, TypeVar

from gossip.clock import MonotonicSeconds
from gossip.net.body import receive_body
from gossip.net.connection import RECEIVE_BYTES
from gossip.net.errors import ClientGone, NeedsThread, Overloaded
from gossip.net.http.parser import BARE_LF, FIELD_LINE, check_partial_head, target_too_long
from gossip.net.http.response import HttpError
from gossip.net.limits import SMALL_BODY_BYTES, Limits, MemoryBudget

_CHUNK_SIZE = re.compile(rb"([0-9A-Fa-f]+)[ \t]*(?:;[\t\x20-\x7e\x80-\xff]*)?")

_Received = TypeVar("_Received", bytes, int)


_MAX_TRAILER_BYTES = 8 * 1024


class IncompleteRequest(Exception):
    """Raised on the event loop when a request has not arrived completely. The request is read again later."""

    def __init__(self, received: bytes, size: int, part: str, ending: bytes = b"") -> None:
        """Describes the incomplete request whose bytes so far are `received`.

        `part` names the unfinished part: "headers" or "body". The request is tried again once it has `size` bytes, or
        as soon as the delimiter `ending`, if given, arrives.
        """
        super().__init__()
        self.received = received
        self.size = size
        self.part = part
        self.ending = ending


class PartialRequest:
    """The bytes of a request that have arrived so far, and the deadline for the remaining bytes."""

    __slots__ = ("_ending", "_size", "deadline", "part", "received", "started")

    def __init__(self, incomplete: IncompleteRequest, seconds: float, before: "PartialRequest | None") -> None:
        """Starts to collect a request. The time limit `seconds` applies to the head, and then again to the body.

        `before` is the earlier state of the same request, if any, from which the start time and the deadline carry
        over.
        """
        now = time.monotonic()
        self.received = bytearray(incomplete.received)
        self._size = incomplete.size
        self._ending = incomplete.ending
        self.part = incomplete.part
        self.started: float = before.started if before else now
        """When the request began to arrive, in seconds on the monotonic clock."""
        self.deadline: float = before.deadline if before and before.part == self.part else now + seconds

    @property
    def is_timed_out(self) -> bool:
        """Whether the deadline for the rest of the request has passed."""
        return time.monotonic() >= self.deadline

    def add(self, chunk: bytes) -> bool:
        """Appends received bytes. Returns whether to read the request again, because it may be complete or is late."""
        search_from = max(0, len(self.received) + 1 - len(self._ending))
        self.received += chunk
        return (
            len(self.received) >= self._size
            or (self._ending != b"" and self.received.find(self._ending, search_from) >= 0)
            or self.is_timed_out
        )


class Reader:
    """Reads request heads and bodies from a connection."""

    def __init__(
        self, connection: socket.socket, limits: Limits, budget: MemoryBudget | None = None, may_block: bool = True
    ) -> None:
        """Creates a reader that acquires memory for large bodies from `budget`, or else from a budget of its own."""
        self._socket = connection
        self._limits = limits
        self.budget = budget or MemoryBudget(limits.large_bytes)
        self._acquired = 0
        """Bytes of the server's memory budget for large bodies that the current request has acquired."""
        self._buffer = b""
        self._position = 0
        """The offset of the first unread byte in the buffer of received bytes."""
        self._request_start = 0
        """The offset in the buffer at which the current request begins."""
        self._deadline = 0.0
        """When the current head or body must be complete, in monotonic seconds; 0 until the reader first waits."""
        self.may_block = may_block
        """Whether the reader runs on a worker thread, where it may wait for bytes, and not on the event loop."""
        self.read_at: MonotonicSeconds = 0.0
        """When a worker thread last added bytes from the socket to the buffer."""
        self._ends_at = math.inf
        """When the connection is closed, even if a request is still arriving, in seconds on the monotonic clock."""

    @cached_property
    def client_ip(self) -> str:
        """The client's IP address; empty if the client had disconnected before the first use of this property."""
        try:
            host = str(self._socket.getpeername()[0])
        except (OSError, IndexError):
            return ""
        # A dual-stack socket reports an IPv4 client as an IPv4-mapped IPv6 address.
        return host.removeprefix("::ffff:")

    @property
    def has_unread_bytes(self) -> bool:
        """Whether the buffer holds received bytes that have not been read yet."""
        return self._position < len(self._buffer)

    def move_to_worker(self) -> None:
        """Lets reads wait for bytes, because a worker thread serves the connection from now on."""
        self.may_block = True

    def move_to_event_loop(self) -> None:
        """Makes reads raise instead of waiting for bytes, because the event loop serves the connection from now on."""
        self.may_block = False

    def end_reads_at(self, ends_at: MonotonicSeconds) -> None:
        """Makes a read that still lacks bytes at `ends_at` raise ClientGone, so that the connection is closed."""
        self._ends_at = ends_at

    def feed(self, received: bytes) -> None:
        """Replaces the reader's buffer with bytes that the caller has received from the socket."""
        self._buffer, self._position = received, 0

    def has_request(self) -> bool:
        """Returns whether at least one byte of another request is buffered. Skips empty lines (RFC 9112,
        section 2.2).
        """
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
                    # The head of an incomplete request is validated again only when its size has doubled, so that many
                    # small chunks take linear time.
                    size = min(2 * (len(self._buffer) - start), limit + 1)
                    raise IncompleteRequest(self._buffer[start:], size, part="headers", ending=b"\r\n\r\n")
            self._receive_more("headers")

    def _check_partial_head(self, partial_head: bytes) -> None:
        """Raises HttpError if an incomplete head is already invalid or too long, so that its end is not waited for."""
        limit = self._limits.head_bytes
        if BARE_LF.search(partial_head, 0, limit):
            raise HttpError(400, "a line ends with a bare LF; end lines with CRLF", close=True)
        if len(partial_head) > limit:
            raise _head_too_long(self._limits, partial_head)
        check_partial_head(partial_head)

    def read_body(self, length: int) -> bytes:
        """Returns a request body of `length` bytes.

        Raises IncompleteRequest on the event loop if bytes are missing. On a worker thread, raises ClientGone if the
        client disconnects, and HttpError 408 if the client is too slow.
        """
        end = self._position + length
        if end > len(self._buffer) and not self.may_block:
            raise IncompleteRequest(self._buffer[self._request_start :], end - self._request_start, part="body")
        return self.read_exactly(length)

    def read_exactly(self, count: int) -> bytes:
        """Returns `count` bytes of a body. Raises ClientGone if the client sends fewer, HttpError if it is too slow."""
        end = self._position + count
        if end <= len(self._buffer):
            data = self._buffer[self._position : end]
            self._position = end
            return data
        body = receive_body(self._buffer[self._position :], count, self._receive_into)
        self._buffer, self._position = b"", 0
        return body

    def read_chunked(self, limit: int, too_large: str) -> bytes:
        """Returns a decoded chunked body (RFC 9112, section 7.1), without chunk extensions and trailers.

        A body over `limit` bytes raises HttpError 413 with the message `too_large`, in which `{}` stands for the limit.
        """
        body = io.BytesIO()
        while size := self._read_chunk_size():
            if body.tell() + size > limit:
                raise HttpError(413, too_large.format(limit), close=True)
            for start in range(0, size, SMALL_BODY_BYTES):  # in pieces, so that a large chunk is not held twice
                body.write(self.read_exactly(min(SMALL_BODY_BYTES, size - start)))
            if self.read_exactly(2) != b"\r\n":
                raise HttpError(400, "a chunk of the body is longer than its size", close=True)
        trailer_bytes = 0
        while line := self.read_line():
            if not FIELD_LINE.fullmatch(line):
                raise HttpError(400, "a trailer of the chunked body is not of the form NAME: VALUE", close=True)
            trailer_bytes += len(line)
            if trailer_bytes > _MAX_TRAILER_BYTES:
                raise HttpError(400, "the trailers of the chunked body are too long", close=True)
        return body.getvalue()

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

    def acquire_memory(self, count: int) -> None:
        """Replaces the current request's share of the memory budget by one of `count` bytes.

        Raises HttpError 503 if the memory does not become free in time. The time limit for the body starts after this
        wait.
        """
        self._deadline = 0.0
        if SMALL_BODY_BYTES < count <= self._acquired:
            self.release_memory(keep=count)
            return
        self.release_memory()
        if count > SMALL_BODY_BYTES:
            if not self.may_block:
                self.restart_in_thread()
            try:
                self.budget.acquire(count, self._limits.request_seconds)
            except Overloaded as error:
                raise HttpError(503, str(error), (("Retry-After", "1"),), close=True) from None
            self._acquired = count

    def release_memory(self, keep: int = 0) -> None:
        """Returns the current request's share to the memory budget, except for `keep` bytes."""
        if self._acquired > keep:
            self.budget.release(self._acquired - keep)
            self._acquired = keep

    def restart_in_thread(self) -> NoReturn:
        """Rewinds to the start of the current request and raises NeedsThread, so that a worker thread serves it."""
        self._position = self._request_start
        raise NeedsThread

    def _receive_more(self, part: str) -> None:
        received = self._receive(part, partial(self._socket.recv, RECEIVE_BYTES))
        self._buffer, self._position = self._buffer[self._position :] + received, 0
        self.read_at = time.monotonic()

    def _receive_into(self, missing: memoryview) -> int:
        return self._receive("body", partial(self._socket.recv_into, missing))

    def _receive(self, part: str, receive: Callable[[], _Received]) -> _Received:
        """Calls the socket operation `receive` under the deadline of the current head or body, and returns its result.

        `part` is "headers" or "body", for the message of the 408 error.
        """
        if not self.may_block:
            self.restart_in_thread()
        now = time.monotonic()
        if not self._deadline:
            self._deadline = now + self._limits.request_seconds
        if now >= self._ends_at:
            raise ClientGone
        try:
            self._socket.settimeout(max(0.001, min(self._deadline, self._ends_at) - now))
            received = receive()
        except TimeoutError:
            if self._ends_at <= self._deadline:
                raise ClientGone from None
            raise request_timeout(self._limits, part) from None
        except OSError:
            raise ClientGone from None
        if not received:
            raise ClientGone
        return received


def _head_too_long(limits: Limits, head: bytes) -> HttpError:
    """Returns the error for a head of over `limits.head_bytes`: 414 if the request line alone has them, or else 431."""
    if b"\r\n" in head[: limits.head_bytes]:
        advice = f"send fewer keys or headers{limits.setting_hint('MAX_HEAD_BYTES')}"
        message = f"request line and headers are too long (limit {limits.head_bytes} bytes); {advice}"
        return HttpError(431, message, close=True)
    if limits.target_bytes < limits.head_bytes:
        return target_too_long(limits, limits.target_bytes, "MAX_TARGET_BYTES and MAX_HEAD_BYTES")
    return target_too_long(limits, limits.head_bytes, "MAX_HEAD_BYTES")


def request_timeout(limits: Limits, part: str) -> HttpError:
    """Returns the 408 error for a request whose `part`, "headers" or "body", did not arrive within the time limit."""
    advice = f"send it faster{limits.setting_hint('REQUEST_SECONDS')}"
    return HttpError(408, f"the {part} didn't arrive in time; {advice}", close=True)
