"""The entries by key, with everything that must stay in step with them: sizes, hash tree and the features of the store.

There is one small dict for each leaf of the hash tree. So listing a leaf costs only what the leaf holds, without a
second index of the keys.

Rule 1: reading takes two look-ups, each of them atomic, of immutable entries. It needs no lock. Methods that change
        something are called with the lock held, unless they say otherwise.
Rule 2: every change goes through `set`, which tells the features that need to know.
Rule 3: the hash tree learns of changed keys when somebody asks for it, or when many have changed. So a key that is
        written again and again, such as a counter, is hashed only once in between.
"""

import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import compress, islice
from typing import TYPE_CHECKING, NamedTuple, Protocol, TypeVar
from zlib import crc32

from gossip.clock import MICROS, HybridClock
from gossip.store.changes import Changes
from gossip.store.entry import PERMANENT, Entry, add_older_expiry, entry_size, last_expiry, new_entry
from gossip.store.gc_freeze import GarbageCollection
from gossip.store.merkle import FANOUT, FIRST_LEAF, LEAVES, ROOT, MerkleTree, fingerprint, places_below
from gossip.store.outbox import Outbox
from gossip.store.pn_counter import INTERNAL, client_key

if TYPE_CHECKING:
    from gossip.store.clock_repair import ClockRepair
    from gossip.store.counter_buffer import CounterBuffer
    from gossip.store.eviction import LruEvictor
    from gossip.store.expiry import Expiry
    from gossip.store.key_index import KeyListing

T = TypeVar("T")

SLICE = 100
"""Entries handled per acquisition of the lock, about 0.5 ms: writers hardly notice a merge of a million."""

MIN_ENTRY_LIMIT = 1_000
"""A store may always have this many entries, however small its limit is: they take a third of a megabyte."""

_BLOCK = LEAVES // FANOUT
"""The leaves below a child of the root."""

MAX_DIRTY_KEYS = 100
"""This many changed keys may wait for the hash tree: 0.3 ms of work for the next reader of it."""

LARGE_VALUE_BYTES, MAX_DIRTY_BYTES = 4096, 4 * 1024 * 1024
"""Values from the first size on are large. So many bytes of them may wait for the hash tree: 10 ms of work."""

TOMBSTONE_ALLOWANCE = 1.5
"""Values and tombstones together may take this multiple of the limits. Beyond it, tombstones are shed."""

RECENT_WRITES = 10_000
"""So many of its latest writes does a stopping node hand over first."""

MAX_FLUSHED = 1_000
"""So many flushed entries are removed before anybody compares the store with a peer's, in some milliseconds. If there
are more, the comparison is of no use, but it does no harm."""

ENTRY_OVERHEAD, CACHE_OVERHEAD, NUMBER_OVERHEAD = 220, 130, 110
"""What a million entries take at most besides keys, values and attributes, in bytes for each: any entry, and what is
added for a cache entry and for a number with parts. `bench/memory.py` measures them."""


