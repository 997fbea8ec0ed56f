"""Tombstone GC: which tombstones a node keeps, and for how long.

A tombstone keeps older values of its key from returning. Two nodes that keep different tombstones are not in sync, and
send them to each other in every gossip round. So all nodes drop the same tombstones.

Invariants:

- No longer needed: a tombstone is dropped once all older values of its key have expired (see `gossip.store.entry`). So
  a key that had only short-lived values leaves nothing.
- Lifetime: any other tombstone is dropped after `TOMBSTONE_TTL`.
- Quota: if tombstones exceed their quota, those older than five minutes are dropped early, oldest first. Nodes
  exchange the time up to which they have dropped them, the GC watermark, and all adopt the highest.
- Legacy peers: nodes of release 0.2.0 drop tombstones only after their lifetime. After a partition, such a node would
  bring back keys whose tombstones the others have dropped early. So for one lifetime after contact with such a node, no
  node drops tombstones early, unless they take half of the store.
- Shedding: tombstones never displace values. If the store can't hold both, it *sheds* tombstones of any age: first the
  oldest *leftovers* of expired and evicted keys, then the oldest deletes. Each of these two pools has a reserve that is
  never shed, so expiring keys can't displace the latest deletes.
- Replicated shedding: each pool has a watermark up to which it is shed. That watermark replicates as an entry, and not
  as the GC watermark, for two reasons: releases up to 0.5.0 accept no GC watermark later than five minutes before the
  present, and nodes use it to decide whether they were out of sync for so long that they missed deletes. The GC
  watermark follows five minutes later, and those releases then drop the same tombstones.
- Shed tombstones still delete: a shed tombstone that a peer sends is merged, so it deletes an older value, and is then
  dropped again. But a shed tombstone doesn't delete increments that a node made on the key after it had shed that
  tombstone (see `gossip.store.restart_guard`).

`gossip.sync.staleness` detects a node that has missed a delete whose tombstone the others have dropped.
"""

from collections.abc import Collection

from gossip.clock import MICROS
from gossip.store.entry import (
    INTERNAL,
    NEVER,
    Entry,
    absent_since,
    encode_attributes,
    entry_size,
    eviction_tombstone,
    expiry_of,
    flags_of,
    last_expiry,
    needed_until,
)
from gossip.store.table import StoreLimits
from gossip.store.time_index import ExpiryQueue

TOMBSTONE_QUOTA = 16
"""Tombstones may use 1/16 of the store's byte and entry limits before any are dropped ahead of `TOMBSTONE_TTL`. Even a
full store keeps that much of the tombstones of deleted keys, as opposed to expired and evicted keys."""

LEFTOVER_QUOTA = 32
"""A full store keeps the tombstones of expired and evicted keys while they use at most 1/32 of its limits."""

LEGACY_FACTOR = 8
"""Factor by which the space for tombstones grows, from 1/16 to half of the store, after contact with a node of release
0.2.0. After a partition, such a node would bring back deleted keys whose tombstones were dropped early."""

WATERMARK_MICROS = 330 * MICROS
"""A full store drops tombstones early up to some time, its watermark. It replicates that time in a special tombstone,
whose expiry is the watermark plus this many microseconds. That is 30 s more than the five minutes after which regular
tombstone GC may drop the same tombstones. This is part of the protocol: peers subtract it to get the watermark."""


class Pool:
    """One kind of tombstones, either deletes or leftovers of expiry and eviction.

    A full store drops them early, the oldest first.
    """

    def __init__(self, watermark_key: bytes, limits: StoreLimits, quota: int) -> None:
        self.watermark_key = watermark_key
        """The internal key of the entry that replicates `watermark`: the time up to which this pool's tombstones are
        dropped before the end of their lifetime, to make room in a full store."""
        self.watermark = 0
        """This pool's tombstones are dropped, to make room in a full store, if their key was deleted or expired at or
        before this time. It is in microseconds since the Unix epoch."""
        self.count = 0
        self.size = 0
        """Bytes of the keys and attributes of one group of tombstones: of deletes, or of expired and evicted keys."""
        self.by_age = ExpiryQueue()
        """The keys of one group of tombstones (of deletes, or of expired and evicted keys), ordered by the time of the
        delete or expiry."""
        self._reserved_count, self._reserved_size = limits.entries // quota, limits.store_bytes // quota

    def exceeds_reserve(self, shed_count: int = 0, shed_size: int = 0) -> bool:
        """Returns whether this group of tombstones (of deletes, or of expired and evicted keys) exceeds the number or
        bytes that even a full store keeps.

        `shed_count` tombstones of `shed_size` bytes in total are taken as dropped already.
        """
        return self.count - shed_count > self._reserved_count or self.size - shed_size > self._reserved_size

    @property
    def has_shed(self) -> bool:
        """Whether tombstones that a full store has marked to be dropped early may still be stored. Needs no lock."""
        return self.by_age.has_until(self.watermark)


