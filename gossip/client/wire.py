"""HTTP/1.1 on one TCP connection: writes requests, and parses responses from a buffer."""

import math
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from typing import Protocol

from .durations import capped
from .messages import HttpRequest, HttpResponse
from .wording import in_python_terms

MAX_HEADERS = 100
MAX_HEAD_BYTES = 64 * 1024
"""Maximum length of a response's head, and of a chunk's size line."""

MIN_RECEIVE_BYTES, MAX_RECEIVE_BYTES = 64 * 1024, 8 * 2**20
"""Bounds of the bytes that one read asks its stream for. Between them, it asks for the rest of the body."""

_STATUS = re.compile(rb"HTTP/1\.[01] ([0-9]{3})\b")
_SIZE = re.compile(rb"[0-9A-Fa-f]{1,15}\b")
_LINE_END = re.compile(rb"\n")
_HEAD_END = re.compile(rb"\n\r?\n")


class Stream(Protocol):
    """The interface of a TCP connection, with a blocking and an asyncio implementation. Its methods raise OSError."""

    @property
    def is_open(self) -> bool:
        """Whether this idle connection can be reused: the node has neither closed it nor sent unexpected data on it."""

    def send(self, data: bytes, seconds: float) -> None:
        """Sends requests, and blocks for at most `seconds`. The node may answer and close before it has all data."""

    async def receive(self, count: int, seconds: float) -> bytes:
        """Returns up to `count` bytes, or empty bytes at EOF. Raises TimeoutError after `seconds`."""

    def shut_down(self) -> None:
        """Breaks the connection, which wakes its reader up. Any thread may call this, and it raises no error."""

    def close(self) -> None: ...


type Connect = Callable[[str, int, float], Awaitable[Stream]]
"""A function `(host, port, timeout in seconds)` that opens a TCP connection. It raises OSError on failure."""


