"""The warning that values which can't be evicted fill a node's store, for the log, the doctor and the status page."""

from gossip.observability.near_limit import WARN_FROM
from gossip.store.store import Store

_NEARLY_FULL = 0.9
"""Fraction of the store's capacity from which the store is nearly full."""
_SQUEEZING = 0.25
"""Fraction of the store's capacity from which values that can't be evicted squeeze the others out, as in the alert
GossipcarSessionsAtRisk."""


def store_warning(store: Store) -> str:
    """Returns a sentence if values that can't be evicted nearly fill the store, or leave little room for the evictable
    values of a store that is nearly full; otherwise an empty string.

    A full cache is healthy, because LRU eviction frees its space. If keys are named like sessions, another warning
    says when their room runs out.
    """
    used = store.capacity.unevictable_fill()
    has_sessions = store.cache.sparing.fill > 0
    problem = f"values that can't be evicted take {used:.0%} of the map"
    if store.cache_prefixes:
        if used >= WARN_FROM:
            advice = "delete keys, such as cache keys from before you set CACHE_PREFIXES, or raise MAX_STORE_BYTES"
            return f"{problem}, and writes fail at 100%: {advice} on all nodes"
    elif used >= _NEARLY_FULL:
        advice = "list your cache in CACHE_PREFIXES, give Redis keys TTLs, delete keys, or raise MAX_STORE_BYTES"
        return f"{problem}: {advice} on all nodes"
    elif used > _SQUEEZING and store.capacity.fill() > WARN_FROM and store.cache.count and not has_sessions:
        effect = "so sessions and cached values are pushed out when the map is full"
        return f"{problem}, {effect}: see docs/runbook.md#gossipcarsessionsatrisk"
    return ""
