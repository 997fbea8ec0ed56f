"""The table: a lock-guarded dict from keys to entries, with its size totals and its Merkle tree.

There is one small dict for each leaf of the Merkle tree, so listing a leaf needs no second index of the keys. The table
knows none of the store's features, such as expiry, eviction and counters. They take part through `Hooks`.

A *pass* is a job that goes through all entries in batches: a cache flush, or a clock repair. An entry is *hidden* if a
pass has yet to remove it. A key is *dirty* if it has changed since it was hashed into the Merkle tree.

Invariants:

- Lock-free reads: a read is two atomic lookups and returns an immutable entry. Methods that change the table are called
  with the lock held, unless they say otherwise.
- Packed entries: a small entry is stored as one `bytes` object once its key is no longer dirty, and each read then
  makes a new `Entry` of it. So compare entries with `==`, never with `is`. No other module sees the packed form.
- One write path: every change goes through `Table.set`, which calls the hook `on_change`.
- Lazy hashing: changed keys are hashed when the Merkle tree is read, or when many keys have changed. So a hot key is
  hashed once per update of the tree, however often it has changed.
"""

import struct
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from itertools import batched, compress
from typing import NamedTuple
from zlib import crc32

from gossip.clock import MICROS, HybridClock, UnixMicros
from gossip.config.settings import default_of
from gossip.store.entries.entry import INTERNAL, Entry, new_entry
from gossip.store.hooks import Hooks
from gossip.store.merkle import (
    FANOUT,
    FIRST_LEAF,
    LEAF_SHIFT,
    LEAVES,
    MIN_HASHED_WRITE_BYTES,
    ROOT,
    HashedWrite,
    MerkleTree,
    fingerprint,
    leaf_indexes,
)
from gossip.store.outbox import Outbox
from gossip.store.recent import RecentKeys

LOCK_BATCH_SIZE = 100
"""Entries that a long job, such as expiry or a merge, handles per acquisition of the store's lock. That takes about 0.5
ms, so writers hardly wait."""

REST_SECONDS = 0.002
"""The pause between two batches of a long sweep. A command takes the lock many times, and would otherwise wait for
another batch each time."""

MIN_ENTRY_LIMIT = 1_000
"""Number of entries that a store may hold however small its byte limit is. They take a third of a megabyte."""

PEER_ALLOWANCE = 2
"""Multiple of the store's limits up to which entries of peers are accepted, while writes of clients stop at the limits.
Without this slack, nodes that filled up during a network partition could not converge."""

MAX_DIRTY_KEYS = 100
"""Number of keys that may be dirty. Hashing them takes 0.3 ms."""

LARGE_VALUE_BYTES = 4096
"""Size from which an entry counts towards `MAX_DIRTY_BYTES`. `MAX_DIRTY_KEYS` alone bounds the smaller entries."""

MAX_DIRTY_BYTES = 4 * 1024 * 1024
"""Bytes of large entries that may wait to be hashed into the Merkle tree. Hashing them takes 10 ms.

A value that is rewritten doesn't count at its own write. A large collection would otherwise be hashed at each change,
with the lock held. Writes to other keys can still cause its hashing.
"""

_LEAVES_PER_BRANCH = LEAVES // FANOUT
"""Number of leaves below each child of the Merkle tree's root."""

MAX_PACKED_VALUE_BYTES = 512
"""Size of the largest value whose entry is packed. Packing saves about 170 bytes, the overhead of the entry's five
objects, but each read then copies the value."""

type _Stored = bytes | Entry
"""An entry as a leaf holds it. The packed form is a format byte, the stamp, the origin, the attributes and the value.
The format byte is the length of the attributes, plus `_TOMBSTONE` for a tombstone."""

_TOMBSTONE = 128
_HEADS = [struct.Struct(f"<xQQ{length}s") for length in range(_TOMBSTONE)] * 2
"""By format byte: decodes (stamp, origin, attributes) in one call."""
_pack_head = struct.Struct("<BQQ").pack


