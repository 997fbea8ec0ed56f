"""Access control of the client port. It looks at request headers only, before anything else happens.

A web page that someone visits on this machine can send requests here. With a host name of its own that resolves to this
machine (DNS rebinding) it could read the responses as well. But no browser lets a page choose the headers Host and
Origin.

Rule 1: Host must be a name that is served here, or an IP address. No name server is needed for those, so none can lie.
Rule 2: Writes by pages of other web origins are refused, unless that origin is allowed. So are reads that the browser
        would run or show. Other reads are answered, because the browser keeps the response from the page.
Rule 3: Where tokens are configured, each request needs one of them. A stream ends when its token is removed.
Rule 4: The server caches the endpoint for a request head, so a cached request is not checked again. Therefore the
        result depends on nothing but the head and `AccessControl.version`.
"""

import hmac
import logging
import re
from collections.abc import Callable, Collection
from functools import lru_cache

from gossip.address import is_ip
from gossip.api.routes import failing_endpoint
from gossip.http.parser import RequestHead
from gossip.http.request import Endpoint, Request, Router
from gossip.http.response import Feed, Headers, Response, StreamResponse

ANY = "*"
"""Allows every Host."""

_CACHED_HOSTS = 64

_PORT = re.compile(r":[0-9]*\Z")
_IPV6 = re.compile(r"\A\[(.*:.*)\]\Z")
_OWN_SITES = (b"same-origin", b"none")
"""Requests by pages of this node, and by no page at all. `same-site` includes pages from other ports."""
_READS = ("GET", "HEAD", "OPTIONS")
_PREFLIGHT = (
    ("Access-Control-Allow-Methods", "GET, HEAD, PUT, POST, DELETE"),
    (
        "Access-Control-Allow-Headers",
        "Accept, Authorization, Content-Type, If-Match, If-Modified-Since, If-None-Match, If-Unmodified-Since, "
        "Last-Event-ID",
    ),
    ("Access-Control-Max-Age", "600"),
)

_ALLOW = Endpoint(lambda _: Response(204, headers=_PREFLIGHT))
"""Tells a browser what pages of an allowed web origin may do (Fetch standard, CORS preflight)."""

_FOREIGN = "the request comes from a web page of another origin; to allow it, add the origin to CLIENT_ORIGINS"
_NO_TOKEN = "this node wants a token: send Authorization: Bearer <token>, with a token from CLIENT_TOKEN_FILE"  # noqa: S105
_CHALLENGE = (("WWW-Authenticate", "Bearer"),)
_REVOKED = b": the token was removed\n\n"
"""A comment in server-sent events. The client connects again, and then gets 401."""

log = logging.getLogger("gossipcar.streams")


class AccessControl:
    """Finds the endpoint for a request that is allowed, and one that returns an error for any other."""

    def __init__(
        self,
        route: Router,
        hosts: Collection[str] = (),
        origins: Collection[str] = (),
        tokens: Callable[[], tuple[bytes, ...]] = tuple,
    ) -> None:
        """`hosts` are the names served besides localhost, in lower case. `tokens` returns the currently valid tokens,
        or none if clients need none."""
        self._route = route
        self._hosts = {"localhost", *hosts}
        self._origins = frozenset(origins)
        self._tokens = tokens
        self._serves_host = lru_cache(maxsize=_CACHED_HOSTS)(self._check_host)
        """`_check_host`, memoized, because parsing an IP address takes as much CPU as a third of a request."""
        served = ", ".join(sorted(self._hosts))
        self._wrong_host = (
            f"this node serves {served} and IP addresses; to use another host name, add it to CLIENT_HOSTS"
        )

    def version(self) -> object:
        """Returns what decisions depend on besides the request head. They have to be repeated when it changes."""
        return self._tokens()

    def __call__(self, head: RequestHead) -> Endpoint:
        origin = head.headers.get(b"origin", b"").decode("latin-1")
        endpoint = self._override(head, origin)
        if endpoint is None:
            endpoint = self._route(head)
            if endpoint.blocks and self._tokens():  # only endpoints that block can stream
                endpoint = _with_token_check(endpoint, self._tokens)
        return _with_cors(endpoint, origin) if origin in self._origins else endpoint

    def _override(self, head: RequestHead, origin: str) -> Endpoint | None:
        """Returns the endpoint for requests that are refused, and for CORS preflight requests. None allows the rest."""
        if not self._serves_host(head.headers.get(b"host")):
            return failing_endpoint(421, self._wrong_host)
        if origin not in self._origins:
            if _is_foreign(head, origin):
                return failing_endpoint(403, _FOREIGN)
        elif head.method == "OPTIONS" and b"access-control-request-method" in head.headers:
            return _ALLOW  # browsers send no token with it
        tokens = self._tokens()
        if not tokens or _has_token(head, tokens):
            return None
        if head.path == b"/" and head.method in _READS:
            return self._route(head)  # the status page contains no data, and asks its reader for a token
        return failing_endpoint(401, _NO_TOKEN, _CHALLENGE)

    def _check_host(self, host: bytes | None) -> bool:
        if host is None or ANY in self._hosts:  # only HTTP/1.0 allows a missing Host, and no browser speaks it
            return True
        name = _PORT.sub("", host.decode("latin-1").lower()).removesuffix(".")
        return name in self._hosts or is_ip(_IPV6.sub(r"\1", name))


