"""Remembers the renewals that peers may have missed. A *renewal* extends or removes the TTL of a value.

A renewal keeps the value's timestamp. So without this record, a stale node couldn't tell a value that its peer has
deleted from one that has merely expired there (`gossip.sync.doubt`).
"""

from gossip.clock import UnixMicros
from gossip.store.entries.entry import Entry, write_of
from gossip.store.table import Table

RENEWAL_QUOTA = 16
"""The record holds keys up to 1/16 of the store's entry limit, at about 100 bytes each, and ignores further ones."""


class Renewals:
    """The values that this node's clients have renewed since its last sync. Safe to use from any thread."""

    def __init__(self, table: Table) -> None:
        self._table = table
        self._synced_until: UnixMicros = 0
        self._former_expiries: dict[int, UnixMicros] = {}
        """The expiry before a key's first renewal, by the key's hash, because keys can be long."""

    def on_ttl_change(self, key: bytes, new: Entry, old_expiry: UnixMicros) -> None:
        """Notes that a client has changed a value's TTL. An expiry of 0 means no TTL."""
        if not old_expiry or 0 < new.expires_at <= old_expiry:
            return
        if new.stamp > self._synced_until and write_of(new)[1] == self._table.node_id:
            return  # a stale node keeps such a write anyway
        if len(self._former_expiries) < self._table.max_entries // RENEWAL_QUOTA:
            self._former_expiries.setdefault(hash(key), old_expiry)

    def on_synced(self, until: UnixMicros) -> None:
        """Notes that a peer has this node's writes up to the timestamp `until`, so their renewals need a record."""
        self._synced_until = until

    def clear(self) -> None:
        """Forgets all renewals. Call this when the cluster has them."""
        self._former_expiries = {}

    def would_have_expired(self, key: bytes, now: UnixMicros) -> bool:
        """Returns whether the key's value lives at the time `now` only because it was renewed since the last sync."""
        return 0 < self._former_expiries.get(hash(key), 0) <= now
