"""HTTP requests and responses, and the checks that tell a node's response from another program's."""

import json
import math
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple

from . import reasons
from .results import NotConfirmed, NotReachable, RequestRefused, refusal

_USE_NODE_ADDRESS = "use the address that the node prints when it starts"

_IDEMPOTENT_POSTS = frozenset(("/map", "/renew", "/import", "/export"))


def not_a_node(url: str) -> NotReachable:
    """Returns the error for a response from `url` that no node would send."""
    return NotReachable(f"another program answers at this address; {_USE_NODE_ADDRESS}, not {url}")


@contextmanager
def parsing_response(url: str) -> Iterator[None]:
    """Raises NotReachable if the `with` block fails on a response from `url` that lacks the form of a node's.

    The block must do nothing but parse, or a bug would be blamed on the server.
    """
    try:
        yield
    except (AttributeError, LookupError, TypeError, ValueError) as error:
        raise not_a_node(url) from error


class HttpRequest(NamedTuple):
    """An HTTP request to a node. `target` is the path with the query string."""

    method: str
    target: str
    body: bytes | None = None
    headers: Mapping[str, str] = {}
    ack_seconds: float | None = None
    """Seconds for which the node may wait for acks, on top of the client's timeout; None if it waits for none."""
    deadline: float = math.inf
    """When the request fails, whatever the client's timeout says, in monotonic seconds."""

    @property
    def is_read(self) -> bool:
        """Whether the request changes nothing. An export is a POST only because a key is its body."""
        return self.method == "GET" or self.target.startswith("/export")

    @property
    def is_idempotent(self) -> bool:
        """Whether the request leaves the same map if it is made twice in a row."""
        if self.headers.keys() & {"If-Match", "If-None-Match"}:
            return False
        return self.method != "POST" or self.target.partition("?")[0] in _IDEMPOTENT_POSTS


class HttpResponse(NamedTuple):
    """A node's complete HTTP response."""

    status: int
    headers: dict[str, str]
    """The response's header values, by lower-case header name."""
    body: bytes
    url: str
    """The URL of the server that has responded, without a path."""

    @property
    def confirmed(self) -> int | None:
        """Number of peers that acked the write (Gossip-Confirmed header); None if the request did not wait for acks."""
        text = self.headers.get("gossip-confirmed")
        if not text:
            return None
        with parsing_response(self.url):
            return int(text)

    @property
    def found(self) -> bool:
        """Whether any of the request's keys had a value."""
        return self.status != 404

    def header(self, name: str) -> str:
        """Returns a header that a node always sends.

        If it is missing, raises NotReachable, because the server is not a node.
        """
        try:
            return self.headers[name.lower()]
        except KeyError:
            raise not_a_node(self.url) from None

    def expect(self, *statuses: int) -> HttpResponse:
        """Returns this response if it has one of the statuses. Otherwise raises NotReachable: it isn't a node's."""
        if self.status not in statuses:
            raise not_a_node(self.url)
        return self

    def json[T](self, convert: Callable[[Any], T]) -> T:
        """Parses the body as JSON, and returns what `convert` makes of it.

        If either fails, raises NotReachable, because the server is not a node.
        """
        with parsing_response(self.url):
            return convert(json.loads(self.body))

    def to_refusal(self) -> RequestRefused:
        """Returns the exception for a response with an error status."""
        if self.headers.get("content-type", "").startswith("text/html"):  # a node's errors are plain text or JSON
            sentence = f"{self.url} answers with a web page and status {self.status}; {_USE_NODE_ADDRESS}"
            return refusal(self.status, sentence.encode())
        reason = self.headers.get(reasons.HEADER, "")
        if self.body.startswith(b'{"error": "'):  # a subscription asks for JSON
            with suppress(ValueError):
                return refusal(self.status, json.loads(self.body)["error"].encode(), reason)
        return refusal(self.status, self.body, reason)

    @property
    def is_unacked(self) -> bool:
        """Whether the write is stored, but too few peers have acked it."""
        return self.status == 202

    @property
    def asks_for_retry(self) -> bool:
        """Whether the node has done nothing, and may succeed soon. A proxy's 503 lacks `Retry-After`."""
        return self.status == 503 and "retry-after" in self.headers

    @property
    def is_last(self) -> bool:
        """Whether the node closes the connection after this response."""
        return self.headers.get("connection", "").lower() == "close"

    def if_acked[T](self, result: T) -> T:
        """Returns the result of a write. If the write is unacked, raises NotConfirmed with that result."""
        if self.is_unacked:
            raise NotConfirmed(self.confirmed or 0, result=result)
        return result

    def check(self) -> HttpResponse:
        """Returns this response if it is a success, a 404 for absent keys, or a 429 from a rate limit.

        Raises RequestRefused for any other error status.
        """
        if self.status == 404 and self.headers.get(reasons.HEADER) == reasons.ABSENT:
            return self  # a cache miss is too frequent to build an exception for it
        # A 429 with a RateLimit header is a normal result of the rate limit check `Client.limit`. A 429 without that
        # header comes from a proxy, and is an error.
        if self.status >= 300 and not (self.status == 429 and "ratelimit" in self.headers):
            refused = self.to_refusal()
            if self.found or refused.reason != reasons.ABSENT:
                raise refused
        return self
