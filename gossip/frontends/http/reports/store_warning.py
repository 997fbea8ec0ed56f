"""The warning that fixed values (`gossip.store.retention.kinds`) nearly fill their room in a node's store.

The log, the doctor and the status page show it, and the alert GossipcarStoreNearlyFull has the same condition. A full
cache is healthy, because LRU eviction frees its space, and so are kept values, because their pool is bounded.
"""

import math
import threading
from collections.abc import Callable, Iterator

from gossip.clock import MonotonicSeconds
from gossip.observability.near_limit import WARN_FROM
from gossip.parsing.prefix_names import describe_prefixes
from gossip.store.keys.usage import Usage, walk_usage
from gossip.store.retention.fixed_room import fixed_room_fill
from gossip.store.store import Store

_STEP_KEYS, _STEP_SECONDS = 2_000, 1.0
"""While the warning lasts, a walk measures this many keys at this interval, which takes 1 % of a core."""
_WALK_PAUSE_SECONDS = 300.0
_NAMED_SHARE = 1 / 10
"""The fraction of the map from which a prefix's fixed values are named."""


def fixed_room_fill_of(store: Store) -> float:
    """Returns the fraction of their room that a store's fixed values take."""
    fixed, small_kinds = store.capacity.fixed_fill(), store.small_kinds
    return fixed_room_fill(fixed, small_kinds.unclaimed, small_kinds.reserve) if small_kinds.is_enabled else fixed


def fixed_values_remedy(store: Store, values: str) -> str:
    """Returns what to do if fixed values fill their room. `values` is the sentence's word for them."""
    if store.cache_prefixes:
        remedy = "delete keys, such as cache keys from before you set CACHE_PREFIXES"
    else:
        remedy = f"if {values} are a cache, write them with TTLs through the Redis port, or list them in CACHE_PREFIXES"
        remedy += "; otherwise delete keys"
    return f"{remedy}, or raise MAX_STORE_BYTES on all nodes"


class StoreWarning:
    """Words the warning, and finds the prefixes that it names. Thread-safe."""

    def __init__(self, store: Store, now: Callable[[], MonotonicSeconds]) -> None:
        self._store = store
        self._now = now
        self._lock = threading.Lock()
        self._walk: Iterator[Usage] | None = None
        self._next_step: MonotonicSeconds = -math.inf
        self._prefixes: list[str] = []

    def check(self) -> str:
        """Returns a sentence with its remedy, or an empty string if all is well. Takes up to some milliseconds."""
        store, fill = self._store, fixed_room_fill_of(self._store)
        with self._lock:
            if fill <= WARN_FROM:
                self._walk, self._next_step, self._prefixes = None, -math.inf, []
                return ""
            if self._now() >= self._next_step:
                self._continue_walk()
            culprits = f", mainly {describe_prefixes(self._prefixes)}" if self._prefixes else ""
        return (
            f"values that can't be evicted take {store.capacity.fixed_fill():.0%} of the map{culprits}; that is "
            f"{min(fill, 1):.0%} of their room, and their writes fail at 100%: {fixed_values_remedy(store, 'they')}"
        )

    def _continue_walk(self) -> None:
        """Measures some more keys. They come in the order of their hashes, so the first step is a fair sample."""
        self._walk = self._walk or walk_usage(self._store, _STEP_KEYS)
        usage = next(self._walk)
        if usage.is_complete:
            self._walk = None
        self._next_step = self._now() + (_WALK_PAUSE_SECONDS if usage.is_complete else _STEP_SECONDS)
        least = _NAMED_SHARE * usage.total.size / self._store.capacity.fill() if usage.total.size else 0
        self._prefixes = [group.prefix.decode() for group in usage.prefixes if group.fixed_size > least]
