"""HTTP responses: the types that endpoints return or raise, and the encoding of a response head into bytes."""

from collections.abc import Callable, Sequence
from email.utils import formatdate
from functools import lru_cache
from http import HTTPStatus
from typing import Any, NamedTuple, Protocol

from gossip.clock import MICROS, wall_micros

OCTET_STREAM = "application/octet-stream"
TEXT = "text/plain; charset=UTF-8"

_STATUS_LINES = {status.value: f"HTTP/1.1 {status.value} {status.phrase}\r\n" for status in HTTPStatus}

_DAY_SECONDS = 24 * 60 * 60
_TWO_DIGITS = [f"{number:02}" for number in range(60)]

type Headers = tuple[tuple[str, str], ...]


class Response(NamedTuple):
    """A complete HTTP response: status, body, content type and further headers."""

    status: int
    body: Sequence[bytes] = ()
    """The body as a sequence of chunks, so that large values are sent without being copied into one string."""
    content_type: str = ""
    headers: Headers = ()
    """The response headers other than Content-Type, Content-Length, Connection and Date, as (name, value) pairs."""


def text_response(status: int, line: str, headers: Headers = ()) -> Response:
    """Returns a plain-text response whose body is `line` followed by a line break."""
    return Response(status, (line.encode() + b"\n",), TEXT, headers)


def with_warnings(problems: Sequence[str], response: Response) -> Response:
    """Returns the response with a `Warning` header for each problem. The problems must be safe in a header."""
    return response._replace(headers=(*response.headers, *(("Warning", f'299 - "{text}"') for text in problems)))


class HttpError(Exception):
    """Raised to answer a request with an error status and a one-line message that says how to fix the request."""

    def __init__(self, status: int, message: str, headers: Headers = (), close: bool = False) -> None:
        """Builds the error response.

        Set `close` to close the connection after the response, for example if the start of the next request is unknown.
        """
        super().__init__(message)
        self.response = text_response(status, message, headers)
        self.close = close

    def map_response(self, change: Callable[[Response], Response]) -> None:
        """Passes the error response through `change`, for example to add headers."""
        self.response = change(self.response)


class Feed(Protocol):
    """The source of one client's streamed body. Only the streaming thread uses it."""

    ended: bool
    """Whether the chunk that `next_chunk` returned last was the final chunk of the stream."""

    @property
    def deadline(self) -> float:
        """When the streaming thread should call `next_chunk` even without updates, in monotonic seconds."""

    def next_chunk(self, now: float) -> bytes:
        """Returns the next bytes of the streamed body, or empty bytes if there are none yet.

        Called once the previous chunk is sent. `now` is the time in seconds on the monotonic clock.
        """

    def sleep(self, wake: Callable[[], object]) -> bool:
        """Is called when the feed has no chunk. If it returns True, the feed is asked again only at its deadline, or
        after it has called `wake` on the streaming thread."""

    def close(self) -> None:
        """Releases the resources of this source of a streamed body, after the stream has ended."""


class StreamResponse(Exception):
    """A response whose body is streamed chunk by chunk. `Streamer.open` creates it, and endpoints raise it."""

    def __init__(self, response: Response, feed: Feed, start: Callable[[Any, Any, StreamResponse], None]) -> None:
        """Creates a streamed response with the status and headers of `response`, and the body from `feed`.

        `start` gets the server, the connection and this response, and hands them over to the streaming thread.
        """
        super().__init__()
        self.response = response
        self.feed = feed
        self.start = start
        self.head = b""
        self.chunked = True
        """Whether the body uses chunked transfer encoding. For HTTP/1.0 clients, closing the connection ends it
        instead.
        """

    def map_response(self, change: Callable[[Response], Response]) -> None:
        """Passes the stream's status and headers through `change`, for example to add headers."""
        self.response = change(self.response)

    def wrap_feed(self, wrap: Callable[[Feed], Feed]) -> None:
        """Takes the body's chunks from `wrap(feed)` instead of straight from the feed."""
        self.feed = wrap(self.feed)

    def frame(self, chunked: bool, closes: bool) -> None:
        """Fixes the body's framing, and encodes `head`. `closes` says that the connection ends with the stream."""
        response = self.response
        if chunked:
            response = response._replace(headers=(*response.headers, ("Transfer-Encoding", "chunked")))
        self.chunked = chunked
        self.head = encode_head(response, None, "close" if closes else "")


def encode_head(response: Response, length: int | None, connection: str = "") -> bytes:
    """Returns the encoded status line and headers of a response, with the final empty line.

    `length` is the body's length in bytes, or None for a stream. `connection` is the value of the Connection header, or
    empty for none. A 204 has a Content-Length, because the API promises one, although RFC 9110 would omit it. A 304 has
    none, because it would have to be the length of the 200 response (section 8.6).
    """
    status, content_type, headers = response.status, response.content_type, response.headers
    head = _STATUS_LINES[status]
    if content_type:
        head += f"Content-Type: {content_type}\r\n"
    for name, value in headers:
        head += f"{name}: {value}\r\n"
    if connection:
        head += f"Connection: {connection}\r\n"
    if length is not None and status != 304:
        head += f"Content-Length: {length}\r\n"
    head += _date_header(wall_micros() // MICROS)
    return head.encode("latin-1")


@lru_cache(maxsize=1)
def _date_header(seconds: int) -> str:
    """Returns the Date header for a Unix time, followed by the empty line that ends a response head."""
    return f"Date: {http_date(seconds)}\r\n\r\n"


def http_date(seconds: int) -> str:
    """Formats a Unix time for HTTP headers, such as `Sun, 06 Nov 1994 08:49:37 GMT`.

    Only the day is formatted by `email.utils.formatdate`, and memoized: a call adds over 10 % to the CPU of a GET.
    """
    day = _format_day(seconds // _DAY_SECONDS)
    hour, minute, second = seconds // 3600 % 24, seconds // 60 % 60, seconds % 60
    return f"{day} {_TWO_DIGITS[hour]}:{_TWO_DIGITS[minute]}:{_TWO_DIGITS[second]} GMT"


@lru_cache(maxsize=512)
def _format_day(days_since_epoch: int) -> str:
    return formatdate(days_since_epoch * _DAY_SECONDS, usegmt=True).removesuffix(" 00:00:00 GMT")
