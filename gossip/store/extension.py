"""The extension: a feature of a higher layer, pub/sub, that replicates its data as internal entries.

These entries have a memory quota apart from the store's limits.
"""

from typing import Protocol

from gossip.store.entries.entry import Entry, entry_size
from gossip.store.table import Table


class Extension(Protocol):
    """The feature that owns the entries."""

    tags: tuple[bytes, ...]
    """The bytes that identify this feature's keys. Such a key begins with a zero byte, followed by one of these."""

    def on_change(self, key: bytes, old: Entry | None, new: Entry | None) -> tuple[int, int]:
        """Tells the extension that one of its entries has changed. Runs under the lock.

        Returns the change in the (bytes, entries) that fit into its quota, and so don't count against the store's
        limits.
        """

    def after_change(self) -> None:
        """Does follow-up work after entries have changed, such as notifying the pub/sub broker, without the lock."""


class ExtensionSlot:
    """Holds a store's extension, if it has one, and accounts for the extension's entries."""

    def __init__(self, table: Table) -> None:
        self._table = table
        self._extension: Extension | None = None
        self.tags: tuple[bytes, ...] = ()
        self.excess_bytes = self.excess_entries = 0
        """Bytes and number of the extension's values beyond its quota, which the table's totals include."""

    def attach(self, extension: Extension) -> None:
        """Has `extension` told when its entries change. Call this once, while the store is empty."""
        self._extension, self.tags = extension, extension.tags

    def on_change(self, key: bytes, old: Entry | None, new: Entry | None) -> None:
        """Tells the extension of a change of a key with one of its `tags`. Call this with the lock held."""
        assert self._extension
        exempt_bytes, exempt_entries = self._extension.on_change(key, old, new)
        self._table.exempt(exempt_bytes, exempt_entries)
        self.excess_bytes -= exempt_bytes
        self.excess_entries -= exempt_entries
        for entry, sign in ((old, -1), (new, 1)):
            if entry and entry.value is not None:
                self.excess_bytes += sign * entry_size(key, entry)
                self.excess_entries += sign

    def after_change(self) -> None:
        """Lets the extension do its follow-up work. Call this without the lock."""
        if self._extension:
            self._extension.after_change()
