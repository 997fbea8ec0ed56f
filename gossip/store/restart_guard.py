"""Keeps a key's leftover entry from superseding a counter that began after the counter's node had discarded that entry.

A node discards entries without a trace: by a flush, by eviction, by expiry, by tombstone GC and by shedding. A counter
that then begins on the key can't name the discarded entry as its base (see `gossip.store.pn_counter`). A peer may still
have the entry, because the peer has not swept yet, has a slower clock, or saw the value expire before it learned of the
flush. To that peer, the entry would look like a write that has restarted the counter, and the increments would be lost.

Invariants:

- Discardable entries yield: a plain entry that any node may have discarded by the time of a shard's last increment does
  not supersede that shard. A node drops such an entry when the shard arrives, and ignores it if a peer sends it.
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
    """Decides during a merge whether a plain entry yields to a newer counter. Methods need the store's lock held."""

    def __init__(self, table: Table, shards: CounterShards, expiry: Expiry, evictor: LruEvictor) -> None:
        self._table = table
        self._shards = shards
        self._expiry = expiry
        self._evictor = evictor

    def drop_leftover(self, key: bytes, entry: Entry, now: int) -> None:
        """Drops a counter's stored plain entry if it is discardable, and would supersede a peer's shard or anchor.

        `entry` is the shard or anchor that is about to be merged under `key`.
        """
        table, name = self._table, client_key(key)
        plain = table.find(name) if name else None
        if plain is None:
            return
        if key[0] != INTERNAL:  # an anchor's timestamp is fixed, so only its last use can tell when it was made
            base, counted_at = entry.write_id, last_use(entry) or now
        elif shard := decode_shard(key, entry):
            base, counted_at = shard.base.write_id, entry.stamp
        else:
            return
        if base < plain.write_id and counted_at <= table.max_time and self._is_discardable(name, plain, counted_at):
            # The shards that end with the plain entry have a greater base, and would hide the new counter.
            for shard_key, shard in [*self._shards.shards_of(name).items()]:
                if shard.is_bound and shard.base.write_id == plain.write_id:
                    table.set(shard_key, None)
            table.drop(name, plain)

    def is_leftover(self, name: bytes, entry: Entry, old: Entry | None, now: int) -> bool:
        """Returns whether a peer's plain entry must be ignored, as the counter `name` began after it was discarded.

        `old` is the stored entry under the counter's own key.
        """
        if old and has_value(old, now) and old.stamp != REVISED_SEED_TIME:
            return False  # the counter adds to a written value, which any newer entry replaces
        return any(
            shard.base.write_id < entry.write_id and self._is_discardable(name, entry, counted_at=shard.write[0])
            for shard in self._shards.shards_of(name).values()
        )

    def _is_discardable(self, name: bytes, plain: Entry, counted_at: int) -> bool:
        """Returns whether a node that changed a counter at the timestamp `counted_at` may have discarded `plain`."""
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
