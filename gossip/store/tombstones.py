"""Tombstone GC: which tombstones a node remembers, and for how long.

A tombstone keeps older values of its key from returning. Two nodes that remember different tombstones are not in sync,
and send them to each other in each round. So all nodes drop the same ones:

Rule 1: a tombstone is dropped once all older values of its key have expired (see `gossip.store.entry`). So a key that
        had only short-lived values leaves nothing.
Rule 2: any other tombstone is dropped after its lifetime, `TOMBSTONE_TTL`.
Rule 3: if tombstones exceed their quota, those older than five minutes are dropped early, second by second. Nodes tell
        each other this watermark, `gc_watermark`, and all adopt the latest one.
Rule 4: nodes of release 0.2.0 know only Rule 2. One that was disconnected would bring keys back whose tombstones the
        others have dropped early. So for a lifetime after contact with such a node, all nodes follow only Rule 2. They
        follow Rule 3 as well if tombstones take half of the store.
Rule 5: tombstones never displace values. If the store has no room for both, it *sheds* tombstones at any age: first the
        oldest leftovers of expired and evicted keys, then the oldest deletes. Each of these two pools has a reserve
        that is never shed, so no number of expiring keys displaces the latest deletes.
Rule 6: each pool has a watermark up to which it is shed. The watermark replicates as an entry, and not as
        `gc_watermark`: releases up to 0.5.0 limit that time to five minutes ago, and staleness is judged by it.
        `gc_watermark` follows five minutes later. Then those releases drop the same tombstones.
Rule 7: a shed tombstone is still merged if a peer sends it, so it deletes an older value. Then it is dropped again.
        A shed leftover doesn't delete a counter that has started since, although the counter's stamp is older.

`gossip.sync.staleness` recognizes nodes that missed a delete which the others have forgotten.
"""

from collections.abc import Collection

from gossip.clock import MICROS
from gossip.store.entry import (
    NEVER,
    Entry,
    absent_since,
    encode_attributes,
    entry_size,
    expiry_of,
    flags_of,
    last_expiry,
    needed_until,
    remains_of,
)
from gossip.store.pn_counter import INTERNAL
from gossip.store.table import StoreLimits
from gossip.store.time_index import ExpiryQueue

TOMBSTONE_QUOTA = 16
"""Tombstones may use 1/16 of the store's limits for their whole lifetime. That is also the reserve for deletes."""

LEFTOVER_QUOTA = 32
"""The reserve for leftovers is 1/32 of the store's limits."""

LEGACY_FACTOR = 8
"""Under Rule 4, the quota is this many times as large: half of the store."""

WATERMARK_MICROS = 330 * MICROS
"""The entry of a watermark is a tombstone that expires this long after the watermark, when `gc_watermark` has caught
up. Part of the protocol: peers compute the watermark from the expiry."""


class Pool:
    """The tombstones of one kind, which are shed in the order of their age."""

    def __init__(self, watermark_key: bytes, limits: StoreLimits, quota: int) -> None:
        self.watermark_key = watermark_key
        """The internal key under which the watermark replicates."""
        self.watermark = 0
        """Tombstones up to this time are shed."""
        self.count = 0
        self.size = 0
        """Bytes of keys and attributes."""
        self.by_age = ExpiryQueue()
        """The keys by the time of the delete or expiry."""
        self._reserved_count, self._reserved_size = limits.entries // quota, limits.store_bytes // quota

    def exceeds_reserve(self, shed_count: int = 0, shed_size: int = 0) -> bool:
        """Whether the pool is larger than its reserve, after shedding this many tombstones and bytes."""
        return self.count - shed_count > self._reserved_count or self.size - shed_size > self._reserved_size

    @property
    def has_shed(self) -> bool:
        """Whether tombstones up to the watermark may still be stored. Needs no lock."""
        return self.by_age.has_until(self.watermark)


def encode_watermark(time: int) -> bytes:
    """The attributes of the tombstone that replicates a pool's watermark."""
    return encode_attributes(time + WATERMARK_MICROS)


def _is_delete(key: bytes, tombstone: Entry) -> bool:
    """Whether a tombstone comes from a delete, or hides a value without a TTL and is no leftover of a cache entry."""
    if key[0] == INTERNAL:
        return False
    has_expired = expiry_of(tombstone.attributes) > 0
    if flags_of(tombstone.attributes) is None:
        return not has_expired or last_expiry(tombstone) == NEVER
    return not has_expired and remains_of(tombstone) is None