def _is_foreign(head: RequestHead, origin: str) -> bool:
    """Returns whether a page of another web origin writes, or would run or show the response as its own content."""
    headers = head.headers
    if head.method not in _READS:
        return bool(origin) and not _is_own(origin.lower(), headers.get(b"host", b"").decode("latin-1").lower())
    return headers.get(b"sec-fetch-mode") == b"no-cors" and headers.get(b"sec-fetch-site", b"none") not in _OWN_SITES


def _is_own(origin: str, host: str) -> bool:
    """Returns whether a web origin is this node. `https` is fine, because a proxy may add TLS and forward Host."""
    scheme, _, authority = origin.partition("://")
    default_port = {"http": ":80", "https": ":443"}.get(scheme)
    return default_port is not None and authority.removesuffix(default_port) == host.removesuffix(default_port) != ""


def _has_token(head: RequestHead, tokens: Collection[bytes]) -> bool:
    scheme, _, given = head.headers.get(b"authorization", b"").partition(b" ")
    # compares all tokens, each in constant time, so that the response time reveals nothing
    matches = [hmac.compare_digest(given.strip(b" "), token) for token in tokens]
    return scheme.lower() == b"bearer" and any(matches)


class _CheckedFeed:
    """A feed that ends as soon as the token of its request is no longer valid."""

    def __init__(self, feed: Feed, head: RequestHead, tokens: Callable[[], tuple[bytes, ...]]) -> None:
        self._feed = feed
        self._head = head
        self._tokens = tokens
        self._checked: tuple[bytes, ...] = ()
        """The tokens at the last check."""
        self.ended = False

    @property
    def deadline(self) -> float:
        return self._feed.deadline

    def next_piece(self, now: float) -> bytes:
        tokens = self._tokens()
        if tokens is not self._checked and not _has_token(self._head, tokens):
            log.warning("watcher or subscriber disconnected, because its token was removed")
            self.ended = True
            return _REVOKED
        self._checked = tokens
        piece = self._feed.next_piece(now)
        self.ended = self._feed.ended
        return piece

    def close(self) -> None:
        self._feed.close()


def _with_token_check(endpoint: Endpoint, tokens: Callable[[], tuple[bytes, ...]]) -> Endpoint:
    """Makes a stream of this endpoint end when its token is removed."""

    def answer(request: Request) -> Response:
        try:
            return endpoint.answer(request)
        except StreamResponse as stream:
            stream.feed = _CheckedFeed(stream.feed, request.head, tokens)
            raise

    return endpoint._replace(answer=answer)


def _with_cors(endpoint: Endpoint, origin: str) -> Endpoint:
    """Adds the headers that let pages of this web origin read the response."""
    cors: Headers = (("Access-Control-Allow-Origin", origin), ("Vary", "Origin"))

    def add_to(response: Response) -> Response:
        names = ", ".join(name for name, _ in response.headers)
        exposed: Headers = (("Access-Control-Expose-Headers", names),) if names else ()
        return response._replace(headers=(*response.headers, *exposed, *cors))

    return endpoint.changed_by(add_to)
