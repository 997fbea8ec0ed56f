"""Requests and their endpoints.

Requests are cached by the bytes of their heads, so that most are not parsed at all.
"""

from collections.abc import Callable
from typing import NamedTuple, TypeVar

from gossip.http.parser import RequestHead
from gossip.http.reader import Reader
from gossip.http.response import HttpError, Response, StreamResponse
from gossip.net.limits import SMALL_BODY_BYTES

T = TypeVar("T")


class BodyLimit(NamedTuple):
    """How long the bodies of some requests may be."""

    bytes: int
    too_long: str
    """What a client is told that sends a longer one, with `{}` for the limit."""
    early_bytes: int = SMALL_BODY_BYTES
    """Bodies up to this length are received before the endpoint starts. For others it starts on a worker thread, and
    may refuse the request before it receives the body."""

    def is_buffered(self, length: int) -> bool:
        """Returns whether the event loop receives a body of `length` bytes completely before it calls the endpoint."""
        return length <= self.bytes and length <= self.early_bytes


NO_BODY = BodyLimit(0, "this request has no use for a body; leave it out")


class Request:
    __slots__ = ("_body", "_reader", "_send_continue", "head", "limit")

    def __init__(
        self,
        head: RequestHead,
        reader: Reader | None = None,
        send_continue: Callable[[], None] = lambda: None,
        limit: BodyLimit = NO_BODY,
        received_body: bytes | None = None,
    ) -> None:
        """The body is `received_body`, or else `reader` receives it. `send_continue` sends `100 Continue`."""
        self.head = head
        self.limit = limit
        self._reader = reader
        self._send_continue = send_continue
        self._body = received_body

    @property
    def client_ip(self) -> str:
        """The client's IP address for logs; empty if it is not known any more."""
        return self._reader.client_ip if self._reader else ""

    @property
    def has_body(self) -> bool:
        """Whether the client sends a body that is not empty."""
        return self.head.framing.chunked or bool(self.head.framing.length)

    @property
    def has_unread_body(self) -> bool:
        """Whether the client sends a body that was not received."""
        return self._body is None and self.has_body

    @property
    def may_block(self) -> bool:
        """Whether the endpoint runs on a worker thread."""
        return self._reader is not None and self._reader.may_block

    def reserve_memory(self, count: int) -> None:
        """Reserve memory for a response of `count` bytes, instead of that for the body. Raises HttpError 503.

        Frees the body, so read it before. Does nothing on the event loop, where nobody may wait.
        """
        if self._reader and self._reader.may_block:
            if self._body:
                self._body = b""
            self._reader.reserve_memory(count)

    def read_within_budget(self, read: Callable[[], T], size: Callable[[T], int]) -> T:
        """Returns what `read` returns, once there is memory for a response with it. Raises HttpError 503.

        `size` returns how many bytes the response takes at most. While a large one waits for memory, it holds no
        content.
        """
        content = read()
        length = size(content)
        if length > SMALL_BODY_BYTES:
            del content
            self.reserve_memory(length)
            content = read()
        return content

    @property
    def body(self) -> bytes:
        """The body. Raises HttpError: 411 without a length, 413 beyond the limit of the endpoint."""
        return self.receive_body() if self._body is None else self._body

    def receive_body(self) -> bytes:
        """Receive the body, which must not have been received. Returns and raises as `body`."""
        framing, reader, limit = self.head.framing, self._reader, self.limit
        if framing.length is not None and framing.length > limit.bytes:
            raise HttpError(413, limit.too_long.format(limit.bytes))
        if reader is None or (framing.length is None and not framing.chunked):
            raise HttpError(
                411, "the length of the body is missing; send Content-Length, or use chunked encoding", close=True
            )
        reader.reserve_memory(limit.bytes if framing.length is None else framing.length)
        if framing.expects_continue and framing.length != 0 and not reader.has_unread_bytes:
            self._send_continue()
        if framing.length is None:
            self._body = reader.read_chunked(limit.bytes, limit.too_long)
            reader.release_memory(keep=len(self._body))
        else:
            self._body = reader.read_body(framing.length)
        return self._body


class Endpoint(NamedTuple):
    """What answers the requests with a certain head.

    It starts once for each request, when everything that it needs is there. So it may do what it likes, in any order.
    """

    answer: Callable[[Request], Response]
    """Returns the response, or raises HttpError to answer with an error."""
    blocks: bool = False
    """Whether it waits for something, takes more than a millisecond, or streams its response. It then runs on a worker
    thread, because it would hold up all other requests on the event loop."""
    blocks_now: Callable[[Request], bool] | None = None
    """Says so for a request that has arrived, if the head doesn't tell."""
    limit: BodyLimit = NO_BODY

    def changed_by(self, change: Callable[[Response], Response]) -> "Endpoint":
        """Returns an endpoint whose responses, also errors and streams, are those of this one after a change."""

        def answer(request: Request) -> Response:
            try:
                return change(self.answer(request))
            except (HttpError, StreamResponse) as ended:
                ended.response = change(ended.response)
                raise

        return self._replace(answer=answer)


Router = Callable[[RequestHead], Endpoint]
"""Finds the endpoint for a request. For requests that it refuses, that is an endpoint which raises HttpError."""
