"""The `/usage` endpoint, which reports what fills the map. It names keys, so only the client port has it."""

import itertools
import threading
from typing import Any

from gossip.frontends.http.formats.encoding import json_response, max_json_bytes
from gossip.frontends.http.services import ApiServices
from gossip.keyspace.effect import READ
from gossip.net.http.request import Request
from gossip.net.http.response import Response
from gossip.store.keys.usage import KeyTotals, Usage, measure_usage
from gossip.store.store import Store


class _SharedWalks:
    """Walks a store for one request at a time. The requests that arrive during a walk share the next one.

    So each report is newer than its request, and a request waits for at most two walks, however many there are.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._order = itertools.count()
        """Numbers the arrivals of requests and the starts of walks."""
        self._latest: tuple[int, int, Usage] | None = None
        """The last walk: (number of its start, ID of its store's node, result)."""

    def measure(self, store: Store) -> Usage:
        """Returns the store's usage, from a walk that began after this call."""
        arrival = next(self._order)
        with self._lock:
            if not (self._latest and self._latest[0] > arrival and self._latest[1] == store.node_id):
                self._latest = next(self._order), store.node_id, measure_usage(store)
            return self._latest[2]


_walks = _SharedWalks()


def report_usage(services: ApiServices, request: Request) -> Response:
    """Returns JSON with the map's totals, its largest key prefixes, and the keys with the largest values."""
    services.executor.await_access(READ, is_slow=True)
    total, prefixes, largest, _ = _walks.measure(services.store)
    request.acquire_memory(max_json_bytes(keys=[large.key for large in largest]))
    return json_response(
        {
            **_totals(total),
            "maxValueBytes": services.store.limits.value_bytes,
            "prefixes": [{"prefix": group.prefix.decode(), **_totals(group)} for group in prefixes],
            "largest": [
                {"key": large.key.decode(), "valueBytes": large.value_bytes, "evictable": large.is_evictable}
                for large in largest
            ],
        }
    )


def _totals(group: KeyTotals) -> dict[str, Any]:
    return {
        "keys": group.keys,
        "bytes": group.size,
        "unevictableBytes": group.unevictable_size,
        "keptBytes": group.kept_size,
    }
