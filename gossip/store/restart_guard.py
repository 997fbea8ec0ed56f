"""Keeps a key's leftover entry from superseding a counter that began after the counter's node had discarded that entry.

A node discards entries without a trace: by a flush, by eviction, by expiry, by tombstone GC and by dropping tombstones
early when it is full. A counter that then begins on the key can't name the discarded entry as the write that it adds to
(see `gossip.store.pn_counter`). A peer may still have the entry, because the peer has not swept yet, has a slower
clock, or saw the value expire before it learned of the flush. To that peer, the entry would look like a write that has
restarted the counter, and the increments would be lost.

Invariants:

- Discardable entries yield: a plain entry (the entry under the counter's own key) that any node may have discarded by
  the time of a node's last increment does not supersede that node's shard of the counter. A node drops such an entry
  when the shard arrives, and ignores it if a peer sends it.
- Other entries still supersede: a write or delete that has replaced a counter leaves a tombstone that outlasts flushes
  and eviction. So a racing increment does not bring the old total back.
- Convergence: a node of a release up to 0.5 still replaces the shard by a tombstone. Without the shard, all nodes
  accept the plain entry again.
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
    """Keeps an outdated entry from resetting a counter that began after another node had discarded that entry.

    Methods are called during a merge, and need the store's lock held.
    """

    def __init__(self, table: Table, shards: CounterShards, expiry: Expiry, evictor: LruEvictor) -> None:
        self._table = table
        self._shards = shards
        self._expiry = expiry
        self._evictor = evictor

    def drop_leftover(self, key: bytes, entry: Entry, now: int) -> None:
        """Drops the stored entry under a counter's own key, if the peer that began the counter may have discarded it.

        The stored entry would otherwise reset the new counter. `entry` is about to be merged under `key`: it is the
        peer's share of the counter, or the placeholder that holds the counter's TTL. `now` is in microseconds since the
        Unix epoch.
        """
        table, name = self._table, client_key(key)
        plain = table.find(name) if name else None
        if plain is None:
            return
        # This is the placeholder that holds a counter's TTL; its timestamp is fixed, so only its last use tells when it
        # was made.
        if key[0] != INTERNAL:
            base, counted_at = entry.write_id, last_use(entry) or now
        elif shard := decode_shard(key, entry):
            base, counted_at = shard.base.write_id, entry.stamp
        else:
            return
        if base < plain.write_id and counted_at <= table.max_time and self._is_discardable(name, plain, counted_at):
            # Counter shards that add to the dropped entry would seem newer than the new counter, and hide it.
            for shard_key, shard in [*self._shards.shards_of(name).items()]:
                if shard.is_bound and shard.base.write_id == plain.write_id:
                    table.set(shard_key, None)
            table.drop(name, plain)

    def is_leftover(self, name: bytes, entry: Entry, old: Entry | None, now: int) -> bool:
        """Returns whether a peer's `entry` for the key `name` must be ignored, so that it doesn't reset a counter.

        That is so if the counter may have begun after its node had discarded the entry, as by eviction or expiry. `old`
        is the stored entry under `name`. `now` is in microseconds since the Unix epoch.
        """
        if old and has_value(old, now) and old.stamp != REVISED_SEED_TIME:
            return False  # the counter adds to a written value, which any newer entry replaces
        return any(
            shard.base.write_id < entry.write_id and self._is_discardable(name, entry, counted_at=shard.write[0])
            for shard in self._shards.shards_of(name).values()
        )

    def _is_discardable(self, name: bytes, plain: Entry, counted_at: int) -> bool:
        """Returns whether a node may have evicted or dropped the entry `plain` when it changed the counter `name`.

        `plain` is an entry under the counter's own key. `counted_at` is the time of the change, in microseconds since
        the Unix epoch.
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