def _pack(entry: Entry) -> _Stored:
    """Returns the form in which a leaf holds an entry that isn't dirty."""
    stamp, origin, value, attributes = entry
    length = len(attributes)
    if length >= _TOMBSTONE:
        return entry
    if value is None:
        return _pack_head(length + _TOMBSTONE, stamp, origin) + attributes
    return _pack_head(length, stamp, origin) + attributes + value if len(value) <= MAX_PACKED_VALUE_BYTES else entry


def _unpack(stored: _Stored) -> Entry:
    """Returns the entry that a leaf holds in this form."""
    if not isinstance(stored, bytes):
        return stored
    form = stored[0]
    head = _HEADS[form]
    stamp, origin, attributes = head.unpack_from(stored)
    return new_entry((stamp, origin, stored[head.size :] if form < _TOMBSTONE else None, attributes))


class StoreLimits(NamedTuple):
    """The limits on a store's size, on clock skew, and on how long tombstones are kept."""

    store_bytes: int = default_of("max_store_bytes")
    """Maximum bytes of all keys, values and attributes together."""
    value_bytes: int = default_of("max_value_bytes")
    """Maximum bytes of a value that a client of this node writes."""
    skew_micros: int = round(default_of("max_clock_skew") * MICROS)
    """Microseconds by which the timestamp of a peer's entry may be ahead of this node's wall clock."""
    tombstone_micros: int = round(default_of("tombstone_ttl") * MICROS)
    """Microseconds for which a tombstone is kept, unless tombstones take more than their share of the store."""
    min_tombstone_micros: int = 300 * MICROS
    """Microseconds for which a tombstone is kept at least, unless `tombstone_micros` is less or the store is full."""
    peer_value_bytes: int = 16 * 1024 * 1024
    """Maximum bytes of a value from a peer. It is the most that `value_bytes` can be set to, so that nodes with
    different settings hold the same entries."""

    @property
    def entries(self) -> int:
        """Maximum number of entries: one per 64 bytes of `store_bytes`, which bounds the overhead of tiny entries."""
        return max(MIN_ENTRY_LIMIT, self.store_bytes // 64)

    @property
    def memory_bytes(self) -> int:
        """Bytes of estimated memory, overhead included, that the store may take before it evicts cache entries.

        `docs/operate/sizing.md` derives a pod's memory limit from this. A store without cache entries reaches its byte
        or entry limit first.
        """
        return 350 * MIN_ENTRY_LIMIT + 6 * self.store_bytes


class Table:
    """All entries of a node by key, including tombstones and internal entries."""

    def __init__(self, node_id: int, clock: HybridClock, limits: StoreLimits) -> None:
        self.node_id = node_id
        """This node's ID, which is recorded as the writer in each entry written here."""
        self.clock = clock
        self.limits = limits
        self.max_entries, self.max_bytes = limits.entries, limits.store_bytes
        self.lock = threading.Lock()
        self.read_mutex = threading.RLock()
        """Each read of a client holds this, so whoever holds it can change several entries without a client seeing a
        part of the change. Take it before `lock`, never after."""
        self.hooks = Hooks()
        self.entries = 0
        """Number of stored entries. It includes tombstones and internal entries, so it is not the number of keys."""
        self.total_bytes = 0
        """Bytes of the keys, values and attributes of all stored entries."""
        self.is_draining = False
        """Whether the node is about to stop, so that clients may no longer write."""
        self.outbox = Outbox(self.lock)
        """The keys that were written here and have not been sent to peers yet."""
        self.recent = RecentKeys()
        self.running_passes: set[object] = set()
        """The owner of each running pass."""
        self._has_hidden = False
        self.merkle_tree = MerkleTree()
        self.hashed_changes = 0
        """Number of changed keys that were hashed into the Merkle tree since the start."""
        self._leaves: list[dict[bytes, _Stored] | None] = [None] * LEAVES
        """The entries of each Merkle leaf. This is a list, because resizing a dict would copy megabytes at a time."""
        self._dirty: dict[bytes, Entry | None] = {}
        """The dirty keys, each with the old entry that the Merkle tree still includes."""
        self._dirty_bytes = 0
        """The most bytes that hashing the dirty keys reads, counting only keys whose old or new entry has at least
        `LARGE_VALUE_BYTES`. Both entries count, because the old one is hashed out of the tree."""
        self._hashed_writes: dict[bytes, HashedWrite] = {}
        """The hash of each value of at least `MIN_HASHED_WRITE_BYTES` that the Merkle tree includes, by key."""

    def set_hooks(self, hooks: Hooks) -> None:
        """Lets features take part in the table, its merges and its diffs. Call this while the table is empty."""
        self.hooks = hooks

    # Reading

    def find(self, key: bytes) -> Entry | None:
        """Returns the key's stored entry, which may be a tombstone or expired; None if the key has no entry."""
        # `leaf_index` and `_unpack` are inlined here, because each read and write runs this.
        leaf = self._leaves[crc32(key) >> LEAF_SHIFT]
        stored = leaf.get(key) if leaf else None
        if not isinstance(stored, bytes):
            return stored
        form = stored[0]
        head = _HEADS[form]
        stamp, origin, attributes = head.unpack_from(stored)
        return new_entry((stamp, origin, stored[head.size :] if form < _TOMBSTONE else None, attributes))

    def find_all(self, keys: Iterable[bytes]) -> list[tuple[bytes, Entry]]:
        """Returns (key, stored entry) for each of the keys that has an entry, in the order of `keys`."""
        leaves = self._leaves
        found = []
        unpacked: dict[bytes, Entry] = {}  # a client that repeats a key must not multiply its value
        for key in keys:
            leaf = leaves[crc32(key) >> LEAF_SHIFT]
            if leaf and (stored := leaf.get(key)):
                if isinstance(stored, bytes):
                    stored = unpacked.get(key) or unpacked.setdefault(key, _unpack(stored))
                found.append((key, stored))
        return found

    def read(self, key: bytes) -> Entry | None:
        """Returns the result of `find`, unless that entry is hidden."""
        # The flag is read first, because a pass may remove the entry and end right after the lookup.
        if not self._has_hidden:
            return self.find(key)
        entry = self.find(key)
        return None if entry is None or self.hooks.is_hidden(entry) else entry

    def read_all(self, keys: Iterable[bytes]) -> list[tuple[bytes, Entry]]:
        """Returns the result of `find_all`, without hidden entries."""
        return self._without_hidden(self.find_all(keys)) if self._has_hidden else self.find_all(keys)

    def items(self, subtree: int = ROOT, first: int = 0) -> Iterator[tuple[bytes, Entry]]:
        """Yields (key, entry) for a Merkle subtree, except hidden entries. Takes the lock itself.

        The walk begins `first` / 65,536 of the way through the subtree, and wraps around. Each leaf is a snapshot; the
        whole is not.
        """
        self.hooks.before_walk(subtree)
        self.sync_merkle_tree()
        for index in self._occupied_leaves(subtree, first):
            with self.lock:
                items = self.leaf_items(index)
                if self._has_hidden:
                    items = self._without_hidden(items)
            yield from items

    def _without_hidden(self, items: list[tuple[bytes, Entry]]) -> list[tuple[bytes, Entry]]:
        return [(key, entry) for key, entry in items if not self.hooks.is_hidden(entry)]

    def leaf_items(self, index: int) -> list[tuple[bytes, Entry]]:
        """Returns (key, stored entry) for each key of a Merkle leaf. Needs no lock."""
        leaf = self._leaves[index]
        return [(key, _unpack(stored)) for key, stored in leaf.copy().items()] if leaf else []

    def _occupied_leaves(self, subtree: int, first: int) -> Iterator[int]:
        """Yields the index of each non-empty leaf in the order of `items`. The Merkle tree must be up to date."""
        indexes = leaf_indexes(subtree)
        begin = indexes.start + first * len(indexes) // LEAVES
        for start, stop in ((begin, indexes.stop), (indexes.start, begin)):
            while start < stop:
                branch = start // _LEAVES_PER_BRANCH
                end = min(stop, (branch + 1) * _LEAVES_PER_BRANCH)
                if self.merkle_tree.fingerprint(1 + branch):  # skips an empty subtree, whose Merkle hash is 0
                    yield from compress(range(start, end), self._leaves[start:end])
                start = end

    def keys_in(self, first: int, stop: int) -> list[bytes]:
        """Returns the keys of the Merkle leaves from `first` up to `stop`, internal ones too. Needs no lock."""
        keys: list[bytes] = []
        for leaf in filter(None, self._leaves[first:stop]):
            keys += leaf  # atomic, unlike a loop over the leaf
        return keys

    def keys_with_value(self, step: int = 1) -> Iterator[bytes]:
        """Yields the keys whose entry is no tombstone, except internal ones, unordered. Needs no lock.

        With a `step`, yields those of every `step`-th leaf only.
        """
        for leaf in filter(None, self._leaves[::step]):
            for key, stored in leaf.copy().items():
                has_value = stored[0] < _TOMBSTONE if isinstance(stored, bytes) else stored.value is not None
                if has_value and key[0] != INTERNAL:
                    yield key

    @property
    def max_time(self) -> UnixMicros:
        """The latest timestamp that peers accept now: the wall clock plus the allowed clock skew."""
        return self.clock.wall() + self.limits.skew_micros

    # Size

    def growth(self, key: bytes, value: bytes | None, attributes: bytes) -> tuple[int, int]:
        """Returns the (bytes, entries) by which the table would grow if the key got this value and these attributes."""
        size, old = len(value or b"") + len(attributes), self.find(key)
        return (size - len(old.value or b"") - len(old.attributes), 0) if old else (size + len(key), 1)

    def fits(self, new_bytes: int, new_entries: int, allowance: float = 1) -> bool:
        """Returns whether the table may grow by these bytes and entries, within `allowance` times its limits."""
        if new_entries and self.entries + new_entries > self.max_entries * allowance:
            return False
        return new_bytes <= 0 or self.total_bytes + new_bytes <= self.max_bytes * allowance

    def exempt(self, size: int, entries: int) -> None:
        """Stops counting these bytes and entries against the limits. Negative numbers count them again."""
        self.total_bytes -= size
        self.entries -= entries

    # Changing

    def set(self, key: bytes, new: Entry | None) -> None:
        """Replaces the key's entry. None removes the entry and leaves no tombstone."""
        # `leaf_index` and `entry_size` are inlined here, because each write runs this at each node.
        index = crc32(key) >> LEAF_SHIFT
        leaf = self._leaves[index]
        if leaf is None:
            leaf = self._leaves[index] = {}
        old = leaf.get(key)
        if isinstance(old, bytes):
            old = _unpack(old)
        if new is None:
            del leaf[key]
            if not leaf:
                self._leaves[index] = None  # otherwise short-lived keys would leave an empty dict in every leaf
            self.entries -= 1
        else:
            leaf[key] = new
        if old is None:
            self.entries += 1
        old_size = len(key) + len(old.value or b"") + len(old.attributes) if old else 0
        new_size = len(key) + len(new.value or b"") + len(new.attributes) if new else 0
        growth = new_size - old_size
        self.total_bytes += growth

        dirty = self._dirty
        has_too_many_bytes = False
        if new_size >= LARGE_VALUE_BYTES or old_size >= LARGE_VALUE_BYTES:
            self._dirty_bytes += max(0, growth) if key in dirty else old_size + new_size
            has_too_many_bytes = self._dirty_bytes - 2 * min(old_size, new_size) >= MAX_DIRTY_BYTES
        dirty.setdefault(key, old)
        if len(dirty) >= MAX_DIRTY_KEYS or has_too_many_bytes:
            self.hash_dirty_keys()
        self.hooks.on_change(key, old, new, growth)

    def set_and_replicate(self, key: bytes, entry: Entry) -> None:
        """Stores an entry that was made on this node, and queues its key for replication."""
        self.set(key, entry)
        self.recent.append(key)
        self.outbox.add(key)

    def write(self, key: bytes, value: bytes | None, attributes: bytes) -> Entry:
        """Stores a value, or a tombstone for None, with a new timestamp, and replicates it. Returns the new entry."""
        entry = new_entry((self.clock.issue(), self.node_id, value, attributes))
        self.set_and_replicate(key, entry)
        return entry

    def start_draining(self) -> None:
        """Sets `is_draining`."""
        self.is_draining = True

    def set_has_hidden(self, has_hidden: bool) -> None:
        """Says whether any entry may be hidden. Only then do reads call the hook `is_hidden`."""
        self._has_hidden = has_hidden

    def apply_passes(self, keys: Iterable[bytes]) -> None:
        """Lets the running passes handle these keys now, as they are about to be written."""
        if self.running_passes:
            for key in keys:
                self.hooks.before_write(key)

    def in_batches[T](
        self, items: Iterable[T], handle: Callable[[list[T]], object], size: int = LOCK_BATCH_SIZE
    ) -> None:
        """Calls `handle` with up to `size` items at a time.

        Takes the lock for each batch, and releases it in between.
        """
        for batch in map(list, batched(items, size)):
            with self.lock:
                handle(batch)
            self.hooks.after_change()
            if len(batch) < size:
                return
            time.sleep(0)  # yields the GIL; releasing the lock alone would not let waiting threads run

    # The Merkle tree

    def sync_merkle_tree(self) -> None:
        """Brings every level of the Merkle tree up to date with the entries.

        Takes the lock itself, if there is work.
        """
        if self._dirty or self.merkle_tree.pending:
            with self.lock:
                self.hash_dirty_keys()
                self.merkle_tree.propagate()

    def fingerprint_of(self, key: bytes, entry: Entry) -> int:
        """Returns an entry's fingerprint, without hashing a large value of the Merkle tree again. Needs no lock."""
        known = self._hashed_writes.get(key)
        return known.fingerprint(entry.attributes) if known and known.covers(entry) else fingerprint(key, entry)

    def checksum_of(self, key: bytes, entry: Entry) -> int:
        """Returns the CRC-32 of an entry's value, which is kept for a large value of the Merkle tree. Needs no lock."""
        known = self._hashed_writes.get(key)
        return known.checksum if known and known.covers(entry) else crc32(entry.value or b"")

    def hash_dirty_keys(self) -> None:
        """Hashes the changed keys into the leaves of the Merkle tree, and packs their entries."""
        deltas: dict[int, int] = {}
        large = self._hashed_writes
        for key, hashed_entry in self._dirty.items():
            index = crc32(key) >> LEAF_SHIFT
            leaf, subtree = self._leaves[index] or {}, FIRST_LEAF + index
            if len(leaf) <= 1:
                # `delta` is XORed into the leaf's hash. Starting from that hash cancels it, which saves hashing the
                # replaced entry; only the leaf's one entry, if any, is hashed.
                delta = self.merkle_tree.fingerprint(subtree)
                if leaf and key not in leaf:
                    [(only_key, stored)] = leaf.items()
                    delta ^= self.fingerprint_of(only_key, _unpack(stored))
            else:
                delta = deltas.get(subtree, 0)
                if hashed_entry is not None:
                    delta ^= self.fingerprint_of(key, hashed_entry)
            known = large.pop(key, None)
            if isinstance(entry := leaf.get(key), Entry):  # true unless the key is gone, as a dirty key is not packed
                if entry.value and len(entry.value) >= MIN_HASHED_WRITE_BYTES:
                    large[key] = known if known and known.covers(entry) else HashedWrite(key, entry)
                    delta ^= large[key].fingerprint(entry.attributes)
                else:
                    delta ^= fingerprint(key, entry)
                leaf[key] = _pack(entry)
            deltas[subtree] = delta
        self.merkle_tree.toggle(deltas)
        self.hashed_changes += len(self._dirty)
        self._dirty.clear()
        self._dirty_bytes = 0
