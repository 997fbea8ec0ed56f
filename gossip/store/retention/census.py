"""Counts what a full map evicts and refuses, and the cache entries that a node would rather not evict.

A *session* is here a cache entry outside CACHE_PREFIXES whose key is named like one. With that setting, two more kinds
of cache entries count:

- A *tag* is a set or sorted set without a TTL under the prefixes. It must outlast the entries that it lists, although
  their hits never read it. So it counts as just read, while the tags stay within their share of the cache.
- An *unprotected* value is a cache entry with a TTL outside the prefixes, such as a session from before the setting.
  Those that only a memcached client can have written don't count. `gossip.keyspace.protection` deals with the others.
"""

import math

from gossip.clock import MICROS, HybridClock, MonotonicMicros, UnixMicros
from gossip.observability.near_limit import REMEMBER_SECONDS
from gossip.store.entries.entry import INTERNAL, Entry, entry_size
from gossip.store.entries.value_types import MIN_TYPED_BYTES, SET, SORTED_SET
from gossip.store.entries.writers import must_be_from_memcached
from gossip.store.keys.sessions import is_session_key
from gossip.store.retention.capacity import ENTRY_OVERHEAD
from gossip.store.retention.lru_index import LruIndex
from gossip.store.retention.recent_keys import RecentKeys
from gossip.store.retention.unprotected_load import UnprotectedLoad

MAX_TAG_SHARE = 1 / 4
"""The fraction of the cache's memory up to which tags are spared. Applications seldom prune their tags, and some cache
whole sets, so without a bound these would displace all other cache entries."""

EARLY_EVICTION_SECONDS = 2 * 3600
"""An eviction within this time of a value's last use is *early*, as in the alert GossipcarSessionsDropped."""

MAX_LISTED_KEYS = 10_000
"""The most keys of unprotected values that a node remembers."""


