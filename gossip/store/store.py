"""The store: a lock-guarded map of entries with timestamps.

`Store` decides whether a client's write is made, and makes it. Each other feature has a module of its own: expiry, TTL
changes, the cache, numbers, listings, merging, and the correction of a clock. All features share the table of entries.

Rule 1: every change happens under the one lock, so stamps, entries and sizes always match.
Rule 2: plain reads take no lock.
Rule 3: no I/O and no logging under the lock. Long work takes it in short slices (`Table.in_slices`).
Rule 4: the stamp of a key never goes backwards while anything is stored for it.
Rule 5: public methods take the lock if they need it. Methods that begin with an underscore are called with the lock
        held, unless they say otherwise or only read.
"""

import time
from collections.abc import Callable, Collection, Mapping

from gossip.clock import HybridClock
from gossip.store.capacity import Capacity
from gossip.store.clock_repair import ClockRepair
from gossip.store.counter_buffer import CounterBuffer
from gossip.store.entry import (
    NEVER,
    NO_EVICT,
    PERMANENT,
    REVISED_SEED_TIME,
    SEED_TIME,
    Entry,
    effective_expiry,
    encode_attributes,
    encode_deleted,
    expiry_of,
    flags_of,
    has_value,
    is_flushable,
    new_entry,
    replace_expiry,
)
from gossip.store.errors import (
    ConditionFailed,
    IsCounter,
    NotANumber,
    OutOfRange,
    StoreDraining,
)
from gossip.store.eviction import Find, FindAll, LruEvictor
from gossip.store.expiry import Expiry
from gossip.store.key_index import KeyListing
from gossip.store.merge import Merger
from gossip.store.merkle import ROOT, fingerprint
from gossip.store.outbox import BULK_KEYS
from gossip.store.pn_counter import COUNTER, encode_part
from gossip.store.table import SLICE, Extension, StoreLimits, Table
from gossip.store.ttl import BaseMissing, plan_change, store_change

_FOR_GOOD = encode_attributes(NEVER)
"""Attributes of a tombstone that nodes keep for as long as possible: it is dropped some time after its expiry."""

Condition = Callable[[Entry | None], bool]
"""Decides whether a write is made, by the entry that a reader sees; None if there is no value."""


