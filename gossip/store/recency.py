"""The LRU order of one node's cache entries: their last use, which all nodes know, and later reads at this node.

A read must cost next to nothing, so it only adds its key to a set. Its time is found later, in two steps:

1. Before the next cache write counts, and at least once a second, the keys in the set get the current time. So reads
   and writes keep their order, but reads between two writes have none among each other.
2. These times move into the index, in slices. They take 8 bytes for each key there.
"""

from collections.abc import Callable
from itertools import islice

from gossip.clock import HybridClock
from gossip.store.time_index import TimeIndex


class Recency:
    """When cache entries were used. The store's lock guards it, except for adding to `reads`."""

    def __init__(self, clock: HybridClock, last_use_of: Callable[[bytes], int]) -> None:
        """`last_use_of` returns the last use in a key's entry; 0 if it is no cache entry."""
        self.reads: set[bytes] = set()
        """Keys that were read and have no time yet. They need not be those of cache entries."""
        self.pending: dict[bytes, int] = {}
        """The times of reads that are not in the index yet."""
        self.by_use = TimeIndex()
        """Cache entries by their last use. The mark of a key is the time of a later read."""
        self._clock = clock
        self._last_use_of = last_use_of
        self._dated_until = 0

    def date_reads(self, before: int) -> None:
        """Gives the keys in `reads` times just before this one, but no earlier than the last call did.

        The times differ, because entries with the same time are evicted together.
        """
        if before < self._dated_until <= self._clock.latest:  # a later one is from a clock that was ahead
            before = self._dated_until
        self._dated_until = before
        keys = [*self.reads]
        self.reads.difference_update(keys)  # not `clear`: other threads may have added more
        self.pending.update(zip(keys, range(before - len(keys), before), strict=True))

    def index_some(self, limit: int) -> None:
        """Moves up to `limit` pending reads into the index. Forgets reads of keys that are no cache entries."""
        self.by_use.sort()
        for key in [*islice(reversed(self.pending), limit)]:
            read_at = self.pending.pop(key)
            if last_use := self._last_use_of(key):
                self.by_use.mark(key, last_use, read_at)
        if not self.pending:
            self.pending = {}  # an emptied dict keeps its memory

    def read_at(self, key: bytes, last_use: int) -> int:
        """When a cache entry was last read at this node; 0 if it wasn't, or if the read has no time yet."""
        return self.pending.get(key) or self.by_use.mark_of(key, last_use)

    def on_written(self, key: bytes, old_use: int, new_use: int) -> None:
        """A key has another value, or none. A last use of 0 stands for no cache entry."""
        self.reads.discard(key)
        self.pending.pop(key, None)
        self.by_use.move(key, old_use, new_use)
        if new_use and self.reads:
            self.date_reads(new_use)

    def on_renewed(self, key: bytes, old_use: int, new_use: int) -> None:
        """A value has another last use. A later read at this node still counts."""
        read_at = self.read_at(key, old_use)
        self.by_use.move(key, old_use, new_use)
        if read_at > new_use:
            self.pending[key] = read_at
        else:
            self.pending.pop(key, None)
