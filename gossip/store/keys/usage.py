"""Measures the map's usage: bytes by key prefix (`prefixes.py`), the largest keys, and the bytes that can't be evicted.

Bytes are those that count against the store's limit: of keys, values and attributes, without tombstones and pub/sub.

Invariants:

- No whole IDs: a key may be a session ID, so a prefix holds only short words of letters, or very short numbers. The
  largest keys are named in full, so only clients that may read the map should see them.
- Bounded: the walk keeps at most `MAX_GROUPS` prefixes, however many there are, and takes no lock.
"""

import heapq
import math
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

from gossip.store.entries.attributes import is_kept
from gossip.store.entries.entry import Entry, entry_size
from gossip.store.keys.prefixes import key_prefix
from gossip.store.store import Store

MAX_GROUPS = 2_000
"""Number of prefixes that are counted at a time. Beyond it, the smaller half is forgotten. So the figures of small
prefixes may be too low in a map with more prefixes than this."""

_BATCH_KEYS = 250
"""Number of keys that are measured between two releases of the GIL, in about a millisecond."""


@dataclass(slots=True)
class KeyTotals:
    """The totals of some keys: of one prefix, or of the whole map."""

    prefix: bytes = b""
    """The keys' prefix; empty for the keys of database 0 that have none."""
    keys: int = 0
    size: int = 0
    """Bytes that the keys count against the store's limit."""
    unevictable_size: int = 0
    """The part of `size` that LRU eviction can't free."""
    kept_size: int = 0
    """The part of `unevictable_size` that kept values take (`gossip.store.retention.kinds`)."""

    @property
    def fixed_size(self) -> int:
        """The part of `unevictable_size` that fixed values take."""
        return self.unevictable_size - self.kept_size

    def add(self, size: int, is_evictable: bool, is_kept: bool) -> None:
        """Counts one more key."""
        self.keys += 1
        self.size += size
        if not is_evictable:
            self.unevictable_size += size
            self.kept_size += size * is_kept


class LargeKey(NamedTuple):
    """One of the keys with the largest values."""

    value_bytes: int
    key: bytes
    is_evictable: bool


class Usage(NamedTuple):
    """The result of `measure_usage`. It is not a snapshot: keys may change during the walk."""

    total: KeyTotals
    prefixes: list[KeyTotals]
    """The prefixes with the most bytes, the largest first."""
    largest: list[LargeKey]
    """The keys with the largest values, the largest first."""
    is_complete: bool
    """Whether the walk has seen all keys."""


def measure_usage(store: Store, top: int = 20) -> Usage:
    """Walks the store, and returns its usage with the `top` largest prefixes and keys.

    Takes a few seconds per million keys.
    """
    return next(walk_usage(store, math.inf, top))


def walk_usage(store: Store, step_keys: float, top: int = 20) -> Iterator[Usage]:
    """Walks the store in steps of about `step_keys`, and yields after each step the usage of the keys so far."""
    total, groups, largest = KeyTotals(), dict[bytes, KeyTotals](), list[LargeKey]()
    cursor, step_end = 0, step_keys
    while True:
        keys, cursor = store.listing.scan(cursor, _BATCH_KEYS)
        for key, entry, size in _measure(store, keys):
            prefix, is_evictable = key_prefix(key), entry.is_evictable
            is_kept_value = store.small_kinds.is_enabled and is_kept(entry.attributes)
            if prefix not in groups:
                if len(groups) >= MAX_GROUPS:
                    groups = {group.prefix: group for group in _largest_groups(groups, MAX_GROUPS // 2)}
                groups[prefix] = KeyTotals(prefix)
            groups[prefix].add(size, is_evictable, is_kept_value)
            total.add(size, is_evictable, is_kept_value)
            value_bytes = len(entry.value or b"")
            if len(largest) < top:
                heapq.heappush(largest, LargeKey(value_bytes, key, is_evictable))
            elif value_bytes > largest[0].value_bytes:
                heapq.heapreplace(largest, LargeKey(value_bytes, key, is_evictable))
        if not cursor or total.keys >= step_end:
            yield Usage(total, _largest_groups(groups, top), sorted(largest, reverse=True), is_complete=not cursor)
            step_end = total.keys + step_keys
        if not cursor:
            return
        time.sleep(0)


def _measure(store: Store, keys: list[bytes]) -> list[tuple[bytes, Entry, int]]:
    """Returns (key, entry, bytes) for each of the keys that has a value."""
    return [(key, entry, stored_bytes(store, key, entry)) for key in keys if (entry := store.get(key))]


def _largest_groups(groups: dict[bytes, KeyTotals], count: int) -> list[KeyTotals]:
    return heapq.nlargest(count, groups.values(), key=lambda group: (group.size, group.prefix))


def stored_bytes(store: Store, key: bytes, entry: Entry) -> int:
    """Returns the bytes that a key counts against the store's limit. `entry` is the key's entry as clients see it."""
    if key not in store.counters.keys:
        return entry_size(key, entry)
    parts = store.get_all_stored(store.counters.entry_keys(key))
    return sum(entry_size(part_key, part) for part_key, part in parts if part.value is not None)
