"""Which values a stale node doubts, and removes if a current peer lacks them. `staleness.py` has the terms.

A value is *doubted* if a delete is the likeliest reason for the peer to lack it. So these are not doubted:

| value | because |
| --- | --- |
| written lately | the peer would still have its tombstone |
| written since the last sync, by this node or by one that it replaces | the peer may never have had it |
| the anchor of a counter whose shards are all undoubted | the shards need it |
| alive only through a renewal since the last sync | it has expired at the peer |
| with a TTL, if the peer's clock was ahead | it may have expired at the peer |
"""

from collections.abc import Mapping

from gossip.clock import UnixMicros
from gossip.store.counters.pn_counter import client_key
from gossip.store.entries.attributes import member_log_of
from gossip.store.entries.entry import UNDATED_ORIGINS, Entry, apply_expiry, write_of
from gossip.store.entries.member_log import MemberLog
from gossip.store.entries.revisions import may_be_anchor
from gossip.store.hooks import Items
from gossip.store.store import Store


class Doubt:
    """The doubted values of a store. Safe to use from any thread."""

    def __init__(self, store: Store, synced_until: Mapping[int, UnixMicros], others_until: UnixMicros) -> None:
        """`synced_until` has the latest timestamp to doubt by writer's ID. `others_until` applies to other writers."""
        self._store = store
        self._synced_until = synced_until
        self._others_until = others_until
        self._collected_until: UnixMicros = 0
        self._spares_ttls = False
        self._has_ended = False
        self.removed_keys = 0
        """Number of keys that clients could see, and that `remove` has removed."""

    def extend(self, until: UnixMicros) -> None:
        """Notes that a current peer may have dropped the tombstones of deletes up to this time."""
        self._collected_until = max(self._collected_until, until)

    def spare_ttls(self) -> None:
        """Notes that a current peer's clock was ahead."""
        self._spares_ttls = True

    def covers(self, key: bytes, entry: Entry) -> bool:
        """Returns whether an entry is a doubted value."""
        store = self._store
        if entry.value is None or not self._is_old(entry) or (self._spares_ttls and entry.expires_at):
            return False
        if store.expiry.unsynced.would_have_expired(client_key(key), store.clock.wall()):
            return False
        parts = store.get_all_stored(store.counters.entry_keys(key)) if may_be_anchor(entry) else []
        shards = [part for stored, part in parts if stored != key]
        return not shards or any(map(self._is_old, shards))

    def may_miss_delete(self, key: bytes, their_stamp: UnixMicros) -> bool:
        """Returns whether a peer's entry may be a tombstone for a doubted value, and is about to be dropped."""
        mine = self._store.get_stored(key)
        return mine is not None and mine.stamp < their_stamp <= self._collected_until and self.covers(key, mine)

    def _is_old(self, entry: Entry) -> bool:
        _, origin = write_of(entry)
        # A fold needs all nodes, so one after the last sync is this node's own. Each node restores a value itself.
        writer = self._store.node_id if origin in UNDATED_ORIGINS else origin
        return entry.stamp <= min(self._collected_until, self._synced_until.get(writer, self._others_until))

    def remove(self, items: Items) -> None:
        """Removes doubted values that a current peer lacks, unless later writes have replaced them."""
        self._store.table.in_batches(items, self._remove_batch)

    def remove_deleted(self, entries: Items) -> None:
        """Removes the doubted values whose tombstones a current peer has sent, but too late for a merge."""
        store, now, deleted = self._store, self._store.clock.wall(), []
        for key, sent in entries:
            theirs, mine = apply_expiry(sent, now), store.get_stored(key)
            is_too_late = theirs.value is None and store.tombstones.is_collectable(theirs, now)
            if is_too_late and mine and mine.write_id < theirs.write_id and self.covers(key, mine):
                deleted.append((key, mine))
        self.remove(deleted)

    def remove_replaced(self, entries: Items) -> None:
        """Removes the doubted collections that a current peer has begun anew, so that a merge revives no member."""
        replaced = []
        for key, theirs in entries:
            mine = self._store.get_stored(key) if member_log_of(theirs.attributes) else None
            is_replaced = mine and MemberLog.of(theirs).absent_at < mine.stamp < theirs.stamp
            if mine and is_replaced and not member_log_of(mine.attributes) and self.covers(key, mine):
                replaced.append((key, mine))
        self.remove(replaced)

    def end(self) -> None:
        """Ends the removals, also those of a concurrent sync, which could remove the seeds that the node adds next."""
        self._has_ended = True

    def _remove_batch(self, items: Items) -> None:
        if not self._has_ended:
            self.removed_keys += self._store.expiry.discard_values(items)
