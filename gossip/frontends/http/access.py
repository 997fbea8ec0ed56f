"""Access control for the client port. It uses only the request head, and runs before any endpoint.

A web page that a user visits on this machine can send requests to the port. With a host name of its own that resolves
to this machine (DNS rebinding), the page could also read the responses. But no browser lets a page choose the Host and
Origin headers.

- Host check: Host must be a configured name or an IP address. An IP address needs no DNS, so it cannot be rebound.
- Origin check: writes by pages of other web origins are refused, unless the origin is allowed. So are reads whose
  response the browser would run or display. Other reads are answered, because the browser hides the response from the
  page.
- Tokens: if tokens are configured, each request needs one of them. A stream ends when its token is removed.
- Cacheable decisions: the server does not check a cached request head again. A decision therefore depends only on the
  head and on `AccessControl.version`.
"""

import hmac
import logging
import re
from collections.abc import Callable, Collection
from functools import lru_cache

from gossip.frontends.http.router import failing_endpoint
from gossip.net.http import reasons
from gossip.net.http.parser import RequestHead
from gossip.net.http.request import Endpoint, Request, Router
from gossip.net.http.response import Feed, Headers, Response, StreamResponse
from gossip.parsing.address import is_ip

ANY = "*"
"""The entry in CLIENT_HOSTS that allows every Host header."""

_CACHED_HOSTS = 64

_PORT = re.compile(r":[0-9]*\Z")
_IPV6 = re.compile(r"\A\[(.*:.*)\]\Z")
_TRUSTED_FETCH_SITES = (b"same-origin", b"none")
"""The values of Sec-Fetch-Site for requests from this node's own pages, and from the user directly.

`same-site` is not trusted, because it includes pages from other ports of the same host.
"""
_READS = ("GET", "HEAD", "OPTIONS")
_PREFLIGHT_HEADERS = (
    ("Access-Control-Allow-Methods", "GET, HEAD, PUT, POST, DELETE"),
    (
        "Access-Control-Allow-Headers",
        "Accept, Authorization, Content-Type, If-Match, If-Modified-Since, If-None-Match, If-Unmodified-Since, "
        "Last-Event-ID, Traceparent, Tracestate, Baggage, Sentry-Trace, X-Request-ID",
    ),
    ("Access-Control-Max-Age", "600"),
)

_PREFLIGHT_ENDPOINT = Endpoint(lambda _: Response(204, headers=_PREFLIGHT_HEADERS))
"""Answers a browser's CORS preflight request with the methods and headers that an allowed web origin may use."""

_FOREIGN = "the request comes from a web page of another origin; to allow it, add the origin to CLIENT_ORIGINS"
_NO_TOKEN = "this node wants a token: send Authorization: Bearer <token>, with a token from CLIENT_TOKEN_FILE"  # noqa: S105
_CHALLENGE = reasons.headers(reasons.TOKEN_REQUIRED, ("WWW-Authenticate", "Bearer"))
_REVOKED = b": the token was removed\n\n"
"""The server-sent events comment that ends a stream whose token was removed. The client's reconnect then gets 401."""

log = logging.getLogger("gossipcar.streams")


class AccessControl:
    """A router that wraps another router, and checks the Host, the web origin and the token of each request.

    For a refused request, it returns an endpoint that raises the error.
    """

    def __init__(
        self,
        route: Router,
        hosts: Collection[str] = (),
        origins: Collection[str] = (),
        tokens: Callable[[], tuple[bytes, ...]] = lambda: (),
    ) -> None:
        """Wraps the router `route`.

        `hosts` are the lower-case host names that are served besides localhost. `origins` are the web origins that CORS
        allows. `tokens` returns the currently valid bearer tokens, or an empty tuple if clients need no token.
        """
        self._route = route
        self._hosts = {"localhost", *hosts}
        self._origins = frozenset(origins)
        self._tokens = tokens
        self._serves_host = lru_cache(maxsize=_CACHED_HOSTS)(self._check_host)
        """The memoized check of a Host header. Parsing an IP address for each request would cost too much CPU."""
        served = ", ".join(sorted(self._hosts))
        self._wrong_host = (
            f"this node serves {served} and IP addresses; to use another host name, add it to CLIENT_HOSTS"
        )

    def version(self) -> object:
        """Returns the valid bearer tokens. When they change, the server must check cached requests for access again."""
        return self._tokens()

    def __call__(self, head: RequestHead) -> Endpoint:
        origin = head.headers.get(b"origin", b"").decode("latin-1")
        endpoint = self._intercept(head, origin)
        if endpoint is None:
            endpoint = self._route(head)
            # A streamed response may outlast the client's bearer token, so it must recheck the token.
            if endpoint.streams and self._tokens():
                endpoint = _with_token_check(endpoint, self._tokens)
        return _with_cors(endpoint, origin) if origin in self._origins else endpoint

    def _intercept(self, head: RequestHead, origin: str) -> Endpoint | None:
        """Returns the endpoint for a refused request, a CORS preflight, or the status page without a token.

        `origin` is the request's Origin header. Returns None if the request passes all checks and should be routed
        normally.
        """
        if not self._serves_host(head.headers.get(b"host")):
            return failing_endpoint(421, self._wrong_host)
        if origin not in self._origins:
            if _is_cross_origin(head, origin):
                return failing_endpoint(403, _FOREIGN)
        elif head.method == "OPTIONS" and b"access-control-request-method" in head.headers:
            # Browsers send no Authorization header with a preflight request, so it needs no token.
            return _PREFLIGHT_ENDPOINT
        tokens = self._tokens()
        if not tokens or _has_token(head, tokens):
            return None
        if head.path == b"/" and head.method in _READS:
            # The status page needs no token, because it contains no data and asks its user for a token.
            return self._route(head)
        return failing_endpoint(401, _NO_TOKEN, _CHALLENGE)

    def _check_host(self, host: bytes | None) -> bool:
        """Returns whether a Host header names this node: a configured host name, localhost or any IP address."""
        # A missing Host is harmless: only HTTP/1.0 allows that, and no browser speaks HTTP/1.0.
        if host is None or ANY in self._hosts:
            return True
        name = _PORT.sub("", host.decode("latin-1").lower()).removesuffix(".")
        return name in self._hosts or is_ip(_IPV6.sub(r"\1", name))


