"""Assembles the lowest layer: the map of this node alone."""

from collections.abc import Callable

from gossip.clock import MICROS
from gossip.config.settings import MIN_ROUNDS_PER_TOMBSTONE, Settings
from gossip.context import Context
from gossip.store.maintenance.sweeper import Sweeper
from gossip.store.store import Store
from gossip.store.table import StoreLimits


class StoreLayer:
    """The store and its sweeper."""

    def __init__(self, context: Context, each_second: Callable[[], None]) -> None:
        """The sweeper's thread calls `each_second`, once it has started."""
        settings = context.settings
        prefixes = tuple(prefix.encode() for prefix in settings.cache_prefixes)
        limits, policy = store_limits(settings), settings.eviction_policy
        self.store = Store(context.node_id, context.clock, limits, eviction_policy=policy, cache_prefixes=prefixes)
        self.sweeper = Sweeper(self.store, each_second, context.now, context.threads)


def store_limits(settings: Settings) -> StoreLimits:
    """Returns the limits that the settings put on the store."""
    return StoreLimits(
        store_bytes=settings.max_store_bytes,
        value_bytes=settings.max_value_bytes,
        skew_micros=round(settings.max_clock_skew * MICROS),
        tombstone_micros=round(settings.tombstone_ttl * MICROS),
        min_tombstone_micros=round(max(300.0, MIN_ROUNDS_PER_TOMBSTONE * settings.gossip_interval) * MICROS),
    )
