"""Responses: what endpoints return or raise, and how a response head becomes bytes.

The other modules of this package import from here.
"""

from collections.abc import Callable, Sequence
from email.utils import formatdate
from functools import lru_cache
from http import HTTPStatus
from typing import NamedTuple, Protocol

from gossip.clock import MICROS, wall_micros
from gossip.net.connection import ClientConnection
from gossip.net.errors import Takeover

OCTETS = "application/octet-stream"
TEXT = "text/plain; charset=UTF-8"

_STATUS_LINES = {status.value: f"HTTP/1.1 {status.value} {status.phrase}" for status in HTTPStatus}

_DAY_SECONDS = 24 * 60 * 60
_TWO_DIGITS = [f"{number:02}" for number in range(60)]

Headers = tuple[tuple[str, str], ...]


class Response(NamedTuple):
    """A complete response."""

    status: int
    body: Sequence[bytes] = ()
    """Pieces that are sent one after the other, so that large values need not be copied together."""
    content_type: str = ""
    headers: Headers = ()
    """Headers besides Content-Type, Content-Length, Connection and Date."""


def text_response(status: int, line: str, headers: Headers = ()) -> Response:
    """Returns a response with one line of text. Adds the line break."""
    return Response(status, (line.encode() + b"\n",), TEXT, headers)


class HttpError(Exception):
    """A request that gets an error response: a status, and one message that says how to fix it."""

    def __init__(self, status: int, message: str, headers: Headers = (), close: bool = False) -> None:
        """`close` ends the connection, because nobody knows where the next request begins."""
        super().__init__(message)
        self.response = text_response(status, message, headers)
        self.close = close


class Feed(Protocol):
    """The source of one client's streamed body. Only the streaming thread uses it."""

    ended: bool
    """Whether the last piece was the final one."""

    @property
    def deadline(self) -> float:
        """When to ask for a piece even if there are no updates, on the monotonic clock."""

    def next_piece(self, now: float) -> bytes:
        """Returns what to send next, or nothing if there is nothing yet. Called once the previous piece is sent."""

    def close(self) -> None:
        """The stream has ended."""


class StreamResponse(Takeover):
    """A response whose body is sent piece by piece. Endpoints raise it; `Streamer.open` makes it."""

    def __init__(
        self, response: Response, feed: Feed, start: Callable[[ClientConnection, "StreamResponse"], None]
    ) -> None:
        """`response` gives the status and headers. `start` takes over the connection from a worker thread."""
        super().__init__()
        self.response = response
        self.feed = feed
        self.start = start
        self.head = b""
        self.chunked = True
        """Whether the body is sent in chunks. For HTTP/1.0 clients it ends with the connection instead."""
        self.connection: ClientConnection | None = None
        """The connection that has raised the response."""

    def take_over(self) -> None:
        connection, self.connection = self.connection, None  # so that no reference cycle remains
        assert connection is not None
        self.start(connection, self)


def encode_head(response: Response, length: int | None, connection: str = "") -> bytes:
    """Returns the status line and headers of a response.

    `length` is the length of the body, None if it is streamed. `connection` is the value of the Connection header, if
    there is one. RFC 9110 would leave Content-Length out of a 204, but our API promises it. A 304 has none, because it
    would be that of the 200 (section 8.6).
    """
    status, _, content_type, headers = response
    lines = [_STATUS_LINES[status]]
    if content_type:
        lines.append(f"Content-Type: {content_type}")
    for name, value in headers:
        lines.append(f"{name}: {value}")
    if connection:
        lines.append(f"Connection: {connection}")
    if length is not None and status != 304:
        lines.append(f"Content-Length: {length}")
    lines.append(_date_header(wall_micros() // MICROS))
    return "\r\n".join(lines).encode("latin-1")


@lru_cache(maxsize=1)
def _date_header(seconds: int) -> str:
    """Returns the Date header for a Unix time, followed by the empty line that ends a response head."""
    return f"Date: {http_date(seconds)}\r\n\r\n"


def http_date(seconds: int) -> str:
    """Formats a Unix time for HTTP headers, such as `Sun, 06 Nov 1994 08:49:37 GMT`.

    Only the day is formatted by `email.utils.formatdate`, which takes as much CPU as a third of a request.
    """
    day = _format_day(seconds // _DAY_SECONDS)
    hour, minute, second = seconds // 3600 % 24, seconds // 60 % 60, seconds % 60
    return f"{day} {_TWO_DIGITS[hour]}:{_TWO_DIGITS[minute]}:{_TWO_DIGITS[second]} GMT"


@lru_cache(maxsize=512)
def _format_day(days_since_epoch: int) -> str:
    return formatdate(days_since_epoch * _DAY_SECONDS, usegmt=True).removesuffix(" 00:00:00 GMT")
