"""Expires values, and drops tombstones. `gossip.store.tombstones` has the rules for which tombstones are dropped."""

import itertools
import math
import secrets
import time

from gossip.store.entry import (
    EXPIRY_BYTES,
    NEVER,
    Entry,
    absent_since,
    add_older_expiry,
    add_past,
    apply_expiry,
    effective_expiry,
    encode_attributes,
    entry_size,
    expiry_of,
    keeps_past,
    last_expiry,
    write_of,
)
from gossip.store.pn_counter import is_orphan
from gossip.store.table import SLICE, Table
from gossip.store.time_index import ExpiryQueue
from gossip.store.tombstones import Pool, Tombstones, encode_watermark


class Expiry:
    """What a store must expire or drop, and when. Its public methods take the store's lock themselves, in slices."""

    def __init__(self, table: Table) -> None:
        self._table = table
        self.tombstones = Tombstones(table.limits)
        self._queue = ExpiryQueue()
        """Values by their expiry."""
        self._synced_until = 0
        """Peers have this node's own writes up to this time."""

    def on_change(self, key: bytes, old: Entry | None, new: Entry | None) -> None:
        """The store has another entry under this key, or none any more. Called with the lock held."""
        old_expiry = expiry = 0
        if old is not None:
            if old.value is None:
                self.tombstones.discard(key, old)
            elif len(old.attributes) >= EXPIRY_BYTES:
                old_expiry = effective_expiry(old)
        if new is not None:
            if new.value is None:
                self.tombstones.add(key, new)
            elif len(new.attributes) >= EXPIRY_BYTES:
                expiry = effective_expiry(new)
        if old_expiry != expiry:
            self._queue.move(key, old_expiry, expiry)

    def last(self, key: bytes, old: Entry | None) -> int:
        """When the last value of a key expires, of all that were written so far (see `last_expiry`)."""
        return NEVER if old is None or key in self._table.numbers else last_expiry(old)

    def add_past(self, key: bytes, old: Entry | None, attributes: bytes) -> bytes:
        """Returns the attributes for an entry that replaces the old one, with its older expiry if necessary."""
        if not attributes or (old is None and key not in self._table.numbers):
            return attributes
        if old and keeps_past(attributes, old.attributes):
            return attributes
        return add_past(attributes, old, self.last(key, old))

    def is_due(self, now: int) -> bool:
        """Whether there is something to expire or to drop. Needs no lock."""
        return self._queue.is_due(now) or self.tombstones.is_due(now)

    def sweep(self, max_flushed: float = math.inf) -> None:
        """Turns expired values into tombstones, and drops tombstones that are no longer needed.

        Also removes about `max_flushed` cache entries that were flushed. Nobody needs to wait for the others.

        Also brings the hash tree up to date, as values that were replaced stay in memory until then.
        """
        table, cache, now = self._table, self._table.cache, self._table.clock.wall()
        for number in itertools.count(1):
            with table.lock:
                table.counts.write()  # as the parts may have a later expiry than their entries
                if not self.is_due(now) and not cache.is_due() and not self.tombstones.forget_early(now):
                    break
                if cache.is_due():
                    cache.remove_due(SLICE)
                self._expire(self._queue.take(now, SLICE) or self.tombstones.take(now, SLICE), now)
                self._drop_shed()
            table.after_change()
            time.sleep(0)
            if cache.is_flushing and number * SLICE >= max_flushed:
                break
        for name in [*table.counts.parts.unfinished]:
            with table.lock:
                table.counts.replace_outdated(name)
            time.sleep(0)
        with table.lock:
            table.update_hash_tree()
            table.merkle_tree.settle()
            table.clock.check(2 * table.limits.skew_micros)
        table.after_change()

    def expire_early(self) -> bool:
        """Frees the room of some expired values ahead of the sweep. Returns whether there were any.

        Called with the lock held.
        """
        now = self._table.clock.wall()
        if not self._queue.has_until(now):
            return False
        self._table.counts.write()  # as the parts may have a later expiry than their entries
        keys = self._queue.take_until(now, SLICE)
        self._expire(keys, now)
        return bool(keys)

    def _expire(self, keys: list[bytes], now: int) -> None:
        """Turns expired values into tombstones, unless nobody needs these, and drops forgotten tombstones."""
        for key in keys:
            old = self._table.find(key)
            if old is None:
                continue
            entry = apply_expiry(old, now)
            if entry.value is None and self.tombstones.is_forgotten(entry, now):
                self._table.drop(key, old)
            elif entry is not old:
                self._table.set(key, entry)

    def shed_tombstones(self) -> None:
        """Drops the oldest tombstones until the store has room for the rest, or each pool is down to its reserve."""
        table = self._table
        for pool in self.tombstones.pools:
            while pool.exceeds_reserve() and not table.has_room_for_tombstones:
                with table.lock:
                    if not self._drop_shed() and not self._raise_watermark(pool):
                        break
                    self._drop_shed()

    def _raise_watermark(self, pool: Pool) -> bool:
        """Sheds up to a slice of a pool's oldest tombstones, at all nodes. Returns whether it did."""
        table, watermark, size = self._table, 0, 0
        now = max(table.clock.wall(), table.clock.latest)  # tombstones that are kept for good have a later time
        for count, (key, tombstone) in enumerate(table.find_all(pool.by_age.until(now, SLICE))):
            if not pool.exceeds_reserve(count, size):
                break
            watermark = absent_since(tombstone)
            size += entry_size(key, tombstone)
        if watermark <= pool.watermark:
            return False
        table.write(pool.watermark_key, None, encode_watermark(watermark))
        return True

    def _drop_shed(self) -> bool:
        """Drops up to a slice of each pool's tombstones up to its watermark. Returns whether there were any."""
        table, has_found = self._table, False
        for pool in self.tombstones.pools:
            if not pool.has_shed:
                continue
            watermark = table.find(pool.watermark_key)
            # The peer that raised the watermark may never have seen this node's latest deletes.
            may_renew = pool is self.tombstones.deletes and watermark is not None and watermark.origin != table.node_id
            for key, old in table.find_all(pool.by_age.until(pool.watermark, SLICE)):
                has_found = True
                if may_renew and self._is_unsynced(old) and not expiry_of(old.attributes):  # so only once
                    table.send(key, _renewed(old, table.clock.wall()))
                else:
                    table.drop(key, old)
        return has_found

    def _is_unsynced(self, entry: Entry) -> bool:
        """Whether this node wrote the entry after its last complete sync."""
        return entry.origin == self._table.node_id and entry.stamp > self._synced_until

    def adopt_gc_watermark(self, gc_watermark: int, legacy_until: int, synced_until: int) -> None:
        """Drops the tombstones that a peer has dropped, so that both nodes store the same.

        Peers have this node's own writes up to `synced_until`. They still need its later tombstones, so these are
        renewed.
        """
        table, tombstones, now = self._table, self.tombstones, self._table.clock.wall()
        self._synced_until = synced_until
        if gc_watermark <= tombstones.gc_watermark and legacy_until <= tombstones.legacy_until:
            return

        def renew(keys: list[bytes]) -> None:
            for key, old in table.find_all(keys):
                if old.value is None and self._is_unsynced(old):
                    table.set(key, _renewed(old, now))

        with table.lock:
            keys = tombstones.forgotten_early(gc_watermark, now)
        table.in_slices(keys, renew)
        with table.lock:
            tombstones.adopt(gc_watermark, legacy_until, now)

    def drop_before(self, time_limit: int, own_time_limit: int) -> int:
        """Drops entries up to a time without tombstones, as if they had never arrived. Returns how many there were.

        `own_time_limit` is for this node's own entries. The node then starts new parts, because the old ones may come
        back from peers.
        """
        table, dropped = self._table, 0

        def drop(items: list[tuple[bytes, Entry]]) -> None:
            nonlocal dropped
            for key, entry in table.find_all(key for key, _ in items):  # again, as they may have changed
                if entry.stamp <= (own_time_limit if write_of(entry)[1] == table.node_id else time_limit):
                    table.set(key, None)
                    dropped += 1

        def drop_orphans(names: list[bytes]) -> None:
            """Peers refuse the parts of a cache entry that was dropped, so the stores would differ."""
            for name in names:
                for key, part in [*table.counts.parts.of(name).items()]:
                    if is_orphan(part, table.find(name)) and table.find(key):
                        table.set(key, None)

        with table.lock:
            table.counts.write()
            table.counts.parts.own_id = secrets.randbits(64)
        table.in_slices(table.items(), drop)
        table.in_slices([*table.numbers], drop_orphans)
        if dropped:
            table.changes.reset()
        return dropped


def _renewed(tombstone: Entry, now: int) -> Entry:
    """Returns the tombstone with the same stamp, but with an age that counts from now."""
    return tombstone._replace(attributes=add_older_expiry(encode_attributes(now), NEVER))
