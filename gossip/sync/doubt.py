"""Which values a stale node doubts, and removes if a current peer lacks them. `staleness.py` has the terms.

A value is *doubted* if a delete is the likeliest reason for the peer to lack it. So these are not doubted:

| value | because |
| --- | --- |
| written after `Doubt.until` | the peer would still have its tombstone |
| written here since the last sync, or the anchor of such an increment | the peer has never had it |
| alive only through a renewal since the last sync | it has expired at the peer |
| with a TTL, if the peer's clock was ahead | it may have expired at the peer |
"""

from gossip.clock import UnixMicros
from gossip.store.counters.pn_counter import FOLD_ORIGIN
from gossip.store.entries.entry import Entry, write_of
from gossip.store.entries.revisions import may_be_anchor
from gossip.store.hooks import Items
from gossip.store.store import Store


class Doubt:
    """The doubted values of a store. Safe to use from any thread."""

    def __init__(self, store: Store, until: UnixMicros, own_until: UnixMicros, spares_ttls: bool) -> None:
        """This node's own writes are doubted only up to the timestamp `own_until`."""
        self._store = store
        self.until = until
        """The timestamp up to which current peers may have dropped the tombstones of deletes."""
        self._own_until = own_until
        self._spares_ttls = spares_ttls
        self.removed_keys = 0
        """Number of keys that clients could see, and that `remove` has removed."""

    def extend(self, until: UnixMicros) -> None:
        """Raises `until`, because peers go on dropping tombstones."""
        self.until = max(self.until, until)

    def covers(self, key: bytes, entry: Entry) -> bool:
        """Returns whether an entry is a doubted value."""
        store = self._store
        if entry.value is None or not self._is_old(entry) or (self._spares_ttls and entry.expires_at):
            return False
        if store.expiry.renewals.would_have_expired(key, store.clock.wall()):
            return False
        parts = store.get_all_stored(store.counters.entry_keys(key)) if may_be_anchor(entry) else []
        return all(self._is_old(part) for _, part in parts)

    def _is_old(self, entry: Entry) -> bool:
        # A fold needs all nodes, so one after the last sync is this node's own.
        is_own = write_of(entry)[1] in (self._store.node_id, FOLD_ORIGIN)
        return entry.stamp <= (min(self.until, self._own_until) if is_own else self.until)

    def remove(self, items: Items) -> None:
        """Removes doubted values that a current peer lacks, unless later writes have replaced them."""
        self._store.table.in_batches(items, self._remove_batch)

    def _remove_batch(self, items: Items) -> None:
        self.removed_keys += self._store.expiry.discard_values(items)