class CacheCensus:
    """The counts of one store. Hold the store's lock, except to read a count."""

    def __init__(self, lru: LruIndex, cache_prefixes: tuple[bytes, ...], clock: HybridClock) -> None:
        self._clock = clock
        self._lru = lru
        self._prefixes = cache_prefixes
        self._tag_memory = 0
        self.unseen_prefixes = cache_prefixes
        """The prefixes that no cache entry has had."""
        self.evicted_tags = self.evicted_unprotected = 0
        """Numbers of tags and of unprotected values evicted since the start."""
        self.unprotected_count = 0
        self.unprotected_load = UnprotectedLoad()
        self._unprotected_keys: set[bytes] = set()
        self.evicted, self.refused = RecentKeys(clock.monotonic), RecentKeys(clock.monotonic)
        """The keys that were lately evicted, and those whose writes were refused for lack of room. Need no lock."""
        self.evicted_sessions = 0
        """Number of sessions evicted since the start."""
        self.evicted_session_idle_seconds = math.inf
        """Seconds for which the most recently evicted session had been unused; infinite before the first."""
        self._last_early_eviction: tuple[MonotonicMicros, float] | None = None
        """When a session was last evicted early, and the seconds for which it had been unused."""

    def on_change(
        self, key: bytes, old: Entry | None, new: Entry | None, old_use: UnixMicros, new_use: UnixMicros, _growth: int
    ) -> None:
        """Updates the counts for a key whose entry has changed. Call it after `LruIndex.on_change`."""
        if key.startswith(self._prefixes):
            if key.startswith(self.unseen_prefixes):
                self.unseen_prefixes = tuple(prefix for prefix in self.unseen_prefixes if not key.startswith(prefix))
            # Each fill and each eviction comes here. Comparing lengths first spares strings all further calls.
            if old and len(old.attributes) >= MIN_TYPED_BYTES and old_use and self._is_tag(key, old):
                self._tag_memory -= entry_size(key, old) + ENTRY_OVERHEAD
            if new and len(new.attributes) >= MIN_TYPED_BYTES and new_use and self._is_tag(key, new):
                self._tag_memory += entry_size(key, new) + ENTRY_OVERHEAD
                self._lru.include_in_passes(key, new_use)  # promotes it long before a peer's watermark can pass it
        elif key[0] != INTERNAL:
            is_unprotected = new and new_use and is_protectable(new)
            if new and is_unprotected:
                self.unprotected_count += 1
                self.unprotected_load.add(key, entry_size(key, new))
                if len(self._unprotected_keys) < MAX_LISTED_KEYS:
                    self._unprotected_keys.add(key)
            if old and old_use and is_protectable(old):
                self.unprotected_count -= 1
                self.unprotected_load.remove(key, entry_size(key, old))
                if not is_unprotected:
                    self._unprotected_keys.discard(key)

    def unprotected_keys(self) -> list[bytes] | None:
        """Returns the keys of the unprotected values; None if they were too many to remember."""
        return [*self._unprotected_keys] if len(self._unprotected_keys) == self.unprotected_count else None

    def spares(self, key: bytes, entry: Entry) -> bool:
        """Returns whether a cache entry is a tag that counts as just read."""
        lru = self._lru
        tags_fit = 0 < self._tag_memory <= MAX_TAG_SHARE * (lru.size + ENTRY_OVERHEAD * lru.count)
        return tags_fit and self._is_tag(key, entry)

    def on_eviction(self, key: bytes, entry: Entry, idle_seconds: float) -> None:
        """Counts a cache entry that is about to be evicted."""
        is_cache_key = key.startswith(self._prefixes)
        is_session = not is_cache_key and is_session_key(key)
        self.evicted.add(key, is_exact=is_session)
        if is_cache_key:
            if self._tag_memory and self._is_tag(key, entry):
                self.evicted_tags += 1
            return
        if is_session:
            self.evicted_sessions += 1
            self.evicted_session_idle_seconds = idle_seconds
            if idle_seconds < EARLY_EVICTION_SECONDS:
                self._last_early_eviction = self._clock.monotonic(), idle_seconds
        if self._prefixes and key[0] != INTERNAL and is_protectable(entry):
            self.evicted_unprotected += 1
            self.unprotected_load.keep(key, entry_size(key, entry))

    @property
    def early_eviction_warning(self) -> str:
        """A sentence about the evicted sessions, with its remedy; empty if none was evicted early within an hour."""
        if not self._last_early_eviction:
            return ""
        evicted_at, idle_seconds = self._last_early_eviction
        if (seconds_ago := (self._clock.monotonic() - evicted_at) / MICROS) >= REMEMBER_SECONDS:
            return ""
        sessions = "1 session" if self.evicted_sessions == 1 else f"{self.evicted_sessions:,} sessions"
        return (
            f"the full map has evicted {sessions} since this node started, so users are logged out (one "
            f"{seconds_ago:,.0f} s ago, after only {idle_seconds:,.0f} s without use): raise MAX_STORE_BYTES, or see "
            "docs/use/sessions-and-cache.md"
        )

    @property
    def tag_warning(self) -> str:
        """A sentence about the evicted tags, with its remedy; empty if there were none."""
        if not self.evicted_tags:
            return ""
        return (
            f"sets without a TTL have outgrown {MAX_TAG_SHARE:.0%} of the cache, and this node has evicted "
            f"{self.evicted_tags:,} of them; if they are cache tags, invalidations miss values: empty the cache, and "
            "prune its tags or raise MAX_STORE_BYTES"
        )

    def _is_tag(self, key: bytes, entry: Entry) -> bool:
        return entry.value_type in (SET, SORTED_SET) and not entry.expires_at and key.startswith(self._prefixes)


def is_protectable(cache_entry: Entry) -> bool:
    """Returns whether a cache entry is an unprotected value, given that its key is outside the prefixes."""
    return cache_entry.expires_at > 0 and not must_be_from_memcached(cache_entry)
