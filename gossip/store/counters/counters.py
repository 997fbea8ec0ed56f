"""A store's counters and rate limits, as the layers above it use them: increments, hits and folds."""

from collections.abc import Callable

from gossip.clock import UnixMicros
from gossip.observability import near_limit
from gossip.observability.near_limit import Limit
from gossip.store.counters.counter_buffer import CounterBuffer
from gossip.store.counters.pn_counter import COUNTER, encode_shard, is_fold
from gossip.store.entries.attributes import PERSISTENT, expiry_of
from gossip.store.entries.entry import Condition
from gossip.store.errors import ConditionFailed, NotAnInteger, OutOfRange, StoreDraining
from gossip.store.retention.capacity import Capacity
from gossip.store.retention.eviction import LruEvictor
from gossip.store.retention.expiry import Expiry
from gossip.store.table import Table


class Counters:
    """The counters and rate limits of one store. Safe to use from any thread. `Store.get` reads a counter's total."""

    def __init__(
        self, table: Table, buffer: CounterBuffer, expiry: Expiry, capacity: Capacity, evictor: LruEvictor
    ) -> None:
        self._table = table
        self._buffer = buffer
        self._shards = buffer.shards
        self._expiry = expiry
        self._capacity = capacity
        self._evictor = evictor
        self.keys = buffer.shards.counter_keys
        """The keys of all counters that have shards."""

    def is_counter(self, key: bytes) -> bool:
        """Returns whether the key is a counter: it has shards, or its value comes from a fold."""
        if key in self.keys:
            return True
        entry = self._table.find(key)
        return entry is not None and entry.value is not None and is_fold(entry)

    def entry_keys(self, key: bytes) -> list[bytes]:
        """Returns the keys of all entries that a write of this key may have changed: the key and its shards."""
        return [key, *self._shards.keys_of(key)]

    def own_shard_key(self, key: bytes) -> bytes:
        """Returns the internal key of the shard to which this node adds the increments of `key`."""
        return self._shards.own_key(COUNTER, key)

    def is_from_redis(self, key: bytes) -> bool:
        """Returns whether a Redis client has created the counter, so that `FLUSHDB` deletes it."""
        return any(shard.persistent for shard in [*self._shards.shards_of(key).values()])

    def written_at(self, key: bytes) -> UnixMicros:
        """Returns the timestamp of the key's last write or delete, not counting increments; 0 if there is none."""
        stored = self._table.find(key)
        if key not in self.keys:
            return stored.stamp if stored else 0
        # A counter's shards may have arrived before their base.
        base, _ = self._shards.live_shards(key, stored, self._table.clock.wall())
        return base.stamp

    # Increments and hits

    def add(
        self,
        key: bytes,
        amount: int,
        attributes: bytes = b"",
        condition: Condition | None = None,
        tag: bytes = COUNTER,
        accepts: Callable[[int], bool] | None = None,
    ) -> int:
        """Adds an amount to this node's shard of a counter, and returns the counter's new total.

        The shard gets the attributes; without an expiry, it lasts as long as the counter. `tag` is the counter's type,
        as one byte. `condition` gets the key's current entry, and must return True. Raises StoreFull, StoreDraining,
        ConditionFailed, NotAnInteger if the key has a value that is not an integer, and OutOfRange if `accepts` returns
        False for the new total.
        """
        table, shards = self._table, self._shards
        with table.lock:
            if table.is_draining:
                raise StoreDraining
            table.apply_passes([key])
            plain = table.find(key)
            if condition and not condition(shards.read(key, plain)):
                raise ConditionFailed
            own_key = shards.own_key(tag, key)
            persistent = attributes == PERSISTENT
            expiry = expiry_of(attributes) if attributes and not persistent else None
            planned = shards.plan_increment(key, own_key, amount, expiry=expiry, plain=plain, persistent=persistent)
            if planned is None:
                raise NotAnInteger
            shard, total = planned
            if accepts and not accepts(total):
                raise OutOfRange
            if not self._buffer.update(key, own_key, shard):
                entry = encode_shard(shard)
                entry = entry._replace(attributes=self._expiry.inherit(own_key, table.find(own_key), entry.attributes))
                self._capacity.check({own_key: (entry.value, entry.attributes)})
                if plain and plain.value is not None:
                    # The shard may overtake its base, and a peer without the base would read only the shard.
                    table.outbox.add(key)
                table.set_and_replicate(own_key, entry)
            self._expiry.unsynced.on_change()
            if shard.is_cached:
                self._evictor.touch(key)
        table.hooks.after_change()
        return total

    def count_request(self, key: bytes, quota: int, seconds: int, cost: int = 1) -> tuple[bool, int, int]:
        """Counts a request against a limit of `quota` per `seconds`. Returns (is allowed, remaining, seconds to wait).

        Hits are buffered in memory until gossip next reads the store, so a hot limit costs little more than a dict
        lookup. Raises StoreFull or StoreDraining.
        """
        name = b"%d:%b" % (seconds, key)
        with self._table.lock:
            if self._table.is_draining:
                raise StoreDraining
            if name not in self._buffer.rate_limits.by_name:
                # A rate limit takes over twice the memory of a key. So accept a new one only while half of the store's
                # entry limit is free: ask for room for that half, plus the one new entry.
                _, entries = self._capacity.live_usage()
                near_limit.note(Limit.RATE_LIMITS, entries - self._evictor.count, self._table.max_entries // 2)
                self._capacity.check_growth(new_bytes=len(name), new_entries=1 + self._table.max_entries // 2)
            return self._buffer.count_request(name, quota, seconds, cost)

    def flush(self) -> None:
        """Writes the entries of buffered increments and hits, so that they can be replicated."""
        self._buffer.lock_and_flush()

    # Folds

    def shard_owners(self, key: bytes) -> list[int]:
        """Returns the node ID of each shard of the counter `key`; an empty list if the key has no shards."""
        return self._shards.owners_of(key)

    @property
    def owners_seen(self) -> int:
        """A number that grows when the first shard of any node arrives."""
        return self._shards.owners_seen

    def expect_fold(self, stamp: UnixMicros) -> None:
        """Notes that this node has consented to a fold with this timestamp."""
        self._buffer.expect_fold(stamp)

    def plan_fold(self, key: bytes) -> tuple[bytes, bytes] | None:
        """Returns the (value, attributes) that can replace the counter's shards; None if the key can't be folded."""
        with self._table.lock:
            return self._shards.plan_fold(key, self._table.read(key))
