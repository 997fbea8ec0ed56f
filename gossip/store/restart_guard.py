"""Keeps a key's old entry, which one node has discarded but a peer still has, from resetting a new counter on that key.

A node discards entries without a trace: by a flush, by eviction, by expiry, by tombstone GC and by dropping tombstones
early when it is full. A node's increments (its *shard*) record the key's last write or delete, and any later one resets
the counter (see `gossip.store.pn_counter`). If the node has discarded that entry, the shard records none. A peer may
still have the entry, because the peer has not run its periodic cleanup yet, has a slower clock, or saw the value expire
before it learned of the flush. To that peer, the entry would look like a write that has restarted the counter, and the
increments would be lost.

Invariants:

- Discardable entries yield: a plain entry (the entry under the counter's own key) that any node may have discarded by
  the time of a node's last increment does not supersede that node's shard of the counter. A node drops such an entry
  when the shard arrives, and ignores it if a peer sends it.
- Other entries still supersede: a write or delete that has replaced a counter leaves a tombstone that outlasts flushes
  and eviction. So a racing increment does not bring the old total back.
- Convergence: a node of a release up to 0.5 still replaces the shard by a tombstone. Once that tombstone has
  replicated, no shard is left to protect, so all nodes accept the plain entry and agree.
"""

from gossip.store.entry import (
    INTERNAL,
    REVISED_SEED_TIME,
    Entry,
    absent_since,
    apply_expiry,
    eviction_tombstone,
    has_value,
    is_from_expiry,
    last_use,
)
from gossip.store.eviction import LruEvictor
from gossip.store.expiry import Expiry
from gossip.store.pn_counter import CounterShards, client_key, decode_shard
from gossip.store.table import Table


class RestartGuard:
    """Keeps a key's old entry from resetting a new counter on that key.

    This can happen if one node discards the entry, as by eviction, and then increments the key, while a peer still has
    the entry. Methods are called during a merge, and need the store's lock held.
    """

    def __init__(self, table: Table, shards: CounterShards, expiry: Expiry, evictor: LruEvictor) -> None:
        self._table = table
        self._shards = shards
        self._expiry = expiry
        self._evictor = evictor

    def drop_leftover(self, key: bytes, entry: Entry, now: int) -> None:
        """Drops a key's old entry if a peer may have discarded it, as by eviction, before it incremented the key.

        The peer's increments don't refer to the old entry, so it would look like a later write, which resets a counter.
        `entry` is about to be merged under `key`. It holds the peer's increments, or is the entry with the value 0 that
        holds the new counter's TTL. `now` is in microseconds since the Unix epoch.
        """
        table, name = self._table, client_key(key)
        plain = table.find(name) if name else None
        if plain is None:
            return
        # Under a client's key, `entry` is the value 0 that holds a new counter's TTL. All nodes give it the same
        # constant timestamp, so the time of its creation is in its last-use attribute.
        if key[0] != INTERNAL:
            base, counted_at = entry.write_id, last_use(entry) or now
        elif shard := decode_shard(key, entry):
            base, counted_at = shard.base.write_id, entry.stamp
        else:
            return
        if base < plain.write_id and counted_at <= table.max_time and self._is_discardable(name, plain, counted_at):
            # Also drop the increments counted on top of the old entry. Only increments with the newest start value are
            # summed, and the new counter has none, so the old increments would be summed instead of the new.
            for shard_key, shard in [*self._shards.shards_of(name).items()]:
                if shard.is_bound and shard.base.write_id == plain.write_id:
                    table.set(shard_key, None)
            table.drop(name, plain)

    def is_leftover(self, name: bytes, entry: Entry, old: Entry | None, now: int) -> bool:
        """Returns whether a peer's `entry` for the key `name` must be ignored, so that it doesn't reset a counter.

        That is so if a node may have discarded the entry, as by eviction or expiry, before it incremented the key. Its
        increments then don't refer to the entry, which so looks like a later write that overwrites them. `old` is the
        stored entry under `name`. `now` is in microseconds since the Unix epoch.
        """
        if old and has_value(old, now) and old.stamp != REVISED_SEED_TIME:
            # The key has a live value that a client wrote, so the normal rule applies: the newer entry wins.
            return False
        return any(
            shard.base.write_id < entry.write_id and self._is_discardable(name, entry, counted_at=shard.write[0])
            for shard in self._shards.shards_of(name).values()
        )

    def _is_discardable(self, name: bytes, plain: Entry, counted_at: int) -> bool:
        """Returns whether a node that incremented the counter `name` may have evicted or dropped `plain` beforehand.

        `plain` is a value or tombstone of the key `name`. `counted_at` is the time of the increment, or of a change of
        the counter's TTL, in microseconds since the Unix epoch.
        """
        now = max(self._table.clock.wall(), counted_at)  # the clock of the counter's node may be ahead

        def is_dropped(tombstone: Entry) -> bool:
            return absent_since(tombstone) <= counted_at and self._expiry.may_drop(name, tombstone, now)

        used = last_use(plain)
        was_value = plain.value is not None or is_from_expiry(plain)
        if was_value and used < counted_at and self._evictor.has_passed(used):
            tombstone = eviction_tombstone(plain)
            if tombstone is None or is_dropped(tombstone):
                return True
        return not has_value(plain, now) and is_dropped(apply_expiry(plain, now))
