"""The cache of parsed and routed request heads, with which a client's further requests skip the parser and the router.

A client's requests differ mostly in their keys, tracing headers and cache busters. A head without these is its *shape*.

- Routed by shape: a cached result was computed from the shape alone, so it holds for each request with that shape. A
  request that differs in anything else, such as its token or its origin, gets a decision of its own.
- Bounded memory: the cache takes a few MiB, and 40 MiB in the worst case. A full cache is cleared.
- Fresh routes: the cache is cleared when the state that routing depends on has changed, such as the valid tokens.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from gossip.bounded import BoundedDict
from gossip.net.http.parser import RequestHead, parse_head
from gossip.net.http.request import Endpoint, Router
from gossip.net.limits import Limits
from gossip.observability.metrics import method_label

_MAX_CACHED_HEADS = 1024
_MAX_CACHED_HEAD_BYTES = 1024

_START = rb'[A-Z]+ (?=[!"$-~]* )((%b/[!"$->@-~]*)[!"$->@-~]*)\??([!"$-~]*)'
"""Matches a method and a target of printable ASCII without `#`. The groups are the path, the path without its key, and
the query. The lookahead checks the whole target first: a failure within the groups would backtrack in cubic time."""

_blank_tracing = re.compile(
    rb"\r\n(?i:x-(?!ttl|expir)|trace|baggage|b3|sentry-|uber-|request-|newrelic|elastic-)[0-9A-Za-z-]*:[ -~]*"
).subn
"""Replaces each line with a tracing header, or an `X-` header, as proxies add. No endpoint reads these. Headers
such as `X-TTL` stay, because the router warns about them."""
_BLANK_LINE = b"\r\nx-:"
"""The placeholder for such a line, so that the header still counts toward the limit on headers."""
_blank_keys = re.compile(rb"(?<![^&])k=[^&]*").sub


class ShapeRules(NamedTuple):
    """The parts of a request target that a router doesn't depend on, besides the values of `k`."""

    key_prefixes: Iterable[bytes] = ()
    """The beginnings of paths whose rest is a key."""
    blank_ignored: Mapping[bytes, Callable[[bytes], bytes]] = {}
    """By method and path without its key, such as `GET /map`: returns a query without the values that are ignored."""


type RoutedHead = tuple[RequestHead, Endpoint, str]
"""A parsed head, its endpoint, and its method's label in the metrics."""
type _Heads = dict[bytes, RoutedHead]


class RequestCache:
    """Parses and routes request heads. Thread-safe."""

    def __init__(self, route: Router, limits: Limits, get_version: Callable[[], object], shapes: ShapeRules) -> None:
        """`get_version` returns the state that `route` depends on besides the head, such as the valid tokens."""
        self._route = route
        self._limits = limits
        self._get_version = get_version
        self._version: object = None
        prefixes = b"".join(re.escape(prefix) + b"|" for prefix in shapes.key_prefixes)
        self._match_start = re.compile(_START % prefixes).match
        self._blank_ignored = shapes.blank_ignored
        self._clear()

    def _clear(self) -> None:
        # New dicts, so that a thread which is still routing by the former version stores its result in the old ones.
        self._by_shape_and_bytes: tuple[_Heads, _Heads] = BoundedDict(_MAX_CACHED_HEADS), BoundedDict(_MAX_CACHED_HEADS)
        self.get = self._by_shape_and_bytes[1].get
        """Returns the result of `find` if a recent request had the very same head, as for a hot key; otherwise None."""

    def find(self, raw: bytes) -> RoutedHead:
        """Returns a request's parsed head, and where it leads. Raises HttpError if the head is invalid."""
        start = self._match_start(raw)
        if start is None or (end := start.end()) > self._limits.target_bytes:
            return self._parse_and_route(raw)
        by_shape, by_bytes = self._by_shape_and_bytes
        path, query = start.group(1, 3)
        rest, tracing_headers = _blank_tracing(_BLANK_LINE, raw[end:])
        method_and_path, query_shape = raw[: start.end(2)], _blank_keys(b"k=", query)
        shape = b"%b?%b%b" % (method_and_path, query_shape, rest)
        found = by_shape.get(shape)
        if found is None and (blank_ignored := self._blank_ignored.get(method_and_path)):
            # Few requests have a cache buster, so the others are not searched for one.
            shape = b"%b?%b%b" % (method_and_path, blank_ignored(query_shape), rest)
            found = by_shape.get(shape)
        if found is None:
            found = self._parse_and_route(shape)
            if len(shape) <= _MAX_CACHED_HEAD_BYTES:
                by_shape[shape] = found
        (method, _, _, minor, headers, framing), endpoint, label = found
        found = RequestHead(method, path, query, minor, headers, framing), endpoint, label
        if not tracing_headers and len(raw) <= _MAX_CACHED_HEAD_BYTES:
            by_bytes[raw] = found
        return found

    def refresh(self) -> None:
        """Clears the cache if the state that routing depends on has changed. Only one thread calls this method."""
        version = self._get_version()
        if version != self._version:
            self._version = version
            self._clear()

    def _parse_and_route(self, raw: bytes) -> RoutedHead:
        head = parse_head(raw, self._limits)
        return head, self._route(head), method_label(head.method)
