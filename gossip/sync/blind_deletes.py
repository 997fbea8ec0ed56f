"""Lets the delete of a key that this node lacks win over a peer's value that has not arrived: a *blind* delete.

A delete usually writes a tombstone only for a key with a value, or each miss of a cache would leave one. It also does
so for other keys while the node may lack its peers' writes: until it serves reads, and while a peer fails.

Invariants:

- No wait: blind tombstones are pushed in the background. They need no room, like other tombstones.
- Bounded: during one fault, the blind tombstones of all nodes take at most `QUOTA_SHARE` of the tombstones' quota.
  Later faults get that share again, because each node has the older tombstones by then.
- A node that is copying the map lacks most keys that exist. So only the room for all tombstones limits its deletes.
- An idle node stays idle, so blind deletes alone raise no GC watermark that makes a peer stale
  (`gossip.store.retention.unsynced`).
"""

from collections.abc import Iterable

from gossip.clock import UnixMicros
from gossip.observability import near_limit
from gossip.observability.near_limit import Limit
from gossip.store.entries.entry import Entry, entry_size
from gossip.store.entries.tombstone_rules import encode_blind
from gossip.store.retention.capacity import TOMBSTONE_ALLOWANCE
from gossip.store.retention.tombstones import TOMBSTONE_QUOTA
from gossip.store.store import Store
from gossip.sync.bootstrap.phases import Bootstrap
from gossip.sync.peers.membership import Membership

QUOTA_SHARE = 1 / 4


class BlindDeletes:
    """Decides when a delete leaves a blind tombstone, and writes it. Safe to use from any thread."""

    def __init__(self, store: Store, peers: Membership, bootstrap: Bootstrap) -> None:
        self._store = store
        self._peers = peers
        self._bootstrap = bootstrap
        self._fault_began: UnixMicros = 0
        """The node's latest timestamp when it last needed no blind deletes."""
        self._count = self._size = 0
        """Number and bytes of the blind tombstones since then. The store's lock guards them."""

    def are_needed(self) -> bool:
        """Returns whether a peer may have values that this node lacks, and that no push will bring."""
        if not self._bootstrap.reads.is_open or self._peers.misses_peer():
            return True
        return bool(self._bootstrap.incomplete_reason and self._peers.unreachable())

    def write(self, keys: Iterable[bytes], stamp: UnixMicros) -> None:
        """Gives the keys blind tombstones with this timestamp, if those are needed. Skips keys with later entries."""
        if self.are_needed() and not self._store.draining:
            nodes = self._peers.node_count()
            self._store.table.in_batches(keys, lambda batch: self._write_batch(batch, stamp, nodes))

    def _write_batch(self, keys: list[bytes], stamp: UnixMicros, nodes: int) -> None:
        store, table = self._store, self._store.table
        table.apply_passes(keys)
        for key in keys:
            old = table.find(key)
            if old and old.stamp >= stamp:
                continue
            tombstone = Entry(stamp, store.node_id, None, encode_blind(old, key in store.tombstones.seeded_keys))
            is_repeated = old is not None and old.value is None and old.stamp > self._fault_began
            if is_repeated or self._admit(entry_size(key, tombstone), nodes):
                table.set_and_replicate(key, tombstone)

    def _admit(self, size: int, nodes: int) -> bool:
        """Counts a further tombstone of `size` bytes if it is within the bound. Returns whether it is."""
        table = self._store.table
        if not self._bootstrap.reads.is_open:
            return table.fits(size, 1, TOMBSTONE_ALLOWANCE)
        share = QUOTA_SHARE / TOMBSTONE_QUOTA / nodes
        used = max(self._count / table.max_entries, self._size / table.max_bytes) / share
        near_limit.note(Limit.BLIND_DELETES, min(used, 1), 1)
        if used >= 1:
            return False
        self._count, self._size = self._count + 1, self._size + size
        return True

    def tick(self) -> None:
        """Renews the share once a fault has ended. Call this each second."""
        if not self.are_needed():
            with self._store.lock:
                self._fault_began, self._count, self._size = self._store.clock.latest, 0, 0
