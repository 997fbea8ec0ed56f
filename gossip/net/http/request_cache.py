"""The cache of parsed and routed request heads, with which a request for a hot key skips the parser and the router.

- Bounded memory: the cache takes a few MiB, and 20 MiB in the worst case. A full cache is cleared.
- No churn: a head is admitted when it arrives for the second time. Heads that never repeat, for example because of a
  tracing header, therefore do not displace the heads that do.
- Fresh routes: the cache is cleared when the state that routing depends on has changed, such as the valid tokens.
"""

from collections.abc import Callable

from gossip.bounded import BoundedDict
from gossip.metrics import method_label
from gossip.net.http.parser import RequestHead
from gossip.net.http.request import Endpoint

_MAX_CACHED_HEADS = 1024
_MAX_CACHED_HEAD_BYTES = 1024


class RoutedHead:
    """A parsed request head, with the endpoint that answers it."""

    __slots__ = ("body_length", "endpoint", "head", "is_simple", "method_label")

    def __init__(self, head: RequestHead, endpoint: Endpoint) -> None:
        framing = head.framing
        self.head = head
        self.endpoint = endpoint
        self.method_label = method_label(head.method)
        """The request method, as the label that the metrics use."""
        self.body_length = framing.length or 0
        """The request's Content-Length in bytes; 0 if it has none."""
        self.is_simple = (
            head.minor >= 1
            and head.method != "HEAD"
            and framing.keep_alive
            and not (framing.chunked or framing.expects_continue)
            and (self.body_length == 0 or endpoint.limit.is_buffered(self.body_length))
        )
        """Whether the connection's fast path can serve the request: the body is small or absent, the response needs no
        special framing, and the connection stays open."""


class RequestCache(BoundedDict[bytes, RoutedHead]):
    """Maps the raw bytes of a request head to the parsed head and its endpoint."""

    def __init__(self, get_version: Callable[[], object] = lambda: None) -> None:
        """`get_version` returns the state that routing depends on besides the request head, such as the valid
        tokens."""
        super().__init__(_MAX_CACHED_HEADS)
        self._get_version = get_version
        self._seen_hashes: set[int] = set()
        """The hashes of recent request heads that missed the cache, to recognize a head that repeats."""
        self.version: object = None
        """The routing state, such as the valid tokens, for which the cached endpoints are valid."""

    def refresh(self) -> None:
        """Clears the cache if the state that routing depends on has changed. Only the event loop calls this method."""
        version = self._get_version()
        if version != self.version:
            # The routing state is updated before the cache is cleared, so that a concurrent `add` does not cache an
            # endpoint that was routed with the old state.
            self.version = version
            self.clear()

    def record_miss(self, raw: bytes) -> bool:
        """Notes that a request head was not in the cache. Returns whether the same head has missed recently before."""
        head_hash = hash(raw)
        if head_hash in self._seen_hashes:
            return True
        if len(self._seen_hashes) >= _MAX_CACHED_HEADS:
            self._seen_hashes.clear()
        self._seen_hashes.add(head_hash)
        return False

    def add(self, raw: bytes, routed: RoutedHead, version: object) -> None:
        """Caches a parsed request head under its bytes, `raw`, unless it is too long or its endpoint is outdated.

        `version` is the routing state (`self.version`), such as the valid tokens, from before the head was routed.
        """
        if len(raw) <= _MAX_CACHED_HEAD_BYTES:
            self[raw] = routed
            if version is not self.version:
                self.pop(raw, None)
