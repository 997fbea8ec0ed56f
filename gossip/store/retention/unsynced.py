"""What this node's clients have changed since its last sync, and so its peers may have missed.

A client that extends or removes the TTL of a value keeps its timestamp. So without a record, a stale node couldn't
tell a value that its peer has deleted from one that has merely expired there (`gossip.sync.doubt`).

A node is *idle* if its clients have changed nothing since its last sync. Behind a partition, its values expire, while
a peer may renew them. If their tombstones raised its GC watermark as deletes do, that peer would turn stale. So an idle
node keeps its tombstones beyond the quota; they use the memory that the expired values have freed. If it dropped them
and only sent a lower watermark, it would ignore the peer's deletes of the same age.
"""

from gossip.clock import UnixMicros
from gossip.store.entries.entry import NEVER, Entry, write_of
from gossip.store.table import Table

RENEWAL_QUOTA = 16
"""Renewals are recorded up to 1/16 of the store's entry limit, at about 100 bytes each. Further ones are ignored."""


class UnsyncedChanges:
    """The record of this node's changes since its last sync. Safe to use from any thread."""

    def __init__(self, table: Table, min_lifetime: int) -> None:
        """`min_lifetime` is that of tombstones, in microseconds."""
        self._table = table
        self._min_lifetime = min_lifetime
        self.synced_until: UnixMicros = 0
        """The timestamp up to which a peer has this node's own writes."""
        self._last_sync: UnixMicros = NEVER
        self._first_change: UnixMicros | None = None
        self._former_expiries: dict[int, UnixMicros] = {}
        """The expiry before a key's first renewal, by the key's hash, because keys can be long."""

    # Clients

    def on_change(self) -> None:
        """Notes that a client has changed a key."""
        if self._first_change is None:
            self._first_change = self._table.clock.wall()

    def on_ttl_change(self, key: bytes, new: Entry, old_expiry: UnixMicros) -> None:
        """Notes that a client has changed a value's TTL. An expiry of 0 means no TTL."""
        self.on_change()
        if not old_expiry or 0 < new.expires_at <= old_expiry:
            return
        if new.stamp > self.synced_until and write_of(new)[1] == self._table.node_id:
            return  # a stale node keeps such a write anyway
        if len(self._former_expiries) < self._table.max_entries // RENEWAL_QUOTA:
            self._former_expiries.setdefault(hash(key), old_expiry)

    # Syncs

    def set_synced_until(self, stamp: UnixMicros) -> None:
        """Sets `synced_until`."""
        self.synced_until = stamp

    def set_last_sync(self, time: UnixMicros) -> None:
        """Notes the time of this node's last sync, as its peers count it."""
        self._last_sync = time

    def clear(self) -> None:
        """Forgets all changes. Call this when the cluster has them."""
        self._first_change, self._former_expiries = None, {}

    # Questions

    @property
    def spread_until(self) -> UnixMicros:
        """`synced_until`, without the syncs that don't count yet, because their peer may have been cut off, too."""
        return min(self.synced_until, self._last_sync)

    def would_have_expired(self, key: bytes, now: UnixMicros) -> bool:
        """Returns whether the key's value lives at the time `now` only because it was renewed since the last sync."""
        return 0 < self._former_expiries.get(hash(key), 0) <= now

    def gc_ceiling(self, now: UnixMicros) -> UnixMicros:
        """Returns the highest GC watermark that the quota or an expired value may set.

        There is no limit once an unsynced change is so old that its tombstone could be dropped. A newer change doesn't
        count, because clients can return shortly before the peers do.
        """
        first_change = self._first_change
        if first_change is not None and first_change <= now - self._min_lifetime:
            return NEVER
        # One quarter is the margin that peers add (`gossip.sync.histories`), and one allows their last sync to be a
        # little earlier. A peer that was cut off before that may have missed real deletes, so it can turn stale.
        return self._last_sync - self._min_lifetime // 2