def _is_cross_origin(head: RequestHead, origin: str) -> bool:
    """Returns whether a page of another web origin sends a write, or a read whose response it would run or display."""
    headers = head.headers
    if head.method not in _READS:
        return bool(origin) and not _is_own_origin(origin.lower(), headers.get(b"host", b"").decode("latin-1").lower())
    return (
        headers.get(b"sec-fetch-mode") == b"no-cors"
        and headers.get(b"sec-fetch-site", b"none") not in _TRUSTED_FETCH_SITES
    )


def _is_own_origin(origin: str, host: str) -> bool:
    """Returns whether an Origin header names the same host and port as the Host header.

    The scheme may be `https`, because a proxy may terminate TLS and forward the Host header.
    """
    scheme, _, authority = origin.partition("://")
    default_port = {"http": ":80", "https": ":443"}.get(scheme)
    return default_port is not None and authority.removesuffix(default_port) == host.removesuffix(default_port) != ""


def _has_token(head: RequestHead, tokens: Collection[bytes]) -> bool:
    scheme, _, given = head.headers.get(b"authorization", b"").partition(b" ")
    # All tokens are compared, each in constant time, so that the latency reveals nothing about a valid token.
    matches = [hmac.compare_digest(given.strip(b" "), token) for token in tokens]
    return scheme.lower() == b"bearer" and any(matches)


class _TokenCheckedFeed:
    """Wraps the source of a streamed response, and ends the stream once its request's bearer token is invalid."""

    def __init__(self, feed: Feed, head: RequestHead, tokens: Callable[[], tuple[bytes, ...]]) -> None:
        self._feed = feed
        self._head = head
        self._tokens = tokens
        self._checked: tuple[bytes, ...] = ()
        """The valid bearer tokens at the last check. The stream's own token is rechecked only when they change."""
        self.ended = False

    @property
    def deadline(self) -> float:
        return self._feed.deadline

    def next_chunk(self, now: float) -> bytes:
        tokens = self._tokens()
        if tokens is not self._checked and not _has_token(self._head, tokens):
            log.warning("watcher or subscriber disconnected, because its token was removed")
            self.ended = True
            return _REVOKED
        self._checked = tokens
        chunk = self._feed.next_chunk(now)
        self.ended = self._feed.ended
        return chunk

    def sleep(self, wake: Callable[[], object]) -> bool:
        return self._feed.sleep(wake)

    def close(self) -> None:
        self._feed.close()


def _with_token_check(endpoint: Endpoint, tokens: Callable[[], tuple[bytes, ...]]) -> Endpoint:
    """Returns a copy of an endpoint whose streamed responses end when the request's token is removed.

    `tokens` returns the currently valid bearer tokens.
    """

    def answer(request: Request) -> Response:
        try:
            return endpoint.answer(request)
        except StreamResponse as stream:
            stream.wrap_feed(lambda feed: _TokenCheckedFeed(feed, request.head, tokens))
            raise

    return endpoint._replace(answer=answer)


def _with_cors(endpoint: Endpoint, origin: str) -> Endpoint:
    """Returns a copy of an endpoint whose responses have the CORS headers that let pages of `origin` read them."""
    cors: Headers = (("Access-Control-Allow-Origin", origin), ("Vary", "Origin"))

    def add_to(response: Response) -> Response:
        names = ", ".join(name for name, _ in response.headers)
        exposed: Headers = (("Access-Control-Expose-Headers", names),) if names else ()
        return response._replace(headers=(*response.headers, *exposed, *cors))

    return endpoint.map_responses(add_to)
