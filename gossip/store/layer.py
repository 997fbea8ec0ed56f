"""Assembles the lowest layer: the map of this node alone."""

from collections.abc import Callable, Mapping

from gossip.clock import MICROS
from gossip.config.settings import MIN_ROUNDS_PER_TOMBSTONE, SettingError, Settings
from gossip.context import Context
from gossip.store.entries.entry import Entry
from gossip.store.errors import StoreFull
from gossip.store.maintenance.sweeper import Sweeper
from gossip.store.store import Store
from gossip.store.table import StoreLimits


class StoreLayer:
    """The store, its seeds and its sweeper."""

    def __init__(
        self, context: Context, seeds: Mapping[bytes, tuple[bytes, bytes]], each_second: Callable[[], None]
    ) -> None:
        """`seeds` has the (value, attributes) of SEED_FILE by key. Raises SettingError if they don't fit."""
        settings = context.settings
        self.seeds = to_seeds(seeds, settings)
        """The entries of SEED_FILE at the node's start, by key."""
        prefixes = tuple(prefix.encode() for prefix in settings.cache_prefixes)
        limits, policy = store_limits(settings), settings.eviction_policy
        self.store = Store(context.node_id, context.clock, limits, self.seeds.keys(), policy, prefixes)
        self.sweeper = Sweeper(self.store, each_second, context.now, context.threads)

    def add_missing_seeds(self, except_under: tuple[bytes, ...] = ()) -> None:
        """Adds the seeds whose keys have no entry, so no value changes. Call this once the node has copied the map."""
        wanted = ((key, entry) for key, entry in self.seeds.items() if not key.startswith(except_under))
        self.store.merge([(key, entry) for key, entry in wanted if self.store.get_stored(key) is None])


def to_seeds(items: Mapping[bytes, tuple[bytes, bytes]], settings: Settings) -> dict[bytes, Entry]:
    """Returns the entries for the (value, attributes) of SEED_FILE. Raises SettingError if they don't fit."""
    seeded = Store(0, limits=store_limits(settings))
    try:
        seeded.seed(items)
    except StoreFull:
        raise SettingError(f"SEED_FILE={settings.seed_file} does not fit into MAX_STORE_BYTES") from None
    return dict(seeded.items())


def store_limits(settings: Settings) -> StoreLimits:
    """Returns the limits that the settings put on the store."""
    return StoreLimits(
        store_bytes=settings.max_store_bytes,
        value_bytes=settings.max_value_bytes,
        skew_micros=round(settings.max_clock_skew * MICROS),
        tombstone_micros=round(settings.tombstone_ttl * MICROS),
        min_tombstone_micros=round(max(300.0, MIN_ROUNDS_PER_TOMBSTONE * settings.gossip_interval) * MICROS),
    )