class Tombstones:
    """The tombstones of a store. The store's lock guards it."""

    def __init__(self, limits: StoreLimits) -> None:
        self.lifetime = limits.tombstone_micros
        """How long tombstones are kept, unless there are too many."""
        self.min_lifetime = min(limits.min_tombstone_micros, self.lifetime)
        """How long each tombstone is kept, unless it is shed."""
        self._max_count, self._max_size = limits.entries // TOMBSTONE_QUOTA, limits.store_bytes // TOMBSTONE_QUOTA
        self.count = 0
        self.size = 0
        """Bytes of keys and attributes."""
        self.gc_watermark = 0
        """Tombstones up to this whole second were dropped because of their age (Rules 2 and 3)."""
        self.kept: Collection[bytes] = ()
        """Keys that have a value to start with. Their tombstones are kept for good."""
        self.legacy_until = 0
        """Until this time, nodes of release 0.2.0 may be there or return (Rule 4)."""
        self.leftovers = Pool(b"\0-leftovers", limits, LEFTOVER_QUOTA)
        """Tombstones of expired and evicted values, and of internal keys."""
        self.deletes = Pool(b"\0-deletes", limits, TOMBSTONE_QUOTA)
        self.pools = self.leftovers, self.deletes
        """In the order in which they are shed."""
        self._by_watermark_key = {pool.watermark_key: pool for pool in self.pools}
        self._by_need = ExpiryQueue()
        """The tombstones that Rule 1 drops, by the time at which it does."""

    def add(self, key: bytes, tombstone: Entry) -> None:
        pool = self._count(key, tombstone, 1)
        pool.by_age.add(key, absent_since(tombstone))
        self._by_need.add(key, needed_until(tombstone))
        if key in self._by_watermark_key:
            watermark = min(expiry_of(tombstone.attributes) - WATERMARK_MICROS, tombstone.stamp)
            self._by_watermark_key[key].watermark = max(0, watermark)

    def discard(self, key: bytes, tombstone: Entry) -> None:
        """Removes what was added with the same key and tombstone."""
        pool = self._count(key, tombstone, -1)
        pool.by_age.discard(key, absent_since(tombstone))
        self._by_need.discard(key, needed_until(tombstone))
        if key in self._by_watermark_key:
            self._by_watermark_key[key].watermark = 0

    def _count(self, key: bytes, tombstone: Entry, change: int) -> Pool:
        """Counts a tombstone in (1) or out (-1). Returns its pool."""
        pool = self.deletes if _is_delete(key, tombstone) else self.leftovers
        growth = change * entry_size(key, tombstone)
        self.count += change
        self.size += growth
        pool.count += change
        pool.size += growth
        return pool

    def is_forgotten(self, tombstone: Entry, now: int) -> bool:
        """Whether this tombstone is to be dropped, or to be ignored if a peer sends it."""
        if absent_since(tombstone) <= self._oldest(now):
            return True
        return now >= self.legacy_until and 0 < needed_until(tombstone) <= now

    def is_shed_leftover(self, key: bytes, tombstone: Entry) -> bool:
        """Whether this tombstone is a leftover up to that pool's watermark, so that peers may have dropped it."""
        return absent_since(tombstone) <= self.leftovers.watermark and not _is_delete(key, tombstone)

    def is_due(self, now: int) -> bool:
        """Whether `take` may find something, or a pool has shed tombstones. Needs no lock."""
        oldest = self._oldest(now)
        for pool in self.pools:
            if pool.by_age.is_due(oldest) or pool.has_shed:
                return True
        return now >= self.legacy_until and self._by_need.is_due(now)

    def take(self, now: int, limit: int) -> list[bytes]:
        """Returns the keys of up to `limit` forgotten tombstones. The caller must drop them."""
        oldest = self._oldest(now)
        found = self.leftovers.by_age.take(oldest, limit) or self.deletes.by_age.take(oldest, limit)
        if found:  # peers that were disconnected must know
            self.gc_watermark = max(self.gc_watermark, (now - self.lifetime) // MICROS * MICROS)
        return found or (self._by_need.take(now, limit) if now >= self.legacy_until else [])

    def forget_early(self, now: int) -> bool:
        """Advances `gc_watermark` by Rule 6, or by one second of tombstones by Rule 3. Returns whether it did."""
        shed_until = self._limited(max(pool.watermark for pool in self.pools) + MICROS - 1, now)
        if shed_until > self.gc_watermark:
            self.gc_watermark = shed_until
            return True
        factor = LEGACY_FACTOR if now < self.legacy_until else 1
        if self.count <= self._max_count * factor and self.size <= self._max_size * factor:
            return False
        first = min(pool.by_age.first_due or NEVER for pool in self.pools)
        if not self.gc_watermark < first <= now - self.min_lifetime:
            return False
        self.gc_watermark = first
        return True

    def adopt(self, gc_watermark: int, legacy_until: int, now: int) -> None:
        """Adopts a peer's times if they are later. Those too far in the future are limited, as they are wrong."""
        self.legacy_until = max(self.legacy_until, min(legacy_until, now + self.lifetime))
        self.gc_watermark = max(self.gc_watermark, self._limited(gc_watermark, now))

    def forgotten_early(self, gc_watermark: int, now: int) -> list[bytes]:
        """Returns the keys of tombstones that are forgotten early if `adopt` is called with this time."""
        gc_watermark = self._limited(gc_watermark, now)
        if gc_watermark <= max(self.gc_watermark, now - self.lifetime):
            return []  # the next sweep drops them anyway
        return [key for pool in self.pools for key in pool.by_age.until(gc_watermark, pool.count)]

    def _limited(self, gc_watermark: int, now: int) -> int:
        return min(gc_watermark, now - self.min_lifetime) // MICROS * MICROS

    def _oldest(self, now: int) -> int:
        """Tombstones up to this time are forgotten."""
        return max(min(self.gc_watermark, now - self.min_lifetime), now - self.lifetime)