class Connection:
    """An HTTP connection to a node. Its methods raise OSError, also for malformed responses."""

    def __init__(self, stream: Stream, host: str, timeout: float) -> None:
        """Wraps an open TCP stream. `host` is the Host header of each request, and `timeout` that of `set_timeout`."""
        self.stream = stream
        self.url = f"http://{host}"
        self._host = host
        self._timeout = timeout
        self._deadline = math.inf
        """The deadline of the latest requests."""
        self._buffer = b""

    @property
    def is_open(self) -> bool:
        """Whether this idle connection can be reused."""
        return not self._buffer and self.stream.is_open

    def close(self) -> None:
        self.stream.close()

    def set_timeout(self, seconds: float) -> None:
        """Sets the seconds of silence after which a read raises TimeoutError, and ends the request's deadline."""
        self._timeout, self._deadline = seconds, math.inf

    def send(self, requests: Sequence[HttpRequest], headers: Mapping[str, str]) -> None:
        """Sends requests, with `headers` added to each. Raises ValueError if a header value contains a line break."""
        data = b"".join([self._encode(request, headers) for request in requests])
        self._deadline = requests[0].deadline
        self.stream.send(data, capped(self._timeout, self._deadline))

    def _encode(self, request: HttpRequest, headers: Mapping[str, str]) -> bytes:
        fields = {"Host": self._host, **request.headers, **headers}
        if request.body is not None or request.method == "POST":
            fields["Content-Length"] = str(len(request.body or b""))
        head = f"{request.method} {request.target} HTTP/1.1\r\n"
        for name, value in fields.items():
            if isinstance(value, int | bytes):
                raise TypeError(in_python_terms(f"{name} must be text, not {type(value).__name__}"))
            if "\r" in value or "\n" in value:
                raise ValueError("a header has a line break")
            head += f"{name}: {value}\r\n"
        return f"{head}\r\n".encode("latin-1") + (request.body or b"")

    async def responds(self, seconds: float) -> bool:
        """Returns whether a response begins within `seconds`. Raises ConnectionError if the connection ends instead."""
        if not self._buffer:
            try:
                self._buffer = await self.stream.receive(MIN_RECEIVE_BYTES, capped(seconds, self._deadline))
            except TimeoutError:
                return False
        if not self._buffer:
            raise ConnectionResetError("the node closed the connection")
        return True

    async def read_response(self) -> HttpResponse:
        """Reads a whole response."""
        status, headers = await self.read_head()
        length = 0 if status == 204 else _body_length(headers)
        if length is None:
            body = b"".join([chunk async for chunk in self.read_body(headers)])
        else:
            body = await self._read(length)
        return HttpResponse(status, headers, body, self.url)

    async def read_head(self) -> tuple[int, dict[str, str]]:
        """Reads a response's status line and headers. Returns the status code, and the headers by lower-case name.

        The values of a repeated `Warning` are joined by commas.
        """
        # A server of another protocol may never send an empty line, so its first bytes must be enough.
        is_http = b"HTTP/".startswith(self._buffer[:5])
        head = await self._read_until(_HEAD_END) if is_http else self._buffer
        status = _STATUS.match(head)
        if not status:
            raise OSError(f"{head[:50]!r} is not the start of an HTTP response")
        _, *fields = head.decode("latin-1").split("\n")
        if len(fields) >= MAX_HEADERS:
            raise OSError("the response has too many headers")
        headers: dict[str, str] = {}
        for field in fields:
            name, _, value = field.partition(":")
            name, value = name.lower(), value.strip()
            headers[name] = f"{headers[name]}, {value}" if name == "warning" and name in headers else value
        return int(status[1]), headers

    async def read_body(self, headers: Mapping[str, str]) -> AsyncIterator[bytes]:
        """Yields the response body in chunks, as they arrive. The response's `headers` determine where it ends."""
        if (length := _body_length(headers)) is not None:
            yield await self._read(length)
        elif _is_chunked(headers):
            while size := await self._read_size():
                yield await self._read(size)
                await self._read_line()
            while await self._read_line():
                pass
        else:
            yield await self._read(len(self._buffer))
            while chunk := await self.stream.receive(MIN_RECEIVE_BYTES, capped(self._timeout, self._deadline)):
                yield chunk

    async def _read_size(self) -> int:
        size = _SIZE.match(await self._read_line())
        if not size:
            raise OSError("the size of a chunk is missing")
        return int(size[0], 16)

    async def _read_line(self) -> bytes:
        line = await self._read_until(_LINE_END)
        return line.strip()

    async def _read_until(self, end: re.Pattern[bytes]) -> bytes:
        """Returns the bytes before `end`, and consumes `end`, too."""
        while not (found := end.search(self._buffer, 0, MAX_HEAD_BYTES)):
            if len(self._buffer) >= MAX_HEAD_BYTES:
                raise OSError("the head of the response is too long")
            self._buffer += await self._receive(MIN_RECEIVE_BYTES)
        data, self._buffer = self._buffer[: found.start()], self._buffer[found.end() :]
        return data

    async def _read(self, count: int) -> bytes:
        pieces = []
        while len(self._buffer) < count:
            pieces.append(self._buffer)
            count -= len(self._buffer)
            self._buffer = await self._receive(max(MIN_RECEIVE_BYTES, min(count, MAX_RECEIVE_BYTES)))
        pieces.append(self._buffer[:count])
        self._buffer = self._buffer[count:]
        return b"".join(pieces)

    async def _receive(self, count: int) -> bytes:
        data = await self.stream.receive(count, capped(self._timeout, self._deadline))
        if not data:
            raise OSError("the response is incomplete")
        return data


def _is_chunked(headers: Mapping[str, str]) -> bool:
    return headers.get("transfer-encoding", "").lower() == "chunked"


def _body_length(headers: Mapping[str, str]) -> int | None:
    """Returns the length of a response's body; None if the body is chunked, or ends with the connection."""
    length = headers.get("content-length")
    if length is None or _is_chunked(headers):
        return None
    if not length.isdecimal():
        raise OSError("the length of the response is not a number")
    return int(length)
