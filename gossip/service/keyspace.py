"""The keyspace: the only way from a front end (HTTP, Redis, memcached) to the keys in the store.

A front end parses a request, calls the keyspace, and encodes the result. So these rules hold for every protocol:

- Validation: only valid keys are written, and internal entries are never read (`keys.py`).
- LRU: reading a value counts as a use of it. Looking at its existence or TTL does not.
- Atomicity: an operation on several keys, and a transaction, is made whole or not at all, and no client of this node
  sees a part of it (`isolation.py`). Listings and flushes go through the keys in slices, and are no snapshots.
- Replication: each write is recorded, so that its reply can wait for the acks of peers (`replication.py`).

A method that raises WriteRefused has changed nothing.
"""

import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from itertools import chain, islice
from operator import eq
from typing import NamedTuple, TypeVar

from gossip.service.isolation import KeyLocks, Keys
from gossip.service.keys import check_key, is_internal, is_valid
from gossip.service.write_record import WriteRecord
from gossip.store.entry import Entry, has_value
from gossip.store.errors import ConditionFailed, StoreDraining
from gossip.store.merkle import LEAVES
from gossip.store.pn_counter import MAX_NAME_BYTES
from gossip.store.store import Condition, Store
from gossip.sync.bootstrap import Bootstrap

T = TypeVar("T")

MAX_SHORT_WRITES, MAX_SHORT_READS = 100, 1_000
"""Keys that an operation may write or read in one step, which takes a few milliseconds. With more keys it blocks, and
must not run on an event loop."""

SCAN_CURSORS = LEAVES
"""Cursors of `scan` are below this number."""


class Item(NamedTuple):
    """A value to write, with its encoded attributes."""

    value: bytes
    attributes: bytes


class Update(NamedTuple):
    """The result of `Keyspace.update`."""

    old: Entry | None
    """The value before; None if there was none."""
    new: Entry | None
    """The value that was written; None if none was."""


