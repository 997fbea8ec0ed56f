"""The interface between the HTTP server and an application: requests, the endpoints that answer them, and routers.

- Lazy bodies: a large body is received only when the endpoint asks for it, so an endpoint can refuse a request from its
  headers alone.
- Bounded memory: large bodies and large responses are acquired from the server's memory budget first.
"""

from collections.abc import Callable
from typing import NamedTuple

from gossip.net.http.parser import RequestHead
from gossip.net.http.reader import Reader
from gossip.net.http.response import HttpError, Response, StreamResponse
from gossip.net.limits import SMALL_BODY_BYTES


class BodyLimit(NamedTuple):
    """The size limits for the request bodies of one endpoint."""

    bytes: int
    """The maximum length of a request body, in bytes."""
    too_long: str
    """The message of the 413 error for a body over the limit, with `{}` as a placeholder for the limit."""
    buffered_bytes: int = SMALL_BODY_BYTES
    """The server receives bodies of up to this many bytes before it calls the endpoint.

    The endpoint can refuse a request with a longer body before that is received.
    """

    def is_buffered(self, length: int) -> bool:
        """Returns whether the server receives a body of `length` bytes completely before it calls the endpoint."""
        return length <= self.bytes and length <= self.buffered_bytes


NO_BODY = BodyLimit(0, "this request has no use for a body; leave it out")


class Request:
    """An HTTP request as an endpoint sees it: the parsed head, and a body that is received on first use."""

    __slots__ = ("_body", "_reader", "_send_continue", "head", "limit")

    def __init__(
        self,
        head: RequestHead,
        reader: Reader,
        send_continue: Callable[[], None] = lambda: None,
        limit: BodyLimit = NO_BODY,
    ) -> None:
        """Creates a request whose body is received from `reader` on first use.

        `send_continue` sends the interim response `100 Continue` to a client that waits for it.
        """
        self.head = head
        self.limit = limit
        self._reader = reader
        self._send_continue = send_continue
        self._body: bytes | None = None

    @property
    def client_ip(self) -> str:
        """The client's IP address, for logs."""
        return self._reader.client_ip

    @property
    def has_tls(self) -> bool:
        """Whether the request has come over TLS."""
        return self._reader.has_tls

    @property
    def has_body(self) -> bool:
        """Whether the request has a Content-Length above 0, or a chunked body that is not known to be empty."""
        return self._body != b"" if self.head.framing.chunked else bool(self.head.framing.length)

    @property
    def has_unread_body(self) -> bool:
        """Whether the request has a body that has not been read from the connection yet."""
        framing = self.head.framing
        return self._body is None and bool(framing.chunked or framing.length)

    def replace_query(self, query: bytes) -> None:
        """Gives the request another query, such as one with corrected spellings. The access log keeps the original."""
        self.head = self.head._replace(query=query)

    def acquire_memory(self, count: int) -> None:
        """Replaces the body's share of the memory budget by `count` bytes for the response. Raises HttpError 503.

        The method frees a body that has a share, so read the body first.
        """
        if self._body and len(self._body) > SMALL_BODY_BYTES:
            self._body = b""
        self._reader.acquire_memory(count)

    def read_within_budget[T](self, read: Callable[[], T], size: Callable[[T], int]) -> T:
        """Returns the result of `read`, after acquiring memory for a response that contains it. Raises HttpError 503.

        `size` returns an upper bound in bytes for the response that contains a given value. A large value is dropped
        while the request waits for memory, and `read` is then called again.
        """
        content = read()
        length = size(content)
        if length > SMALL_BODY_BYTES:
            del content
            self.acquire_memory(length)
            content = read()
        return content

    @property
    def body(self) -> bytes:
        """The request body. Raises HttpError 411 if its length is not declared, and 413 if it is too long."""
        return self.receive_body() if self._body is None else self._body

    def receive_if_empty(self) -> None:
        """Reads a chunked body if it is empty, for an endpoint that takes none. Any other body stays unread."""
        try:
            self.receive_body()
        except HttpError as error:
            if error.response.status != 413:
                raise

    def receive_body(self) -> bytes:
        """Reads the request body from the connection and returns it. Call this method at most once.

        Raises HttpError 411 if the body's length is not declared, and 413 if the body exceeds the endpoint's limit.
        """
        framing, reader, limit = self.head.framing, self._reader, self.limit
        if framing.length is not None and framing.length > limit.bytes:
            raise HttpError(413, limit.too_long.format(limit.bytes))
        if framing.length is None and not framing.chunked:
            raise HttpError(
                411, "the length of the body is missing; send Content-Length, or use chunked encoding", close=True
            )
        reader.acquire_memory(limit.bytes if framing.length is None else framing.length)
        if framing.expects_continue and framing.length != 0 and not reader.has_unread_bytes:
            self._send_continue()
        if framing.length is None:
            self._body = reader.read_chunked(limit.bytes, limit.too_long)
            reader.release_memory(keep=len(self._body))
        else:
            self._body = reader.read_exactly(framing.length)
        return self._body


class Endpoint(NamedTuple):
    """A request handler, with the limit on its body. The handler may block, after it has called `about_to_block`."""

    answer: Callable[[Request], Response]
    """The handler: returns the response to a request, or raises HttpError to answer with an error."""
    limit: BodyLimit = NO_BODY
    streams: bool = False
    """Whether the handler may raise StreamResponse, so that its response outlasts the request."""

    def map_responses(self, change: Callable[[Response], Response]) -> Endpoint:
        """Returns a copy of the endpoint that passes each response through `change`, including errors and
        stream heads.
        """

        def answer(request: Request) -> Response:
            try:
                return change(self.answer(request))
            except (HttpError, StreamResponse) as ended:
                ended.map_response(change)
                raise

        return self._replace(answer=answer)


type Router = Callable[[RequestHead], Endpoint]
"""Returns the endpoint for a request head. For a refused request, it returns an endpoint that raises HttpError."""
