"""Sweeps: the passes over the store that remove expired and evicted entries.

Invariants:

- Short critical sections: every method takes the store's lock itself, for one batch of entries at a time.
- Fresh comparisons: before the store is compared with a peer's, buffered counters are written and expired values are
  removed. Otherwise two nodes with the same map would have different Merkle trees.
- Only the sweeper and the clock repair sweep long: a sync and a report make a short sweep, and a push, a ping and a
  vote make none.
"""

import itertools
import math
import time

from gossip.store.counters.counter_buffer import CounterBuffer
from gossip.store.merkle import ROOT
from gossip.store.retention.eviction import LruEvictor
from gossip.store.retention.expiry import Expiry
from gossip.store.table import LOCK_BATCH_SIZE, REST_SECONDS, Table

SHORT_SWEEP_BATCHES = 10
"""The most batches that a node removes before it compares its Merkle tree with a peer's, in some tens of milliseconds.
Entries that remain make the trees differ although clients see the same data, which only wastes some work."""


class Maintenance:
    """Removes a store's expired and evicted entries."""

    def __init__(self, table: Table, counters: CounterBuffer, expiry: Expiry, evictor: LruEvictor) -> None:
        self._table = table
        self._counters = counters
        self._expiry = expiry
        self._evictor = evictor
        self.has_backlog = False
        """Whether a sweep has found more to remove than a short one does, and no sweep has finished since."""

    @property
    def needs_sweep(self) -> bool:
        """Whether the store may still hold entries that have expired or were evicted. Needs no lock."""
        return self._expiry.is_due(self._table.clock.wall()) or self._evictor.is_due()

    def sweep(self, max_batches: float = math.inf) -> None:
        """Expires values, drops tombstones that are no longer needed, and removes evicted and flushed cache entries.

        Stops after `max_batches`. Also updates the Merkle tree, which frees the replaced values that were waiting to be
        hashed.
        """
        table, expiry, evictor, now = self._table, self._expiry, self._evictor, self._table.clock.wall()
        for batches in itertools.count(1):
            with table.lock:
                # Write the dirty shards first, because they may extend a counter's TTL.
                self._counters.flush()
                if not expiry.is_due(now) and not evictor.is_due() and not expiry.advance_gc_watermark(now):
                    self.has_backlog = False
                    expiry.on_swept(now)
                    break
                if evictor.is_due():
                    evictor.remove_due(LOCK_BATCH_SIZE)
                expiry.remove_due(now)
            table.hooks.after_change()
            if batches >= SHORT_SWEEP_BATCHES:
                self.has_backlog = True
            if batches >= max_batches:
                break
            time.sleep(REST_SECONDS if self.has_backlog else 0)
        for name in [*self._counters.unreconciled]:
            with table.lock:
                self._counters.reconcile(name)
            time.sleep(0)
        table.sync_merkle_tree()
        with table.lock:
            table.clock.check(2 * table.limits.skew_micros)
        table.hooks.after_change()

    def _update_tree(self) -> None:
        """Updates the Merkle tree, after writing dirty shards."""
        self._counters.lock_and_flush()
        self._table.sync_merkle_tree()

    def unswept_fingerprint(self) -> int:
        """Returns the root hash of the entries as they are stored, expired ones included. Never takes long."""
        self._update_tree()
        return self._table.merkle_tree.fingerprint(ROOT)

    def refresh(self) -> None:
        """Makes a short sweep, and updates the Merkle tree, so that it can be compared with a peer's."""
        if self.needs_sweep:
            self.sweep(SHORT_SWEEP_BATCHES)
        self._update_tree()