class Keyspace:
    """The map as clients see it. Safe to use from any thread, unless it has a `record`."""

    def __init__(
        self, store: Store, bootstrap: Bootstrap, locks: KeyLocks | None = None, record: WriteRecord | None = None
    ) -> None:
        self._store = store
        self._bootstrap = bootstrap
        self._locks = locks = locks or KeyLocks()
        self._mutex = locks.mutex
        self._record = record
        self.long_transactions: Collection[int] = locks.long_transactions
        """Not empty while any operation may have to wait for a long transaction."""
        self.max_value_bytes = store.limits.value_bytes
        self.now = store.clock.wall
        """Returns the time that TTLs count from, in microseconds since the Unix epoch."""

    def recording(self, record: WriteRecord) -> "Keyspace":
        """Returns the same keyspace for one client, whose writes go into this record."""
        return Keyspace(self._store, self._bootstrap, self._locks, record)

    # Reading

    def get(self, key: bytes) -> Entry | None:
        """Returns the value of a key, and counts that as a use; None if the key has none."""
        entry = self.peek(key)
        if entry is not None:
            self._store.touch(key)
        return entry

    def peek(self, key: bytes) -> Entry | None:
        """Returns the value of a key without counting that as a use; None if the key has none."""
        with self._mutex:
            if self.long_transactions:
                self._locks.wait_for((key,))
            entry = self._store.get(key)
        return None if entry is None or is_internal(key) else entry

    def get_many(self, keys: Sequence[bytes]) -> list[tuple[bytes, Entry]]:
        """Returns the keys that have a value, with it, in this order, and counts that as their use."""
        if len(keys) == 1:
            entry = self.get(keys[0])
            return [(keys[0], entry)] if entry else []
        found = self.peek_many(keys)
        self._store.cache.reads.update([key for key, _ in found])
        return found

    def peek_many(self, keys: Sequence[bytes]) -> list[tuple[bytes, Entry]]:
        """Returns the keys that have a value, with it, in this order, without counting that as a use."""
        if len(keys) > MAX_SHORT_READS:
            with self._locks.reserve(keys):
                return [item for some in _slices(keys, MAX_SHORT_READS) for item in self._find_all(some)]
        with self._mutex:
            if self.long_transactions:
                self._locks.wait_for(keys)
            return self._find_all(keys)

    def _find_all(self, keys: Sequence[bytes]) -> list[tuple[bytes, Entry]]:
        store, counters = self._store, self._store.counter_keys
        if counters and not counters.keys().isdisjoint(keys):
            # A counter is the sum of an entry for each node, so a repeated key is looked up only once.
            entries = {key: store.get(key) for key in {*keys} if not is_internal(key)}
            return [(key, entry) for key in keys if (entry := entries.get(key))]
        now = self.now()
        return [item for item in store.get_all_stored(keys) if has_value(item[1], now) and not is_internal(item[0])]

    def is_counter(self, key: bytes) -> bool:
        """Whether the value of a key is the sum of what several nodes have added."""
        return key in self._store.counter_keys

    def touch(self, key: bytes) -> None:
        """Counts a use of a value, so that it is evicted later."""
        self._store.touch(key)

    def was_used(self, key: bytes) -> bool:
        """Whether a client of this node has read a cache entry since its last write or replicated use."""
        return self._store.cache.was_used(key)

    # Listing

    def scan(self, cursor: int, count: int) -> tuple[list[bytes], int]:
        """Returns about `count` keys with a value, in no order, and the next cursor, which is 0 at the end.

        A key that has a value from the first call to the last comes at least once; a counter may come more often.
        """
        keys, cursor = self._store.scan(cursor, count)
        return [key for some in _slices(keys, MAX_SHORT_READS) for key, _ in self.peek_many(some)], cursor

    def all_keys(self) -> Iterator[bytes]:
        """Yields each key with a value once, in no order."""
        counters = self._store.counter_keys.copy()  # they have an entry for each node, or no entry of their own
        others = (key for key in self._store.plain_keys() if key not in counters)
        for some in _slices(chain(counters, others), MAX_SHORT_READS):
            yield from (key for key, _ in self.peek_many(some))

    def find_keys(self, matches: Callable[[bytes], object], limit: int) -> list[bytes]:
        """Returns up to `limit` keys with a value that match, in no order. Blocks."""
        with self._locks.take_turns():
            return [*islice(filter(matches, self.all_keys()), limit)]

    def keys_from(self, cursor: int) -> Iterator[bytes]:
        """Yields what `scan` returns from this cursor to the end."""
        while True:
            keys, cursor = self.scan(cursor, MAX_SHORT_WRITES)
            yield from keys
            if not cursor:
                return

    def sorted_keys(self, prefix: bytes, after: bytes, batch: int) -> Iterator[bytes]:
        """Yields the keys with this prefix that follow `after`, in order. Some may have no value.

        Takes `batch` keys from the store at a time.
        """
        first, excluded = (prefix, False) if prefix > after else (after, True)
        while keys := self._store.keys_from(first, batch, excluded):
            for key in keys:
                if not key.startswith(prefix):
                    return
                yield key
            first, excluded = keys[-1], True

    # Writing one key

    def put(
        self, key: bytes, value: bytes, attributes: bytes = b"", condition: Condition | None = None
    ) -> tuple[Entry, bool]:
        """Writes a value if the condition holds. Returns its entry, and whether the key had no value before."""
        check_key(key)
        with self._mutex:
            if self.long_transactions:
                self._locks.wait_for((key,))
            written = self._store.write(key, value, attributes, condition)
        self._note_write((key,))
        return written

    def update(self, key: bytes, change: Callable[[Entry | None], Item | None]) -> Update:
        """Writes what `change` makes of the current value, unless that is None.

        `change` may raise WriteRefused. It must have no side effects: it is asked again if a peer's write arrives in
        between.
        """
        with self._locks.lock((key,)):
            while True:
                old = self.peek(key)
                item = change(old)
                if item is None:
                    return Update(old, None)
                try:
                    return Update(old, self.put(key, *item, condition=partial(eq, old))[0])
                except ConditionFailed:
                    continue

    def add(
        self,
        key: bytes,
        amount: int,
        attributes: bytes = b"",
        condition: Condition | None = None,
        accepts: Callable[[int], bool] | None = None,
    ) -> int:
        """Adds to a counter if the condition holds, and returns its total.

        Raises NotANumber if the key has another value, and OutOfRange unless `accepts` the new total.
        """
        check_key(key, MAX_NAME_BYTES)
        with self._mutex:
            if self.long_transactions:
                self._locks.wait_for((key,))
            total = self._store.add(key, amount, attributes, condition, accepts=accepts)
        self._note_write((key,))
        return total

    def change_attributes(
        self, key: bytes, change: Callable[[Entry], bytes], condition: Condition | None = None
    ) -> Entry | None:
        """Gives a value other attributes, such as a TTL. Returns the new entry; None if the key has no value."""
        return self._change(key, partial(self._store.change_attributes, key, change, condition))

    def renew(self, key: bytes, expiry: int, condition: Condition | None = None) -> Entry | None:
        """Gives a value another expiry. Returns the new entry; None without a value. Raises HasParts for a counter."""
        return self._change(key, partial(self._store.renew, key, expiry, condition))

    def _change(self, key: bytes, change: Callable[[], Entry | None]) -> Entry | None:
        if is_internal(key):
            return None
        with self._locks.lock((key,)):
            entry = change()
        if entry is not None:
            self._note_write((key,))
        return entry

    def count_request(self, key: bytes, quota: int, seconds: int, cost: int) -> tuple[bool, int, int]:
        """Counts a request if it is within a rate limit, and returns what `Store.count_request` does."""
        return self._store.count_request(key, quota, seconds, cost)

    # Writing several keys

    def put_all(self, items: Mapping[bytes, tuple[bytes, bytes]], condition: Condition | None = None) -> int:
        """Writes values with their attributes, if the condition holds for each. Returns how many keys are new."""
        for key in items:
            check_key(key)
        if len(items) <= MAX_SHORT_WRITES:
            with self._locks.lock(items):
                created = self._store.put_all(items, condition)
        else:
            sizes = {key: len(value) + len(attributes) for key, (value, attributes) in items.items()}
            with self._locks.reserve(items):
                self._check_all(items, condition)
                with self._store.capacity.admit(sizes):
                    slices = _slices(items.items(), MAX_SHORT_WRITES)
                    created = sum(self._store.put_all(dict(some)) for some in slices)
        self._note_write(items)
        return created

    def delete(self, keys: Collection[bytes], condition: Condition | None = None) -> int:
        """Deletes the keys, if the condition holds for each. Returns how many had a value.

        Until this node has copied the map, peers may have any of them. Then each key counts as having a value.
        """
        keys = [*filter(is_valid, dict.fromkeys(keys))]
        delete = partial(self._store.delete, unseen=not self._bootstrap.serves_reads)
        if len(keys) <= MAX_SHORT_WRITES:
            with self._locks.lock(keys):
                deleted = delete(keys, condition)
        else:
            with self._locks.reserve(keys):
                self._check_all(keys, condition)
                deleted = sum(map(delete, _slices(keys, MAX_SHORT_WRITES)))
        if deleted:
            self._note_write(keys)
        return deleted

    def _check_all(self, keys: Collection[bytes], condition: Condition | None) -> None:
        if condition and not all(condition(self._store.get(key)) for key in keys):
            raise ConditionFailed

    def flush(self, includes: Callable[[bytes], bool]) -> None:
        """Deletes the values that clients of Redis and memcached have written, if `includes` their key."""
        for some in _slices(filter(includes, self.all_keys()), MAX_SHORT_WRITES):
            with self._locks.lock(some):
                self.delete([*filter(self._store.is_flushable, some)])

    def flush_cache(self) -> None:
        """Deletes all cache entries in one step, and without a tombstone for each. May block."""
        with self._locks.reserve(None):
            self._store.flush_cache()
        self._note_write(())

    def _note_write(self, keys: Collection[bytes]) -> None:
        if self._record:
            self._record.add(keys)

    # Transactions

    @contextmanager
    def transaction(self, keys: Keys, sizes: Mapping[bytes, int], is_long: bool) -> Iterator[None]:
        """Makes the operations in the `with` block atomic. They must use no keys but these.

        `sizes` has the most bytes that each written key may get. Raises StoreFull, before anything has changed, if they
        don't fit. A long transaction blocks; a short one must not.
        """
        isolation: AbstractContextManager[None] = self._locks.reserve(keys) if is_long else self._locks.lock(keys)
        with isolation:
            if sizes and self._store.frozen:
                raise StoreDraining
            with self._store.capacity.admit(sizes):
                yield

    def freeze(self, seconds: float) -> None:
        """Refuses writes from now on. Running transactions get so many seconds to finish first."""
        with self._mutex:
            self._locks.wait_for(None, seconds)
            self._store.freeze()


def _slices(items: Iterable[T], size: int) -> Iterator[list[T]]:
    """Yields up to `size` items at a time, and lets other threads run in between."""
    source = iter(items)
    while some := [*islice(source, size)]:
        yield some
        if len(some) == size:
            time.sleep(0)