class Store:
    """All entries of this node. Safe to use from any thread.

    The features have methods that the rest of the program calls at the store. Python reads attributes a quarter slower
    if an object has more than 30 of them, so a store has fewer.
    """

    def __init__(self, node_id: int, clock: HybridClock | None = None, limits: StoreLimits | None = None) -> None:
        self._table = table = Table(node_id, clock or HybridClock(), limits or StoreLimits())
        self.lock, self._find = table.lock, table.find
        self.node_id, self.clock, self.limits = node_id, table.clock, table.limits
        self.changes, self.outbox = table.changes, table.outbox
        self.items, self.plain_keys = table.items, table.keys
        self.frozen = False
        """Whether writes of clients are refused, because the node is stopping."""

        self._counts = table.counts = CounterBuffer(table)
        self.flush_counters = self._counts.write_all
        self.counter_keys = table.numbers = self._counts.parts.prefixes
        """The keys of numbers with parts. `get` combines them; `get_stored` and `get_all_stored` don't."""

        self.expiry = table.expiry = Expiry(table)
        self.tombstones = self.expiry.tombstones
        """An expired value is among them from the next sweep on."""
        self.remove_expired, self.drop_before = self.expiry.sweep, self.expiry.drop_before

        self.cache = table.cache = LruEvictor(table, self._read_with)
        self._read_with(table.find, table.find_all)
        self.touch: Callable[[bytes], None] = self.cache.reads.add
        """Notes that a client has read a cache entry, which is evicted later then. Costs as much as adding to a set."""

        self.capacity = Capacity(table)
        self.clock_repair = table.clock_repair = ClockRepair(table)
        listing = table.listing = KeyListing(table)
        self.keys_from, self.scan = listing.keys_from, listing.scan
        merger = Merger(table)
        self.merge, self.replication_lag = merger.merge, merger.replication_lag

    # Reading

    def _read_with(self, find: Find, find_all: FindAll) -> None:
        self.get_stored = find
        self.get_all_stored = find_all

    @property
    def entries(self) -> int:
        return self._table.entries

    @property
    def key_count(self) -> int:
        """How many keys have a value. One that has expired counts until the next sweep."""
        return self._table.key_count

    @property
    def total_bytes(self) -> int:
        return self._table.total_bytes

    def get(self, key: bytes) -> Entry | None:
        """Returns the entry that a reader sees: the stored one if it has a value now, or a combined number."""
        if key not in self.counter_keys:
            stored = self.get_stored(key)
            return stored if has_value(stored, self.clock.wall()) else None
        while True:
            stored = self.get_stored(key)
            visible = self._visible(key, stored)
            if self.get_stored(key) is stored:  # otherwise a write may have come between two look-ups
                return visible

    def _visible(self, key: bytes, stored: Entry | None) -> Entry | None:
        if key in self.counter_keys:
            return self._counts.parts.read(key, stored)
        if stored is None or stored.value is None:
            return None
        expiry = effective_expiry(stored) if stored.attributes else 0
        return stored if not expiry or self.clock.wall() < expiry else None

    def is_flushable(self, key: bytes) -> bool:
        """Whether a client of memcached or Redis wrote the value, so that flushing their data deletes it."""
        entry = self._find(key)
        if entry and entry.value is not None and is_flushable(entry.attributes):
            return True
        return any(part.is_kept for part in [*self._counts.parts.of(key).values()])

    @property
    def needs_sweep(self) -> bool:
        """Whether `fingerprint` may take long, because values have expired."""
        return self._table.needs_sweep

    def fingerprint(self) -> int:
        """The fingerprint of all entries. Two stores with the same fingerprint hold the same."""
        self._table.refresh()
        return self._table.merkle_tree.fingerprint(ROOT)

    def summary(self, subtree: int) -> tuple[int, ...]:
        """The fingerprints of a subtree's 16 children, as they were at the last call of `fingerprint` or later."""
        return self._table.merkle_tree.summary(subtree)

    # Writing: what clients of this node do

    def put(self, key: bytes, value: bytes) -> bool:
        """Writes a value. Returns whether the key had none before. Raises like `write`."""
        return self.write(key, value)[1]

    def write(
        self, key: bytes, value: bytes, attributes: bytes = b"", condition: Condition | None = None
    ) -> tuple[Entry, bool]:
        """Writes a value with its attributes. Returns the new entry, and whether the key had no value before.

        Raises StoreFull, StoreFrozen or ConditionFailed; the store is then unchanged.
        """
        table = self._table
        with self.lock:
            if table.unsettled:
                table.settle([key])
            old = self._find(key)
            if attributes not in PERMANENT:
                attributes = self.expiry.add_past(key, old, attributes)
            visible = old
            if (old and (old.value is None or old.attributes not in PERMANENT)) or key in self.counter_keys:
                visible = self._visible(key, old)
            if condition and not condition(visible):
                raise ConditionFailed
            growth = len(key) + len(value) + len(attributes)  # or less: this is only the quick look
            if self.frozen or table.entries >= table.max_entries or table.total_bytes + growth > table.max_bytes:
                self._check_room({key: (value, attributes)})
            entry = new_entry((self.clock.issue(), self.node_id, value, attributes))  # `Table.write`, inlined
            table.set(key, entry)
            table.recent.append(key)
            self.outbox.add(key)
        if old is None:
            table.garbage.on_writes(table.hashed)
        if self.cache.count:
            self.cache.make_room()
        if self.changes.recording:
            self.changes.notify()
        return entry, visible is None

    def seed(self, items: Mapping[bytes, tuple[bytes, bytes]]) -> None:
        """Stores values to start with, each with its attributes. Call this once, while the store is empty.

        Raises StoreFull. Tombstones of these keys are kept for good, because a node that starts has the values again.
        """
        with self.lock:
            self._check_room(items)
            for key, item in items.items():
                # An expiry counts only within 30 years of the stamp.
                entry = Entry(REVISED_SEED_TIME if expiry_of(item[1]) else SEED_TIME, 0, *item)
                self._table.set(key, entry._replace(origin=fingerprint(key, entry)))
            self.tombstones.kept = items.keys()

    def put_all(self, items: Mapping[bytes, tuple[bytes, bytes]], condition: Condition | None = None) -> int:
        """Writes several values, each with its attributes, or none of them. Returns how many keys had no value.

        The condition must hold for each key. Raises like `write`.
        """
        table, expiry = self._table, self.expiry
        with self.lock:
            visible = self._see(items, condition)
            items = {
                key: (value, expiry.add_past(key, self._find(key), attributes))
                for key, (value, attributes) in items.items()
            }
            self._check_room(items)
            for key, item in items.items():
                table.write(key, *item)
            if len(items) >= BULK_KEYS:
                self.outbox.postpone(items)
        table.after_change()
        return [*visible.values()].count(None)

    def add(
        self,
        key: bytes,
        amount: int,
        attributes: bytes = b"",
        condition: Condition | None = None,
        mark: bytes = COUNTER,
        accepts: Callable[[int], bool] | None = None,
    ) -> int:
        """Changes this node's part of a number, and returns what readers then see. By default, adds to a counter.

        `mark` names the type of the number (see `gossip.store.pn_counter`). The attributes become those of the part. Without
        an expiry, it lasts as long as the number. Raises like `write`, NotANumber if the key has another value, and
        OutOfRange if `accepts` returns False for the new total.
        """
        with self.lock:
            if self.frozen:
                raise StoreDraining
            self._table.settle([key])
            plain = self._find(key)
            if condition and not condition(self._visible(key, plain)):
                raise ConditionFailed
            own_key = self._counts.parts.own_key(mark, key)
            is_kept = attributes == NO_EVICT
            expiry = expiry_of(attributes) if attributes and not is_kept else None
            added = self._counts.parts.add(key, own_key, amount, expiry, plain, is_kept)
            if added is None:
                raise NotANumber
            part, total = added
            if accepts and not accepts(total):
                raise OutOfRange
            if not self._counts.change(key, own_key, part):
                entry = encode_part(part)
                attributes = self.expiry.add_past(own_key, self._find(own_key), entry.attributes)
                entry = entry._replace(attributes=attributes)
                self._check_room({own_key: entry[2:]})
                self._table.send(own_key, entry)
            if part.is_cached:
                self.touch(key)
        self._table.after_change()
        return total

    def renew(self, key: bytes, expiry: int, condition: Condition | None = None) -> Entry | None:
        """Gives the current value another expiry. Returns the new entry, or None if there is no value.

        Raises like `change_attributes`, and HasParts.
        """

        def change(entry: Entry) -> bytes:
            if key in self.counter_keys:
                raise IsCounter
            return replace_expiry(entry.attributes, expiry)

        return self.change_attributes(key, change, condition)

    def change_attributes(
        self, key: bytes, change: Callable[[Entry], bytes], condition: Condition | None = None
    ) -> Entry | None:
        """Gives the current value the attributes that `change` returns. Returns the new entry, or None without a value.

        The change wins over the same value at other nodes, but not over a newer write or delete, and loses no
        increment. `write_of` and `version_of` return the same as before. `change` gets the entry that a reader sees,
        with only the attributes that clients decide. Raises like `write`.
        """
        with self.lock:
            now = self.clock.wall()
            visible = self._see([key], condition)[key]
            if visible is None:
                return None
            if self.frozen:
                raise StoreDraining
            try:
                entry = plan_change(self._table, key, visible, change, now)
            except BaseMissing:  # as if the change had come before the write
                return None
            if entry:
                self.capacity.check({key: entry[2:]})
                store_change(self._table, key, entry)
                # The new expiry may have passed already.
                visible = self._visible(key, entry) or entry._replace(value=visible.value)
            if flags_of(visible.attributes) is not None:
                self.touch(key)
        self._table.after_change()
        return visible

    def count_request(self, key: bytes, quota: int, seconds: int, cost: int = 1) -> tuple[bool, int, int]:
        """Counts a request if it is within a rate limit, and returns what `SharedHits.count` does.

        The hits are written to this node's entry when gossip reads the store next. So a busy limit costs no more than
        a look into a dict. Raises like `write`.
        """
        name = b"%d:%b" % (seconds, key)
        with self.lock:
            if self.frozen:
                raise StoreDraining
            if name not in self._counts.rate_limits.by_name:
                # A limit takes over twice the memory of a key. So half of the entries are reserved for the map.
                self.capacity.check_growth(len(name), 1 + self.limits.entries // 2)
            return self._counts.count_request(name, quota, seconds, cost)

    def delete(self, keys: Collection[bytes], condition: Condition | None = None, unseen: bool = False) -> int:
        """Writes a tombstone for each key that has a value, and returns their number. Raises like `write`.

        With `unseen`, it does so for keys without a value as well, because peers may have one.
        """
        with self.lock:
            if self.frozen:
                raise StoreDraining
            visible = self._see(keys, condition)
            deleted = [key for key, entry in visible.items() if entry or unseen]
            if unseen:
                self._check_room({key: (None, b"") for key in deleted if self._find(key) is None})
            for key in deleted:
                old, attributes = self._find(key), _FOR_GOOD
                if key not in self.tombstones.kept:
                    attributes = encode_deleted(old, self.expiry.last(key, old))
                self._table.write(key, None, attributes)
        self._table.after_change()
        return len(deleted)

    def flush_cache(self) -> None:
        """Removes all cache entries, here and on all other nodes. Raises StoreFrozen.

        Nobody reads them from now on, but they take memory for up to some seconds.
        """
        with self.lock:
            if self.frozen:
                raise StoreDraining
            now = self.clock.issue()
            is_flushed = self.cache.flush(now)
        while not is_flushed:  # nodes of earlier releases need tombstones
            with self.lock:
                keys = self.cache.oldest(SLICE, now)
            self.delete(keys)
            is_flushed = not keys
            time.sleep(0)
        self.changes.notify()

    def _see(self, keys: Collection[bytes], condition: Condition | None) -> dict[bytes, Entry | None]:
        """Returns what readers see under keys that are about to change. Raises ConditionFailed."""
        self._table.settle(keys)
        visible = {key: self._visible(key, self._find(key)) for key in keys}
        if condition and not all(map(condition, visible.values())):
            raise ConditionFailed
        return visible

    def _check_room(self, items: Mapping[bytes, tuple[bytes | None, bytes]]) -> None:
        """Raises StoreFrozen or StoreFull unless these can be written, each with its attributes."""
        if self.frozen:
            raise StoreDraining
        self.capacity.check(items)

    # Internal entries of other packages

    def attach(self, extension: Extension) -> None:
        """Tells an extension about each change of its entries from now on. Call this once, while the store is empty."""
        self._table.attach(extension)

    def write_internal(self, key: bytes, value: bytes, attributes: bytes) -> None:
        """Writes an entry of an extension, also while the node drains. The caller holds `lock`, and replicates it."""
        self._table.set_next(key, Entry(self.clock.issue(), self.node_id, value, attributes))

    # Sending

    def entry_keys(self, key: bytes) -> list[bytes]:
        """The keys of all entries that a write of this key may have changed: itself, and the parts of its number."""
        return [key, *self._counts.parts.keys_of(key)]

    def recent_writes(self) -> list[bytes]:
        """Returns the keys last written here, the latest first. A key may come several times."""
        return [*reversed(self._table.recent.copy())]

    def freeze(self) -> None:
        """Refuses writes from now on. All writes acknowledged before are complete when this returns."""
        with self.lock:
            self._counts.write()
            self.frozen = True

    def observe_time(self, latest: int) -> None:
        """Writes above this time of a peer's clock from now on, unless it is too far in the future.

        So a node that restarts with a slower clock writes above its own earlier stamps from its first contact on.
        """
        with self.lock:
            if latest <= self._table.max_time:
                self.clock.observe(latest)
