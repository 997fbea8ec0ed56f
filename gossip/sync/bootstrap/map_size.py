"""The size of a peer's map, by which a restrained node decides whether it can hold that map (`restraint.py`).

A node declares the figures in its answer to an ID question. A node of protocol level 1 has them only in its metrics.
"""

import re
from collections.abc import Callable, Mapping
from typing import NamedTuple

from gossip.parsing.address import Address
from gossip.store.store import Store
from gossip.sync.wire.connection import get
from gossip.sync.wire.dialer import Dialer
from gossip.sync.wire.messages import MESSAGE_BUDGET, Level, PeerFault

_STATS = "maxStoreBytes", "unevictableBytes", "unevictableEntries"
"""The names of the fields of a `MapSize` in `Message.stats`."""

_SCRAPE_SECONDS = 2.0
_GAUGE = re.compile(rb"^gossipcar_(\w+) ([0-9]{1,20})$", re.MULTILINE)


class MapSize(NamedTuple):
    """A node's MAX_STORE_BYTES, and the part of its map that no eviction can free."""

    limit_bytes: int
    unevictable_bytes: int
    unevictable_entries: int


def declared_map_size(store: Store) -> dict[str, str]:
    """Returns the statistics in which a node declares its `MapSize`."""
    size = MapSize(store.limits.store_bytes, *store.capacity.unevictable_usage())
    return dict(zip(_STATS, map(str, size), strict=True))


def ask_map_size(
    ask_stats: Callable[[Address], Mapping[str, str] | None],
    scrape: Callable[[Address], MapSize | None],
    peer: Address,
    level: int,
) -> MapSize | None:
    """Returns the `MapSize` of a peer with this protocol level; None on a failure. Blocks."""
    if level < Level.DECLARED:
        return scrape(peer)
    stats = ask_stats(peer) or {}
    try:
        return MapSize._make(int(stats[name]) for name in _STATS)
    except KeyError, ValueError:
        return None


def scrape_map_size(dialer: Dialer, peer: Address) -> MapSize | None:
    """Returns a peer's `MapSize` from its metrics; None on a failure. Blocks."""
    try:
        _, body = get(dialer, peer, "/metrics", _SCRAPE_SECONDS, MESSAGE_BUDGET)
        gauges = {name.decode(): int(value) for name, value in _GAUGE.findall(body)}
        return MapSize(
            gauges["store_limit_bytes"],
            gauges["store_bytes"] - gauges["store_tombstone_bytes"] - gauges["cache_bytes"],
            gauges["store_entries"] - gauges["store_tombstones"] - gauges["cache_entries"],
        )
    except PeerFault, OSError, ValueError, KeyError:
        return None
