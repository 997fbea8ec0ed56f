"""A sorted index of keys, for listings. It is a sequence of sorted lists of bounded length.

Adding, removing and finding a key cost two bisections and a move within one short list, as in Grant Jenks'
sortedcontainers.

Invariants:

- Built on demand: a store has no index until a client lists keys in order or by prefix, because the index makes each
  new key a third slower.
- Built without the lock: the first listing starts a thread that sorts all keys in steps of about a millisecond.
  Meanwhile, a set collects the keys that change. Afterwards, the store's lock guards the index.
"""

import gc
import heapq
import threading
from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterable
from itertools import chain
from operator import itemgetter

from gossip.store.table import Table

MAX_LIST_LENGTH = 2_000
"""Maximum number of keys in one sorted list of the index. A longer list is split in two."""

_last = itemgetter(-1)


class KeyIndex:
    """A set of keys, sorted by their bytes."""

    def __init__(self) -> None:
        self._lists: list[list[bytes]] = []

    def fill(self, keys: Iterable[bytes], sample: list[bytes]) -> None:
        """Fills this index, which must be empty, with many distinct keys. `sample` holds about one in 250 of the keys.

        Sorting all keys in one call would hold the GIL and stall all other threads. So the keys are distributed over
        short lists, by ranges taken from the sample, and each list is sorted on its own.
        """
        ends = sorted(sample)[::4]
        lists: list[list[bytes]] = [[] for _ in range(len(ends) + 1)]
        gc.collect()
        gc.freeze()  # otherwise the garbage collector would scan the millions of keys in these lists in one pause
        for key in keys:
            lists[bisect_left(ends, key)].append(key)
        for chunk in lists:
            chunk.sort()
        self._lists = [chunk for chunk in lists if chunk]

    def add(self, key: bytes) -> None:
        """Adds the key, unless the index has it already."""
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

    def with_prefix(self, prefix: bytes, limit: int) -> list[bytes] | None:
        """Returns the keys that begin with `prefix`, in order; None if there are more than `limit`."""

        def beginning(key: bytes) -> bytes:
            return key[: len(prefix)]

        first = bisect_left(self._lists, prefix, key=_last)
        last = bisect_right(self._lists, prefix, lo=first, key=lambda keys: beginning(keys[-1]))
        if sum(map(len, self._lists[first + 1 : last])) > limit:
            return None
        found: list[bytes] = []
        for keys in self._lists[first : last + 1]:
            found += keys[bisect_left(keys, prefix) : bisect_right(keys, prefix, key=beginning)]
        return found if len(found) <= limit else None


class SortedKeys:
    """A store's listed keys (see `gossip.store.keys.listing`) in order. Builds their index when it is first needed."""

    def __init__(self, table: Table, counter_keys: Collection[bytes]) -> None:
        self._table = table
        self._counter_keys = counter_keys
        self._index: KeyIndex | set[bytes] | None = None
        """The sorted index of keys; None until a client first lists keys. While the index is being built, the set of
        keys that have changed meanwhile."""
        self._full_index: KeyIndex | None = None
        """The sorted index of keys, once it is complete and may answer requests to list keys; None before."""

    def keys_from(self, first: bytes, limit: int, exclusive: bool = False) -> list[bytes]:
        """Returns up to `limit` sorted keys from `first` on, or after it if `exclusive`.

        The first call starts a thread that builds the sorted index, at about a million keys per second. Until the index
        is complete, each call scans all keys, which takes about 0.3 s per million.
        """
        if self._full_index:
            with self._table.lock:
                return self._full_index.keys_from(first, limit, exclusive)
        keys = chain(self._table.keys_with_value(), [*self._counter_keys])
        following = (key for key in keys if key > first or (key == first and not exclusive))
        # A key that is both in the table and among the counters is twice in `following`, so take twice the limit and
        # remove duplicates.
        found = sorted({*heapq.nsmallest(2 * limit, following)})
        self._start()
        return found[:limit]

    def with_prefix(self, prefix: bytes, limit: int) -> list[bytes] | None:
        """Returns the keys that begin with `prefix`; None if there are more than `limit`, or the index isn't ready.

        The first call starts the thread that builds the index.
        """
        if index := self.request_index():
            with self._table.lock:
                return index.with_prefix(prefix, limit)
        return None

    def request_index(self) -> KeyIndex | None:
        """Returns the index if it is complete. Otherwise has a thread build it, and returns None."""
        if self._full_index:
            return self._full_index
        self._start()
        return None

    def update(self, key: bytes, is_listed: bool) -> None:
        """Adds a key to the index or removes it, if there is an index. The caller holds the store's lock."""
        if self._index is None:
            return
        if is_listed or isinstance(self._index, set):  # the set collects each change
            self._index.add(key)
        else:
            self._index.discard(key)

    def _is_listed(self, key: bytes) -> bool:
        return key in self._counter_keys or ((entry := self._table.find(key)) is not None and entry.value is not None)

    def _start(self) -> None:
        """Starts the thread that builds the sorted index, unless it was started before."""
        with self._table.lock:
            if self._index is not None:
                return
            changed: set[bytes] = set()
            self._index = changed
        try:
            threading.Thread(target=self._build, args=(changed,), name="index", daemon=True).start()
        except RuntimeError:  # the process is at its thread limit, so the next request to list keys tries again
            self._index = None

    def _build(self, changed: set[bytes]) -> None:
        """Builds the sorted index without the lock, then applies the keys that `changed` meanwhile under the lock."""
        table, index = self._table, KeyIndex()

        def update(keys: list[bytes]) -> None:
            for key in keys:
                if self._is_listed(key):
                    index.add(key)
                else:
                    index.discard(key)

        try:
            # Sample the keys of every 251st Merkle leaf. A key's leaf comes from its CRC-32, which is linear, so a step
            # that is a power of two would pick similar keys. A prime step avoids that bias.
            sample = [*table.keys_with_value(251)]
            index.fill(table.keys_with_value(), sample)
            with table.lock:
                self._index = index
            table.in_batches([*changed, *self._counter_keys], update)
        except BaseException:
            self._index = None  # an incomplete sorted index of keys must not answer clients
            raise
        self._full_index = index