def encode_watermark(time: int) -> bytes:
    """Returns attributes that tell peers to drop tombstones up to `time` before the end of their lifetime.

    `time`, in microseconds since the Unix epoch, is encoded as an expiry. The attributes go into an entry without a
    value under `Pool.watermark_key`, which replicates like any other entry.
    """
    return encode_attributes(time + WATERMARK_MICROS)


def _is_delete(key: bytes, tombstone: Entry) -> bool:
    """Returns whether a tombstone stems from a delete, and not from expiry, eviction or an internal key.

    An expired value that is not a cache entry also counts as a delete if it had replaced a value without a TTL.
    """
    if key[0] == INTERNAL:
        return False
    has_expired = expiry_of(tombstone.attributes) > 0
    if flags_of(tombstone.attributes) is None:
        return not has_expired or last_expiry(tombstone) == NEVER
    return not has_expired and eviction_tombstone(tombstone) is None


class Tombstones:
    """Tracks a store's tombstones, and decides which of them tombstone GC drops. The store's lock guards it."""

    def __init__(self, limits: StoreLimits) -> None:
        self.lifetime = limits.tombstone_micros
        """Microseconds for which a tombstone is kept, unless tombstones take more than their share of the store."""
        self.min_lifetime = min(limits.min_tombstone_micros, self.lifetime)
        """Microseconds for which a tombstone is kept even if tombstones take more than their share of the store, unless
        a full store needs the memory for values."""
        self._max_count, self._max_size = limits.entries // TOMBSTONE_QUOTA, limits.store_bytes // TOMBSTONE_QUOTA
        self.count = 0
        self.size = 0
        """Bytes of the keys and attributes of all tombstones."""
        self.gc_watermark = 0
        """Tombstones up to this time were dropped for their age. It is a whole second, in microseconds since the Unix
        epoch."""
        self.seeded_keys: Collection[bytes] = ()
        """The keys that each node starts with an initial value for. Their tombstones are kept forever, or a starting
        node would restore that value."""
        self.legacy_until = 0
        """Wall-clock time, in microseconds since the Unix epoch, until which tombstones are kept for their full
        lifetime if space allows. A partitioned node of release 0.2.0 would otherwise bring deleted keys back when it
        reconnects."""
        self.leftovers = Pool(b"\0-leftovers", limits, LEFTOVER_QUOTA)
        """The group of tombstones that no client's delete made: those left by expiry and eviction, and those of keys
        hidden from clients, such as the keys of each node's increments of a counter."""
        self.deletes = Pool(b"\0-deletes", limits, TOMBSTONE_QUOTA)
        self.pools = self.leftovers, self.deletes
        """The tombstones of expired and evicted keys, then those of deletes: a full store drops them in this order."""
        self._by_watermark_key = {pool.watermark_key: pool for pool in self.pools}
        self._by_need = ExpiryQueue()
        """The keys of tombstones whose earlier values all had a TTL, ordered by when the last of these values would
        have expired. After that, no peer can bring one back, so the tombstone can be dropped."""

    def on_change(self, key: bytes, old: Entry | None, new: Entry | None) -> None:
        """Updates the totals and indexes of tombstones after a key's tombstone was stored, replaced or removed."""
        if old and old.value is None:
            self._discard(key, old)
        if new and new.value is None:
            self._add(key, new)

    def _add(self, key: bytes, tombstone: Entry) -> None:
        pool = self._count(key, tombstone, 1)
        pool.by_age.add(key, absent_since(tombstone))
        self._by_need.add(key, needed_until(tombstone))
        if key in self._by_watermark_key:
            watermark = min(expiry_of(tombstone.attributes) - WATERMARK_MICROS, tombstone.stamp)
            self._by_watermark_key[key].watermark = max(0, watermark)

    def _discard(self, key: bytes, tombstone: Entry) -> None:
        pool = self._count(key, tombstone, -1)
        pool.by_age.discard(key, absent_since(tombstone))
        self._by_need.discard(key, needed_until(tombstone))
        if key in self._by_watermark_key:
            self._by_watermark_key[key].watermark = 0

    def _count(self, key: bytes, tombstone: Entry, change: int) -> Pool:
        """Adds a tombstone to the totals if `change` is 1, or subtracts it if `change` is -1.

        Returns the tombstone's pool: the group of deletes, or of expired and evicted keys.
        """
        pool = self.pool_of(key, tombstone)
        growth = change * entry_size(key, tombstone)
        self.count += change
        self.size += growth
        pool.count += change
        pool.size += growth
        return pool

    def is_collectable(self, tombstone: Entry, now: int) -> bool:
        """Returns whether tombstone GC drops this tombstone at the time `now`, and ignores it if a peer sends it.

        `now` is in microseconds since the Unix epoch.
        """
        if absent_since(tombstone) <= self._collect_until(now):
            return True
        return now >= self.legacy_until and 0 < needed_until(tombstone) <= now

    def is_watermark_key(self, key: bytes) -> bool:
        """Returns whether `key` is an internal key that tells peers up to when tombstones are dropped early."""
        return key in self._by_watermark_key

    def pool_of(self, key: bytes, tombstone: Entry) -> Pool:
        """Returns the pool that a tombstone belongs to: the deletes, or the leftovers of expiry and eviction."""
        return self.deletes if _is_delete(key, tombstone) else self.leftovers

    def is_shed_leftover(self, key: bytes, tombstone: Entry) -> bool:
        """Returns whether the tombstone is from expiry or eviction, and so old that peers may have dropped it.

        Peers drop the oldest such tombstones first when their stores are full.
        """
        return absent_since(tombstone) <= self.leftovers.watermark and not _is_delete(key, tombstone)

    def is_due(self, now: int) -> bool:
        """Returns whether there may be tombstones to drop, for their age or because the store is full. Needs no lock.

        `now` is in microseconds since the Unix epoch.
        """
        oldest = self._collect_until(now)
        for pool in self.pools:
            if pool.by_age.is_due(oldest) or pool.has_shed:
                return True
        return now >= self.legacy_until and self._by_need.is_due(now)

    def take(self, now: int, limit: int) -> list[bytes]:
        """Returns the keys of up to `limit` tombstones that are due for GC. The caller must drop these tombstones.

        `now` is in microseconds since the Unix epoch.
        """
        oldest = self._collect_until(now)
        found = self.leftovers.by_age.take(oldest, limit) or self.deletes.by_age.take(oldest, limit)
        # Record up to when tombstones are gone. A peer that last synced before that time learns from it that it may
        # have missed deletes.
        if found:
            self.gc_watermark = max(self.gc_watermark, (now - self.lifetime) // MICROS * MICROS)
        return found or (self._by_need.take(now, limit) if now >= self.legacy_until else [])

    def advance_gc_watermark(self, now: int) -> bool:
        """Raises the GC watermark, the time up to which tombstones are dropped. Returns whether it rose.

        It rises towards the time up to which a full store has already dropped tombstones to make room. Otherwise, if
        tombstones exceed their share of the store, it rises to the whole second that covers the oldest one. It always
        stays `min_lifetime` behind `now`. `now` is in microseconds since the Unix epoch.
        """
        shed_until = self._clamp(max(pool.watermark for pool in self.pools) + MICROS - 1, now)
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
        """Raises this node's `gc_watermark` and `legacy_until` to a peer's, within limits in case its clock is wrong.

        Tombstones up to `gc_watermark` are dropped. Until `legacy_until`, tombstones are kept for their full lifetime
        if space allows, or a partitioned node of release 0.2.0 would bring deleted keys back. All times are in
        microseconds since the Unix epoch.
        """
        self.legacy_until = max(self.legacy_until, min(legacy_until, now + self.lifetime))
        self.gc_watermark = max(self.gc_watermark, self._clamp(gc_watermark, now))

    def collected_early(self, gc_watermark: int, now: int) -> list[bytes]:
        """Returns the keys of the tombstones that a GC up to the time `gc_watermark` would drop early.

        Early means before the end of their lifetime. Both times are in microseconds since the Unix epoch.
        """
        gc_watermark = self._clamp(gc_watermark, now)
        if gc_watermark <= max(self.gc_watermark, now - self.lifetime):
            # Regular tombstone GC is about to drop all tombstones up to `gc_watermark` anyway.
            return []
        return [key for pool in self.pools for key in pool.by_age.until(gc_watermark, pool.count)]

    def _clamp(self, gc_watermark: int, now: int) -> int:
        """Returns `gc_watermark`, the time up to which tombstones are dropped, but at most `now - min_lifetime`.

        The result is rounded down to a whole second. Times are in microseconds since the Unix epoch.
        """
        return min(gc_watermark, now - self.min_lifetime) // MICROS * MICROS

    def _collect_until(self, now: int) -> int:
        """Returns the timestamp up to which tombstones are dropped for their age at the time `now`.

        Both are in microseconds since the Unix epoch.
        """
        return max(min(self.gc_watermark, now - self.min_lifetime), now - self.lifetime)
