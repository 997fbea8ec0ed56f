"""Scans and counts a store's keys, as clients name them.

A key is *listed* while its entry has a value, or it is a counter. That includes a value that has expired or was flushed
until the sweep removes it, so callers read a key before they show it.

Invariants:

- Stateless cursors: a cursor is the index of a Merkle leaf, and a step of a scan returns the keys of the leaves from
  its cursor up to the next. So any node can continue a scan, and a key that is listed throughout is returned once.
- Counters by name: a counter belongs to the leaf of its own key, although its shards are stored in other leaves.
- Prefixes cost by their keys: a step finds its keys in the leaves, or among those that the sorted index has for a
  prefix, whichever is cheaper. Both ways give the same keys for the same leaves.
"""

import math
from collections.abc import Iterable

from gossip.store.counters.pn_counter import client_key
from gossip.store.entries.entry import INTERNAL, Entry
from gossip.store.keys.databases import DATABASES, FIRST_PREFIX_BYTE, database_prefix, prefix_of_database
from gossip.store.keys.key_filter import ALL_KEYS, KeyFilter
from gossip.store.keys.key_index import SortedKeys
from gossip.store.merkle import LEAVES, keys_of_leaves, leaf_index
from gossip.store.table import Table

MAX_SCAN_KEYS = 1_000
"""The most keys that a client may ask for in one step of a scan."""

MAX_EXAMINED = 10_000
"""Number of keys after which a step of a scan returns although it has found too few. That takes a few milliseconds. A
store of no more entries needs no index for prefixes."""

PREFIX_STEPS = 32
"""Number of steps in which a scan by prefix aims to finish, even if it asks for fewer keys in each. Each step goes
through all keys with the prefix, so steps of a fixed size would make the scan quadratic."""

_LEAVES_PER_BUCKET = 16
"""Number of Merkle leaves whose counters share a list. A list for each leaf would take several megabytes."""


class KeyListing:
    """The listed keys of a store. Only `on_change` and `count` need the store's lock held."""

    def __init__(self, table: Table, counter_keys: dict[bytes, tuple[bytes, ...]]) -> None:
        self._table = table
        self._counter_keys = counter_keys
        self.sorted = SortedKeys(table, counter_keys)
        self._counts = dict.fromkeys(map(prefix_of_database, range(DATABASES)), 0)
        """Number of listed keys, by the prefix of their database."""
        self._counter_count = 0
        """Number of counters in `_counter_buckets`."""
        self._counter_buckets: dict[int, list[bytes]] = {}
        """The keys of counters, by their leaf's index divided by `_LEAVES_PER_BUCKET`."""

    @property
    def total(self) -> int:
        """Number of listed keys in all databases."""
        return sum(self._counts.values())

    def count(self, database: bytes) -> int:
        """Returns the number of listed keys in the database with this prefix."""
        return self._counts[database]

    # Scanning

    def scan(self, cursor: int, count: int, wanted: KeyFilter = ALL_KEYS) -> tuple[list[bytes], int]:
        """Returns about `count` wanted keys from the leaf `cursor` on, unordered, and the next cursor; 0 at the end.

        A selective filter may give fewer keys, or none. A prefix may give more, up to about `MAX_SCAN_KEYS`.
        """
        entries = self._table.entries
        with_prefix = None
        if wanted.prefix and entries > MAX_EXAMINED:
            # With the index, a scan of n keys examines n * n / MAX_SCAN_KEYS keys. Without it, it examines all entries.
            with_prefix = self.sorted.with_prefix(wanted.prefix, limit=math.isqrt(entries * MAX_SCAN_KEYS))
        if with_prefix is None:
            found, stop = self._walk_leaves(cursor, count, wanted)
        else:
            count = max(count, min(len(with_prefix) // PREFIX_STEPS, MAX_SCAN_KEYS))
            stop = cursor + _leaves_for(count, len(with_prefix))
            found = wanted.select(keys_of_leaves(with_prefix, cursor, stop))
        if len(found) > count:
            stop = sorted(map(leaf_index, found))[count - 1] + 1
            found = keys_of_leaves(found, cursor, stop)
        return found, stop if stop < LEAVES else 0

    def _walk_leaves(self, cursor: int, count: int, wanted: KeyFilter) -> tuple[list[bytes], int]:
        """Returns the wanted keys of some leaves from `cursor` on, roughly `count`, and the first leaf after those."""
        found: list[bytes] = []
        stop, examined = cursor, 0
        while stop < LEAVES and 2 * len(found) < count and examined < MAX_EXAMINED:
            batch = max(count, min(examined, MAX_SCAN_KEYS))
            first, stop = stop, min(LEAVES, stop + _leaves_for(batch, self._table.entries))
            examined += batch
            # Counters come first: a write that ends a counter stores its plain entry before it removes the shards.
            counters = keys_of_leaves(wanted.select(self._counters_near(first, stop)), first, stop)
            keys = [key for key in wanted.select(self._table.keys_in(first, stop)) if key[0] != INTERNAL]
            found += dict.fromkeys(counters + keys) if counters else keys
        return found, stop

    def _counters_near(self, first: int, stop: int) -> Iterable[bytes]:
        """Returns the keys of the counters of the leaves from `first` up to `stop`, and some of nearby leaves."""
        keys: list[bytes] = []
        if self._counter_count:
            for bucket in range(first // _LEAVES_PER_BUCKET, (stop - 1) // _LEAVES_PER_BUCKET + 1):
                keys += self._counter_buckets.get(bucket, ())
        return keys

    # Following the table

    def on_change(self, key: bytes, old: Entry | None, new: Entry | None) -> None:
        """Notes that a key's entry was stored or removed. The index of counter shards must know of it already."""
        if key[0] != INTERNAL:
            is_listed = new is not None and new.value is not None
            if is_listed == (old is not None and old.value is not None) or key in self._counter_keys:
                return
        elif len(self._counter_keys) == self._counter_count:
            return
        else:
            is_listed = len(self._counter_keys) > self._counter_count
            key = self._add_counter() if is_listed else self._remove_counter(client_key(key))
            if (plain := self._table.find(key)) and plain.value is not None:
                return
        self._counts[database_prefix(key) if key[0] == FIRST_PREFIX_BYTE else b""] += 1 if is_listed else -1
        self.sorted.update(key, is_listed)

    def _add_counter(self) -> bytes:
        """Files the newest counter under its leaf, and returns its key."""
        key = next(reversed(self._counter_keys))  # shares that object, where `client_key` would make a copy
        self._counter_buckets.setdefault(leaf_index(key) // _LEAVES_PER_BUCKET, []).append(key)
        self._counter_count += 1
        return key

    def _remove_counter(self, key: bytes) -> bytes:
        """Forgets a counter whose last shard is gone, and returns its key."""
        self._counter_buckets[leaf_index(key) // _LEAVES_PER_BUCKET].remove(key)
        self._counter_count -= 1
        return key


def _leaves_for(count: int, total: int) -> int:
    """Returns the number of Merkle leaves that hold about `count` of `total` keys; at least 1."""
    return math.ceil(LEAVES * count / max(total, 1))
