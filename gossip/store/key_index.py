"""Sorted index of keys, for listings: sorted lists of bounded length, one after the other.

Adding, removing and finding a key cost two bisections and moving part of one short list, as in Grant Jenks'
sortedcontainers. The index has no lock: the store's lock guards it.

A store has no index until a client lists keys, because it would make each new key a third slower. The first listing
starts a thread that sorts all keys without the lock, in steps of about a millisecond. Meanwhile, a set notes which
keys have changed.
"""

import gc
import heapq
import threading
from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from itertools import chain
from operator import itemgetter

from gossip.store.entry import Entry
from gossip.store.pn_counter import INTERNAL, client_key
from gossip.store.table import Table

MAX_LIST_LENGTH = 2_000
"""A longer list is split in two."""

_last = itemgetter(-1)


class KeyIndex:
    """A set of keys, sorted by their bytes."""

    def __init__(self) -> None:
        self._lists: list[list[bytes]] = []

    def fill(self, keys: Iterable[bytes], sample: list[bytes]) -> None:
        """Adds many keys to an empty index, each of them once. `sample` has about one in 250 of them.

        Python can't run another thread while it sorts a list. So keys first go to short lists, by the ranges that the
        sample gives.
        """
        ends = sorted(sample)[::4]
        lists: list[list[bytes]] = [[] for _ in range(len(ends) + 1)]
        gc.collect()
        gc.freeze()  # the lists: the garbage collector would scan millions of keys in one go
        for key in keys:
            lists[bisect_left(ends, key)].append(key)
        for part in lists:
            part.sort()
        self._lists = [part for part in lists if part]

    def add(self, key: bytes) -> None:
        if not self._lists:
            self._lists = [[key]]
            return
        at = min(bisect_left(self._lists, key, key=_last), len(self._lists) - 1)
        keys = self._lists[at]
        position = bisect_left(keys, key)
        if keys[position : position + 1] == [key]:
            return
        keys.insert(position, key)
        if len(keys) > MAX_LIST_LENGTH:
            half = len(keys) // 2
            self._lists[at : at + 1] = [keys[:half], keys[half:]]

    def discard(self, key: bytes) -> None:
        """Removes the key if it is in the index."""
        at = bisect_left(self._lists, key, key=_last)
        if at == len(self._lists):
            return
        keys = self._lists[at]
        position = bisect_left(keys, key)
        if keys[position] == key:
            del keys[position]
        if not keys:
            del self._lists[at]

    def keys_from(self, first: bytes, limit: int, exclusive: bool = False) -> list[bytes]:
        """Returns up to `limit` keys from `first` on, in order. `first` itself is left out if `exclusive`."""
        find = bisect_right if exclusive else bisect_left
        found: list[bytes] = []
        for keys in self._lists[find(self._lists, first, key=_last) :]:
            start = find(keys, first) if not found else 0
            found += keys[start : start + limit - len(found)]
            if len(found) >= limit:
                break
        return found


class KeyListing:
    """Lists the keys of a store: those of entries, also of tombstones, and those of numbers."""

    def __init__(self, table: Table) -> None:
        self._table = table
        self.index: KeyIndex | set[bytes] | None = None
        """Learns of each key that comes or goes. None until somebody lists keys. While all keys are sorted, it is a set
        of those that have changed."""
        self._full_index: KeyIndex | None = None
        """The index, once it has all keys."""

    def keys_from(self, first: bytes, limit: int, exclusive: bool = False) -> list[bytes]:
        """Returns up to `limit` keys in order, from `first` on or after it. Keys of tombstones are among them.

        The first call starts a thread that sorts all keys, about a million per second. Then they are kept sorted. Until
        that is done, each call looks at all keys, which takes 0.2 s per million.
        """
        if self._full_index:
            with self._table.lock:
                return self._full_index.keys_from(first, limit, exclusive)
        keys = chain(self._table.keys(), [*self._table.numbers])
        following = filter(first.__lt__ if exclusive else first.__le__, keys)
        found = sorted({*heapq.nsmallest(2 * limit, following)})  # a number may have a plain entry as well
        self._start()
        return found[:limit]

    def scan(self, first_leaf: int, limit: int) -> tuple[list[bytes], int]:
        """Returns some keys, about `limit`, in no order, and where to go on; 0 at the end. Needs no lock.

        Keys without a value may be among them, and counters come more than once. All others that are there from the
        first call to the last come exactly once.
        """
        leaves, found = self._table.leaves, list[bytes]()
        for number in range(first_leaf, len(leaves)):
            if leaf := leaves[number]:
                found += [key if key[0] != INTERNAL else client_key(key) for key in [*leaf]]
                if len(found) >= limit:
                    return [*filter(None, found)], (number + 1) % len(leaves)
        return [*filter(None, found)], 0

    def on_change(self, key: bytes, old: Entry | None, new: Entry | None) -> None:
        """The store has another entry for a key that clients see, or none any more."""
        if isinstance(self.index, set):
            self.index.add(key)
        elif self.index is None:
            return
        elif new is None:
            if not self._is_listed(key):
                self.index.discard(key)
        elif old is None or old.value is None:
            self.index.add(key)

    def _is_listed(self, key: bytes) -> bool:
        return key in self._table.numbers or self._table.find(key) is not None

    def _start(self) -> None:
        """Starts the thread that sorts all keys, unless that was done before."""
        with self._table.lock:
            if self.index is not None:
                return
            changed: set[bytes] = set()
            self.index = changed
        try:
            threading.Thread(target=self._build, args=(changed,), name="index", daemon=True).start()
        except RuntimeError:  # the system allows no more threads now
            self.index = None

    def _build(self, changed: set[bytes]) -> None:
        """Sorts all keys without the lock. Then takes it, in slices, for those that were added or removed meanwhile."""
        table, index = self._table, KeyIndex()

        def update(keys: list[bytes]) -> None:
            for key in keys:
                (index.add if self._is_listed(key) else index.discard)(key)

        try:
            sample = [*table.keys(251)]  # a prime, because leaves with common bits have like keys
            index.fill(table.keys(), sample)
            with table.lock:
                self.index = index
            table.in_slices([*changed, *table.numbers], update)
        except BaseException:
            self.index = None  # an incomplete index must not be used
            raise
        self._full_index = index
