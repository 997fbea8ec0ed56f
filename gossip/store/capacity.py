"""Admission control: whether the store has room for a client's write.

A write is refused only if values that can't be evicted leave no room for it. Cache entries are evicted and tombstones
are shed after the write.
"""

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from threading import get_ident

from gossip.store.entry import entry_size, last_use
from gossip.store.errors import StoreFull
from gossip.store.pn_counter import INTERNAL
from gossip.store.table import Table


class Capacity:
    """The room in a store. Methods are called with the store's lock held, unless they say otherwise."""

    def __init__(self, table: Table) -> None:
        self._table = table
        self._admitted_threads: set[int] = set()
        """Threads that are running a transaction for which there was room."""

    def check(self, items: Mapping[bytes, tuple[bytes | None, bytes]]) -> None:
        """Raises StoreFull unless there is room for these values, each with its attributes."""
        growth = new_keys = 0
        for key, item in items.items():
            size, count = self._table.growth(key, *item)
            growth += size
            new_keys += count
        self.check_growth(growth, new_keys, items)

    def check_growth(self, growth: int, new_keys: int, keys: Collection[bytes] = ()) -> None:
        """Raises StoreFull unless the store may grow by this many bytes and entries, by writes to these keys."""
        table, cache = self._table, self._table.cache
        if table.has_room(growth, new_keys) or get_ident() in self._admitted_threads:
            return
        if cache.may_evict:
            growth -= cache.size
            new_keys -= cache.count
        for key, old in table.find_all(keys):
            # The room of a tombstone or of an evictable entry counts as free already, so replacing it frees nothing.
            if old.value is None or (cache.may_evict and key[0] != INTERNAL and last_use(old)):
                growth += entry_size(key, old)
                new_keys += 1
        if not table.has_room_for_values(growth, new_keys):
            raise StoreFull

    @contextmanager
    def admit(self, sizes: Mapping[bytes, int]) -> Iterator[None]:
        """Checks the room for a transaction once, so that none of this thread's writes in it is refused.

        `sizes` has the most bytes of value and attributes that each key may get. Raises StoreFull. Takes the lock
        itself.
        """
        table, thread = self._table, get_ident()
        if thread in self._admitted_threads:  # an enclosing transaction includes this one
            yield
            return
        growths = [table.growth(key, None, b"") for key in sizes]
        if growths:
            with table.lock:
                growth = sum(sizes.values()) + sum(size for size, _ in growths)
                self.check_growth(growth, sum(count for _, count in growths), sizes)
        self._admitted_threads.add(thread)
        try:
            yield
        finally:
            self._admitted_threads.discard(thread)
