"""Keeps the pauses of Python's cyclic garbage collector short while the store grows."""

import gc

from gossip.store.table import Table

FREEZE_EVERY = 10_000
"""Number of changed entries between two calls of `gc.freeze`. The collector scans this many objects in about 1 ms."""


class GcFreezer:
    """Calls `gc.freeze` periodically, so that the cyclic garbage collector stops scanning stored entries.

    Entries are never part of a reference cycle, but the collector visits even the packed ones. With a full map of
    sessions under load, its longest pause is 100 to 160 ms without freezing, and 30 to 40 ms with it.
    """

    def __init__(self, table: Table) -> None:
        self._table = table
        self._freeze_at = FREEZE_EVERY

    def freeze_if_due(self) -> None:
        """Exempts all existing objects from future garbage collector scans (`gc.freeze`), if enough entries have
        changed since the last time. Call this without the store's lock.

        Two threads may freeze at once, which is harmless.
        """
        changes = self._table.hashed_changes
        if changes >= self._freeze_at:
            self._freeze_at = changes + FREEZE_EVERY
            gc.collect()  # collect first: `gc.freeze` exempts all existing objects from collection, even garbage
            gc.freeze()
