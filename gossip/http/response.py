"""Responses: what endpoints return or raise, and how a response head becomes bytes.

The other modules of this package import from here.
"""

from collections.abc import Callable, Sequence
from email.utils import formatdate
from functools import lru_cache
from http import HTTPStatus
from time import monotonic
from typing import NamedTuple, Protocol

from gossip.clock import MICROS, wall_micros
from gossip.net.connection import ClientConnection
from gossip.net.errors import Takeover

OCTETS = "application/octet-stream"
TEXT = "text/plain; charset=UTF-8"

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
    """A request that gets an error response: a status, and one sentence that says how to fix it."""

    def __init__(self, status: int, sentence: str, headers: Headers = (), close: bool = False) -> None:
        """`close` ends the connection, because nobody knows where the next request begins."""
        super().__init__(sentence)
        self.response = text_response(status, sentence, headers)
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
    date = _date if monotonic() < _date[0] else _refresh_date()
    constant = _encode_constant_lines(status, content_type, headers, connection)
    if length is None or status == 304:
        return constant + date[1]
    return b"%bContent-Length: %d\r\n%b" % (constant, length, date[1])


_STATUS_LINES = {status.value: f"HTTP/1.1 {status.value} {status.phrase}\r\n" for status in HTTPStatus}


@lru_cache(maxsize=128)
def _encode_constant_lines(status: int, content_type: str, headers: Headers, connection: str) -> bytes:
    lines = _STATUS_LINES[status]
    if content_type:
        lines += f"Content-Type: {content_type}\r\n"
    for name, value in headers:
        lines += f"{name}: {value}\r\n"
    if connection:
        lines += f"Connection: {connection}\r\n"
    return lines.encode("latin-1")


_date = (0.0, b"")
"""When the Date header expires, on the monotonic clock; and that header with the empty line that ends the head.

One tuple, so that threads never see half of an update.
"""


def _refresh_date() -> tuple[float, bytes]:
    global _date
    second, micros = divmod(wall_micros(), MICROS)
    line = f"Date: {formatdate(second, usegmt=True)}\r\n\r\n".encode()
    _date = (monotonic() + 1 - micros / MICROS, line)
    return _date
