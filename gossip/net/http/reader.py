"""Reads HTTP request heads and bodies from a socket, with limits on their size and on the time that they take.

Bytes that follow a request stay in the buffer for the next request.
"""

import io
import math
import re
import time
from collections.abc import Callable
from functools import partial

from gossip.clock import MonotonicSeconds
from gossip.net.blocking import about_to_block
from gossip.net.body import receive_body
from gossip.net.errors import ClientGone, Overloaded
from gossip.net.http import reasons
from gossip.net.http.parser import BARE_LF, FIELD_LINE, check_partial_head, target_too_long
from gossip.net.http.response import HttpError
from gossip.net.http.timed_socket import TimedSocket
from gossip.net.limits import SMALL_BODY_BYTES, Limits, MemoryBudget

_CHUNK_SIZE = re.compile(rb"([0-9A-Fa-f]+)[ \t]*(?:;[\t\x20-\x7e\x80-\xff]*)?")


_MAX_TRAILER_BYTES = 8 * 1024

type PollEvent = tuple[MonotonicSeconds, bool]
"""When a poll reported a socket's input, and whether it was late, so that the input may be much older."""
NOT_POLLED: PollEvent = math.inf, True
"""Stands for the event of input that no poll has reported."""


class Reader:
    """Reads request heads and bodies from a connection. Each read blocks until its bytes have arrived."""

    def __init__(
        self, client: TimedSocket, limits: Limits, budget: MemoryBudget | None = None, client_ip: str = ""
    ) -> None:
        """Creates a reader that acquires memory for large bodies from `budget`, or else from a budget of its own."""
        self._socket = client
        self._limits = limits
        self.budget = budget or MemoryBudget(limits.large_bytes)
        self.client_ip = client_ip
        self._acquired = 0
        """Bytes of the server's memory budget for large bodies that the current request has acquired."""
        self._buffer = b""
        self._position = 0
        """The offset of the first unread byte in the buffer of received bytes."""
        self._deadline = 0.0
        """When the current head or body must be complete, in monotonic seconds; 0 until the reader first waits."""
        self.arrived_at: MonotonicSeconds = 0.0
        """When the bytes that were last added to the buffer had arrived, at the latest."""

    @property
    def has_tls(self) -> bool:
        """Whether the connection uses TLS."""
        return self._socket.has_tls

    @property
    def has_unread_bytes(self) -> bool:
        """Whether the buffer holds received bytes that have not been read yet."""
        return self._position < len(self._buffer)

    def peek(self) -> bytes:
        """Returns the received bytes that have not been read yet."""
        return self._buffer[self._position :]

    def skip(self, count: int) -> None:
        """Consumes `count` of the bytes that `peek` has returned."""
        self._position += count

    def has_request(self) -> bool:
        """Returns whether another request has begun to arrive. Skips empty lines (RFC 9112, section 2.2)."""
        if self._position == len(self._buffer):
            self._buffer, self._position = b"", 0  # an idle connection holds no buffer
            return False
        while (start := self._buffer[self._position : self._position + 2]) == b"\r\n":
            self._position += 2
        return start not in (b"", b"\r")

    def receive(self, deadline: MonotonicSeconds, poll_event: PollEvent = NOT_POLLED) -> None:
        """Adds the client's next bytes to the buffer. Raises the errors of `TimedSocket.receive`."""
        if self._position:
            self._buffer, self._position = self._buffer[self._position :], 0
        self._buffer += self._socket.receive(deadline)
        polled_at, is_late = poll_event
        self.arrived_at = min(polled_at, self._socket.last_arrival()) if is_late else polled_at

    def read_head(self) -> bytes:
        """Returns the request line and headers of a request that has begun to arrive, with the empty line.

        Raises ClientGone or HttpError.
        """
        self._deadline = 0.0
        limit, check_at = self._limits.head_bytes, 0
        while (end := self._buffer.find(b"\r\n\r\n", start := self._position, start + limit) + 4) < 4:
            if (size := len(self._buffer) - start) >= check_at:
                self._check_partial_head(self._buffer[start:])
                check_at = min(2 * size, limit + 1)  # so that the checks of many small chunks take linear time
            try:
                self._in_time("headers", self.receive)
            except ClientGone, HttpError:
                self._check_partial_head(self.peek())  # the unchecked bytes may show why the head has no end
                raise
        self._position = end
        return self._buffer[start:end]

    def _check_partial_head(self, partial_head: bytes) -> None:
        """Raises HttpError if an incomplete head is already invalid or too long, so that its end is not waited for."""
        limit = self._limits.head_bytes
        if BARE_LF.search(partial_head, 0, limit):
            raise HttpError(400, "a line ends with a bare LF; end lines with CRLF", close=True)
        if len(partial_head) > limit:
            raise _head_too_long(self._limits, partial_head)
        check_partial_head(partial_head)

    def read_exactly(self, count: int) -> bytes:
        """Returns `count` bytes of a body. Raises ClientGone if the client sends fewer, HttpError if it is too slow."""
        end = self._position + count
        if end <= len(self._buffer):
            data = self._buffer[self._position : end]
            self._position = end
            return data
        return receive_body(b"", count, self._receive_into)

    def read_chunked(self, limit: int, too_large: str) -> bytes:
        """Returns a decoded chunked body (RFC 9112, section 7.1), without chunk extensions and trailers.

        A body over `limit` bytes raises HttpError 413 with the message `too_large`, in which `{}` stands for the limit.
        """
        body = io.BytesIO()
        while size := self._read_chunk_size():
            if body.tell():  # thousands of small chunks may follow
                about_to_block()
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
            self._in_time("body", self.receive)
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
            about_to_block()
            try:
                self.budget.acquire(count, self._limits.request_seconds)
            except Overloaded as error:
                headers = reasons.headers(reasons.BUSY, ("Retry-After", "1"))
                raise HttpError(503, str(error), headers, close=True) from None
            self._acquired = count

    def release_memory(self, keep: int = 0) -> None:
        """Returns the current request's share to the memory budget, except for `keep` bytes."""
        if self._acquired > keep:
            self.budget.release(self._acquired - keep)
            self._acquired = keep

    def _receive_into(self, missing: memoryview) -> int:
        if beginning := self.peek():  # it leaves the buffer, so that it isn't held twice while the rest arrives
            missing[: len(beginning)], self._buffer, self._position = beginning, b"", 0
            return len(beginning)
        return self._in_time("body", partial(self._socket.receive_into, missing))

    def _in_time[T](self, part: str, receive: Callable[[MonotonicSeconds], T]) -> T:
        """Returns `receive(deadline)`, with the deadline of the current `part`: "headers" or "body"."""
        self._deadline = self._deadline or time.monotonic() + self._limits.request_seconds
        try:
            return receive(self._deadline)
        except TimeoutError:
            advice = f"send it faster{self._limits.setting_hint('REQUEST_SECONDS')}"
            raise HttpError(408, f"the {part} didn't arrive in time; {advice}", close=True) from None
        except OSError:
            raise ClientGone from None


def _head_too_long(limits: Limits, head: bytes) -> HttpError:
    """Returns the error for a head of over `limits.head_bytes`: 414 if the request line alone has them, or else 431."""
    if b"\r\n" in head[: limits.head_bytes]:
        advice = f"send fewer keys or headers{limits.setting_hint('MAX_HEAD_BYTES')}"
        message = f"request line and headers are too long (limit {limits.head_bytes} bytes); {advice}"
        return HttpError(431, message, close=True)
    if limits.target_bytes < limits.head_bytes:
        return target_too_long(limits, limits.target_bytes, "MAX_TARGET_BYTES and MAX_HEAD_BYTES")
    return target_too_long(limits, limits.head_bytes, "MAX_HEAD_BYTES")
