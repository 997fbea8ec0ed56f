"""Names keys and their writers, for the reports on a seed file.

Invariant: a text names keys, but never their values, which may be secrets.
"""

import heapq
from collections.abc import Callable, Collection

from gossip.clock import format_time
from gossip.store.entries.attributes import has_revision
from gossip.store.entries.revisions import is_seed
from gossip.store.store import Store

_NAMED, _KEY_CHARACTERS = 20, 100
"""The most keys that a text names, and the most characters of each."""


class KeyNames:
    """Describes keys of one store."""

    def __init__(self, store: Store, pod_of: Callable[[int], str]) -> None:
        """`pod_of` returns a node ID's pod; empty if unknown."""
        self._store = store
        self._pod_of = pod_of

    def with_writers(self, keys: Collection[bytes]) -> str:
        """Returns the first keys, each with who has written its value and when, and the number of the others."""
        return _join(keys, lambda key: f"{_quote(key)} ({self._origin_of(key)})")

    def _origin_of(self, key: bytes) -> str:
        entry = self._store.get(key)
        if entry is None:
            return "no value"
        renewal = ", renewed since" if has_revision(entry.attributes) else ""
        if is_seed(entry):
            return f"from the file{renewal}" if renewal else "from another version of the file"
        pod = self._pod_of(entry.origin)
        writer = ascii(pod) if pod else f"the node {entry.origin:016x}"
        return f"written by {writer} at {format_time(entry.stamp)}{renewal}"


def name_keys(keys: Collection[bytes]) -> str:
    """Returns the first keys, and the number of the others."""
    return _join(keys, _quote)


def _join(keys: Collection[bytes], describe: Callable[[bytes], str]) -> str:
    more = f" and {len(keys) - _NAMED} more" if len(keys) > _NAMED else ""
    return ", ".join(map(describe, heapq.nsmallest(_NAMED, keys))) + more


def _quote(key: bytes) -> str:
    return repr(key.decode(errors="replace")[:_KEY_CHARACTERS])