class StoreLimits(NamedTuple):
    """What the store accepts."""

    store_bytes: int = 64 * 1024 * 1024
    """All keys, values and attributes together."""
    value_bytes: int = 1024 * 1024
    """One value."""
    skew_micros: int = 60 * MICROS
    """How far ahead of the wall clock the time of a peer's entry may be."""
    tombstone_micros: int = 24 * 3600 * MICROS
    """How long a tombstone is kept, unless there are too many."""
    min_tombstone_micros: int = 300 * MICROS
    """How long a tombstone is kept at least, unless `tombstone_micros` is shorter or the store needs the room."""

    @property
    def entries(self) -> int:
        """How many entries there may be: one for each 64 bytes of the store, as each takes more than that besides."""
        return max(MIN_ENTRY_LIMIT, self.store_bytes // 64)

    @property
    def memory_bytes(self) -> int:
        """The memory that the store may take before it evicts cache entries (see `Table.memory`).

        `docs/sizing.md` says which memory limit a pod needs for that. Without the cache, the other limits are reached
        first.
        """
        return 350 * MIN_ENTRY_LIMIT + 6 * self.store_bytes


class Extension(Protocol):
    """The owner of internal entries that are no part of the map and have a memory quota of their own."""

    tags: tuple[bytes, ...]
    """The type tags of its keys: their second byte."""

    def on_change(self, key: bytes, old: Entry | None, new: Entry | None) -> tuple[int, int]:
        """Notes a change of one of its entries, with the lock held. Returns the change in quota-exempt (bytes, entries)."""

    def after_change(self) -> None:
        """Called after merges and sweeps, once the lock is released."""


class Table:
    """All entries. `Store` adds the features, as each of them needs the table."""

    cache: "LruEvictor"
    clock_repair: "ClockRepair"
    counts: "CounterBuffer"
    expiry: "Expiry"
    listing: "KeyListing"
    numbers: dict[bytes, tuple[bytes, ...]]
    """The keys of numbers with parts, such as counters (see `CounterShards.prefixes`)."""

    def __init__(self, node_id: int, clock: HybridClock, limits: StoreLimits) -> None:
        self.node_id = node_id
        """Marks the writes of this node."""
        self.clock = clock
        self.limits = limits
        self.max_entries, self.max_bytes = limits.entries, limits.store_bytes
        self.lock = threading.Lock()
        self.entries = 0
        """Stored entries. Includes tombstones, and the parts of counters, so it is no count of keys."""
        self.total_bytes = 0
        """Bytes of keys, values and attributes."""
        self._batch_entries = self._batch_bytes = 0
        """The part of `entries` and `total_bytes` that is pub/sub batches beyond their own room."""
        self._uncounted = 0
        """How many more entries have a value than keys do: a number is one key, but has an entry for each part."""
        self.changes = Changes(self.lock)
        """The log of changes, for watchers."""
        self.outbox = Outbox(self.lock)
        """The keys written here that were not pushed to peers yet."""
        self.recent: deque[bytes] = deque(maxlen=RECENT_WRITES)
        """The keys last written here, the latest at the end. A node that stops has no time to look for them."""
        self._extension: Extension | None = None
        self.unsettled: set[object] = set()
        """The features for which something goes on for the whole store in slices (see `settle`)."""
        self.merkle_tree = MerkleTree()
        self.hashed = 0
        """How many changes the hash tree has learned of, since the start."""
        self.garbage = GarbageCollection()
        self.leaves: list[dict[bytes, Entry] | None] = [None] * LEAVES
        """A list, because a dict of the leaves would be copied, megabytes at a time, when keys come and go."""
        self._dirty: dict[bytes, Entry | None] = {}
        """Keys changed since the hash tree was updated, with the entry that it still includes."""
        self._dirty_bytes = 0
        """The size of large values among them: those that the hash tree includes, and the new ones."""

    def attach(self, extension: Extension) -> None:
        """Tells an extension about each change of its entries from now on."""
        self._extension = extension

    # Reading

    def find(self, key: bytes) -> Entry | None:
        """Returns the stored entry, which may be a tombstone or expired; None if there is none."""
        leaf = self.leaves[crc32(key) >> 16]  # `leaf_of`, inlined: each request comes here
        return leaf.get(key) if leaf else None

    def find_all(self, keys: Iterable[bytes]) -> list[tuple[bytes, Entry]]:
        """Returns those keys that have a stored entry, with it, in this order. Faster than `find` for many."""
        leaves = self.leaves
        found = []
        for key in keys:  # before Python 3.12, a comprehension would take much longer for a single key
            leaf = leaves[crc32(key) >> 16]
            entry = leaf.get(key) if leaf else None
            if entry is not None:
                found.append((key, entry))
        return found

    def items(self, subtree: int = ROOT, first: int = 0) -> Iterator[tuple[bytes, Entry]]:
        """Yields the entries of a subtree, leaf by leaf. `first` (0 to 65,535) says where in the subtree to begin.

        Each leaf is consistent; the whole is not a snapshot.
        """
        self.refresh()
        places = places_below(subtree)
        turn = places.start + first * len(places) // LEAVES
        for start, stop in ((turn, places.stop), (places.start, turn)):
            while start < stop:
                end = min(stop, start - start % _BLOCK + _BLOCK)
                if self.merkle_tree.fingerprint(1 + start // _BLOCK):
                    for place in compress(range(start, end), self.leaves[start:end]):
                        yield from self._items_of_leaf(place)
                start = end

    def _items_of_leaf(self, place: int) -> list[tuple[bytes, Entry]]:
        with self.lock:
            items = [*(self.leaves[place] or {}).items()]
            if self.cache.is_flushing:
                items = [item for item in items if not self.cache.is_flushed(item[1])]
        return items

    def keys(self, step: int = 1) -> Iterator[bytes]:
        """Yields all keys except internal ones, in no order, or those of one leaf in so many.

        Needs no lock, because copying a leaf is atomic.
        """
        return (key for leaf in self.leaves[::step] if leaf for key in [*leaf] if key[0] != INTERNAL)

    @property
    def key_count(self) -> int:
        """How many keys have a value, as clients see them."""
        return self.entries - self.expiry.tombstones.count - self._uncounted

    # Room

    @property
    def memory(self) -> int:
        """About how much memory the entries take, in bytes."""
        overhead = ENTRY_OVERHEAD * self.entries + CACHE_OVERHEAD * self.cache.count
        return self.total_bytes + overhead + NUMBER_OVERHEAD * len(self.numbers)

    @property
    def live(self) -> tuple[int, int]:
        """The bytes and entries of values. Only these count against the limits: no tombstones, no pub/sub batches."""
        tombstones = self.expiry.tombstones
        size = self.total_bytes - tombstones.size - self._batch_bytes
        return size, self.entries - tombstones.count - self._batch_entries

    @property
    def live_memory(self) -> int:
        """The part of `memory` that values take, in bytes."""
        size, entries = self.live
        return self.memory - (self.total_bytes - size) - ENTRY_OVERHEAD * (self.entries - entries)

    def growth(self, key: bytes, value: bytes | None, attributes: bytes) -> tuple[int, int]:
        """By how many bytes and keys the table grows if this is written."""
        size, old = len(value or b"") + len(attributes), self.find(key)
        return (size - len(old.value or b"") - len(old.attributes), 0) if old else (size + len(key), 1)

    def has_room(self, growth: int, new_keys: int, allowance: float = 1) -> bool:
        """Whether the table may grow by this many bytes and keys, within `allowance` times its limits."""
        if new_keys and self.entries + new_keys > self.max_entries * allowance:
            return False
        return growth <= 0 or self.total_bytes + growth <= self.max_bytes * allowance

    def has_room_for_values(self, growth: int, new_keys: int) -> bool:
        """Whether values may grow by this many bytes and keys within the limits."""
        size, entries = self.live
        if new_keys > 0 and entries + new_keys > self.max_entries:
            return False
        return growth <= 0 or size + growth <= self.max_bytes

    @property
    def has_room_for_tombstones(self) -> bool:
        """Whether all tombstones fit beside the values."""
        return self.has_room(1, 1, TOMBSTONE_ALLOWANCE) and self.memory <= self.cache.max_memory

    @property
    def max_time(self) -> int:
        """The latest time that peers accept."""
        return self.clock.wall() + self.limits.skew_micros

    # Changing

    def set(self, key: bytes, new: Entry | None) -> None:
        """Stores an entry in place of the old one. None removes the key, without a trace."""
        number = crc32(key) >> 16
        leaf = self.leaves[number]
        if leaf is None:
            leaf = self.leaves[number] = {}
        old = leaf.get(key)
        size = old_size = 0
        is_timed = False
        if new is None:
            del leaf[key]
            if not leaf:
                self.leaves[number] = None  # else keys that come and go would leave a dict in each leaf
            self.entries -= 1
        else:
            leaf[key] = new
            _, _, value, attributes = new
            size = len(key) + len(value or b"") + len(attributes)
            if attributes not in PERMANENT or value is None:
                is_timed = True
        if old is None:
            self.entries += 1
        else:
            _, _, value, attributes = old
            old_size = len(key) + len(value or b"") + len(attributes)
            if attributes not in PERMANENT or value is None:
                is_timed = True
        self.total_bytes += size - old_size
        dirty = self._dirty
        if size >= LARGE_VALUE_BYTES or old_size >= LARGE_VALUE_BYTES:
            self._dirty_bytes += old_size + size if key not in dirty else max(0, size - old_size)
        dirty.setdefault(key, old)
        if len(dirty) >= MAX_DIRTY_KEYS or self._dirty_bytes >= MAX_DIRTY_BYTES:
            self.update_hash_tree()
        if is_timed:
            self.expiry.on_change(key, old, new)
            self.cache.on_change(key, old, new, size - old_size)
        if self.changes.recording or self.listing.index is not None or key[0] == INTERNAL or key in self.numbers:
            self._tell(key, old, new)

    def _tell(self, key: bytes, old: Entry | None, new: Entry | None) -> None:
        """Tells everybody who needs to know of a change. `new` is None if the key was removed."""
        name = key if key[0] != INTERNAL else self._on_internal_change(key, old, new)
        if name is key and key in self.numbers:
            self._uncounted += _has_value(new) - _has_value(old)
        if not name:
            return
        self.listing.on_change(name, old, new)
        if new is None:
            return
        if self.changes.recording and (old is None or old[:3] != new[:3]):  # not if only the attributes differ
            self.changes.add(key, new)
        if name in self.numbers and (new.value is not None or name is key):
            self.counts.replace_outdated(name)

    def _on_internal_change(self, key: bytes, old: Entry | None, new: Entry | None) -> bytes:
        """Passes a change of an internal key on, and returns the key under which clients see it."""
        if self._extension is None or key[1:2] not in self._extension.tags:
            numbers = len(self.numbers)
            name = self.counts.on_change(key, old, new)
            self._uncounted += _has_value(new) - _has_value(old)
            if numbers != len(self.numbers):  # this was the first part or the last one
                self._uncounted += (len(self.numbers) - numbers) * (_has_value(self.find(name)) - 1)
            return name
        size, count = self._extension.on_change(key, old, new)
        self.total_bytes -= size
        self.entries -= count
        self._batch_bytes += _value_size(key, new) - _value_size(key, old) - size
        self._batch_entries += _has_value(new) - _has_value(old) - count
        return b""

    def set_next(self, key: bytes, entry: Entry) -> None:
        """Stores the next entry of this node under an internal key. It notes when the one before it expires."""
        old = self.find(key)
        if old:
            entry = entry._replace(attributes=add_older_expiry(entry.attributes, last_expiry(old)))
        self.set(key, entry)

    def send(self, key: bytes, entry: Entry) -> None:
        """Stores an entry that was written here, so that peers get it soon."""
        self.set(key, entry)
        self.recent.append(key)
        self.outbox.add(key)

    def write(self, key: bytes, value: bytes | None, attributes: bytes) -> None:
        """Writes a value or a tombstone, as a client of this node."""
        self.send(key, new_entry((self.clock.issue(), self.node_id, value, attributes)))

    def drop(self, key: bytes, old: Entry) -> None:
        """Removes a key without a trace. Watchers hear that it has no value any more."""
        self.set(key, None)
        if self.changes.recording and old.value is not None and client_key(key):
            self.changes.add(key, old._replace(value=None))

    def settle(self, keys: Iterable[bytes]) -> None:
        """Does for these keys what goes on for the whole store in slices, because they are about to change."""
        if self.unsettled:
            for key in keys:
                self.clock_repair.settle(key)
                self.cache.settle(key)

    def in_slices(self, items: Iterable[T], act: Callable[[list[T]], object], size: int = SLICE) -> None:
        """Passes the items on with the lock held, up to `size` at a time. Other threads run in between."""
        source = iter(items)
        while batch := list(islice(source, size)):
            with self.lock:
                act(batch)
            self.after_change()
            if len(batch) < size:
                return
            time.sleep(0)  # lets waiting threads run; releasing the lock alone does not

    def after_change(self) -> None:
        """Does what must wait until the lock is released. Call this without it."""
        self.garbage.on_writes(self.hashed)
        self.cache.make_room()
        self.changes.notify()
        if self._extension:
            self._extension.after_change()

    # The hash tree

    @property
    def needs_sweep(self) -> bool:
        """Whether values have expired that the hash tree still includes. They may be many."""
        return self.expiry.is_due(self.clock.wall()) or self.cache.is_due()

    def refresh(self) -> None:
        """Brings the hash tree up to date with what was counted in memory, and with what has expired.

        Takes the lock itself, if there is something to do.
        """
        self.counts.write_all()
        if self.needs_sweep:
            self.expiry.sweep(MAX_FLUSHED)
        if self._dirty or self.merkle_tree.unsettled:
            with self.lock:
                self.update_hash_tree()
                self.merkle_tree.settle()

    def update_hash_tree(self) -> None:
        """Tells the hash tree which keys have changed."""
        changes: dict[int, int] = {}
        for key, included in self._dirty.items():
            number = crc32(key) >> 16
            leaf = self.leaves[number] or {}
            if len(leaf) <= 1:  # usual in a small store: the tree knows the rest, so the old entry is not hashed again
                change = self.merkle_tree.fingerprint(FIRST_LEAF + number)
                for item in leaf.items():
                    change ^= fingerprint(*item)
            else:
                change = changes.get(FIRST_LEAF + number, 0)
                if key in leaf:
                    change ^= fingerprint(key, leaf[key])
                if included is not None:
                    change ^= fingerprint(key, included)
            changes[FIRST_LEAF + number] = change
        self.merkle_tree.toggle(changes)
        self.hashed += len(self._dirty)
        self._dirty.clear()
        self._dirty_bytes = 0


def _value_size(key: bytes, entry: Entry | None) -> int:
    return entry_size(key, entry) if entry and entry.value is not None else 0


def _has_value(entry: Entry | None) -> bool:
    return entry is not None and entry.value is not None
