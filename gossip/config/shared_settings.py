"""The settings that must be the same on all nodes. The doctor compares them; `docs/reference/settings.md` lists them.

Invariant: nodes send these values to their peers, so none may be a secret.
"""

import re
from collections.abc import Mapping

from gossip.config.settings import Settings
from gossip.parsing.units import format_size

_ONE_WINNER = "the guarantees of the weaker setting apply to all pods, so a lock may have two winners"

SHARED_SETTINGS = {
    "CLUSTER_NAME": "the nodes have separate maps",
    "MAX_STORE_BYTES": "the node with the lower limit evicts values in all pods, or lacks some",
    "EVICTION_POLICY": "allkeys-lru applies to all pods, so keys without a TTL may be evicted",
    "CACHE_PREFIXES": "a value is evictable or not, depending on the pod that wrote it last",
    "TOMBSTONE_TTL": "the nodes may never get in sync",
    "ATOMIC_COUNTERS": "two increments may return the same number",
    "REDIS_WAIT": _ONE_WINNER,
    "MEMCACHED_WAIT": _ONE_WINNER,
}
"""For each setting, what happens if two nodes differ in it."""


def shared_values(settings: Settings) -> dict[str, str]:
    """Returns a node's values of the shared settings, by name. 0.16 writes equal values with the same texts.

    It leaves out the wait setting of a closed port, and CLUSTER_NAME, which each message between nodes has anyway.
    It also leaves out an empty CACHE_PREFIXES.
    """
    given = {name: value for values in settings.by_source().values() for name, value in values.items()}
    closed = {f"{protocol}_WAIT" for protocol in ("REDIS", "MEMCACHED") if f"{protocol}_PORT" not in settings.ports}
    names = [name for name in SHARED_SETTINGS if name not in {"CLUSTER_NAME", *closed} and given[name] != ""]
    return {name: _format(name, given[name]) for name in names}


def shared_values_in(stats: Mapping[str, str]) -> dict[str, str]:
    """Returns the values in a node's statistic `sharedSettings`, by setting."""
    return dict(re.findall(r"(\w+):([^,]+)", stats.get("sharedSettings", "")))


def _format(name: str, value: object) -> str:
    if name == "CACHE_PREFIXES":
        return str(value).replace(",", " ")  # in `/stats`, commas separate the settings
    if name.endswith("_BYTES") and isinstance(value, int):
        return format_size(value)
    if isinstance(value, str) and value.isdecimal():
        return str(int(value))
    return f"{value:.15g}" if isinstance(value, float) else str(value)
