"""Admission control: whether the store has room for a client's write."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from threading import get_ident

from gossip.clock import MICROS
from gossip.store.errors import StoreFull
from gossip.store.table import TOMBSTONE_ALLOWANCE, Table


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
        self.check_growth(growth, new_keys)

    def check_growth(self, growth: int, new_keys: int) -> None:
        """Raises StoreFull unless the store may grow by this many bytes and entries."""
        table, cache = self._table, self._table.cache
        if table.has_room(growth, new_keys) or get_ident() in self._admitted_threads:
            return
        if cache.may_evict:  # it makes room after the write
            growth -= cache.size
            new_keys -= cache.count
        if not table.has_room_without_tombstones(growth, new_keys):
            raise StoreFull
        if not table.has_room(growth, new_keys, TOMBSTONE_ALLOWANCE):
            raise StoreFull(1 + max(0, table.expiry.tombstones.next_forgotten() - table.clock.wall()) // MICROS)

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
                self.check_growth(sum(sizes.values()) + sum(size for size, _ in growths), sum(n for _, n in growths))
        self._admitted_threads.add(thread)
        try:
            yield
        finally:
            self._admitted_threads.discard(thread)
