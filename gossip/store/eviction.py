"""LRU eviction of cache entries when values fill the store, and flushing the cache.

Nodes that evicted different entries would send them to each other in every gossip round. So all nodes evict the same
entries.

Invariants:

- Eviction watermark: cache entries whose last use is at or before the watermark are gone. They leave no tombstone, and
  are ignored if a peer sends them.
- Shared watermark: a full node raises the watermark entry by entry. Nodes exchange their watermarks, and all adopt the
  highest. Expired values are removed before any entry is evicted, and tombstones are dropped early instead of
  displacing values.
- Promotion: an entry's last use is its write, or a later time in its attributes. Only the node that served a read knows
  of the read (see `gossip.store.lru_index`). When the entry nears eviction, that node *promotes* it: it sets the last
  use to the time of the read, keeps the timestamp, and replicates the entry. So a hot key costs about two messages each
  time the cache turns over, not one per read.
- No lost reads: a node also promotes a read entry instead of evicting it, and before it adopts a watermark that has
  passed the entry. A peer that has already evicted the entry then gets it back.
- Partitioned nodes hold back: a node without contact to its peers promotes only entries that it would evict itself.
  Peers may have overwritten its values, and a promoted old value would return if the newer value was evicted.
- Flush: flushing the cache sets the watermark to the present. Readers miss the flushed entries at once, but removing
  them takes seconds per million, in batches. A node that has promoted an entry before it learns of the flush deletes
  the entry.
- Legacy peers: nodes of releases without the watermark would bring evicted entries back. So no node evicts for some
  time after contact with such a node.
"""

import time
from collections import deque

from gossip.clock import MICROS
from gossip.store.capacity import Capacity
from gossip.store.entry import (
    INTERNAL,
    NEVER,
    PROPAGATION_MICROS,
    Entry,
    apply_expiry,
    encode_attributes,
    encode_deleted,
    eviction_tombstone,
    last_expiry,
    replace_last_use,
)
from gossip.store.expiry import Expiry
from gossip.store.lru_index import LruIndex, lru_time
from gossip.store.pn_counter import CounterShards, client_key, decode_shard, is_orphan
from gossip.store.table import LOCK_BATCH_SIZE, Table

LEGACY_MICROS = 120 * MICROS
"""Microseconds for which eviction stays off after contact with a node of a release that can't evict in step with
peers."""

PROMOTION_MARGIN = 1 / 2
"""An entry is near eviction if new values that fill this fraction of the store would displace it. A smaller fraction
costs fewer messages, but the reads that save an entry from eviction might reach peers too late when a cache turns over
within seconds."""

PROMOTION_PASSES = 16
"""Number of times that a node replicates the reads of entries near eviction while the whole cache is replaced once."""

MIN_PAUSE_SECONDS, MAX_PAUSE_SECONDS = 0.05, 1.0
"""Bounds on the interval between two background passes that replicate the reads of cache entries near eviction."""

MAX_EVICTED_AT_ONCE = 10
"""A write to a full cache evicts 1 % of the entries, up to this number, so that the next writes need not evict."""

FLUSH_MICROS = 100
"""A peer that has evicted entries last used up to this many microseconds before its latest timestamp is taken to have
flushed its cache, because no cache turns over that fast. An older flush is recognized by the internal entry that
announces it."""

REMEMBERED_PROMOTIONS = 30_000
"""Number of recent promotions (moves of a read entry to the young end of the LRU order) that a node remembers, to undo
those that raced with a peer's cache flush. They take 4 MiB."""

_FLUSH_KEY = b"\0!"
"""The internal key under which a node writes a tombstone to announce that it has flushed the cache."""

_EXPIRED_LONG_AGO = encode_attributes(expiry=1)
"""Attributes that make nodes keep a tombstone as briefly as possible."""

_Cursor = tuple[int, bytes]
"""A position in the LRU order: (last use in microseconds since the Unix epoch, key)."""

_START: _Cursor = (0, b"")


class LruEvictor:
    """Evicts cache entries in LRU order, replicates reads so that peers keep hot entries, and flushes the cache.

    Methods need the store's lock held, unless they say otherwise.
    """

    def __init__(self, table: Table, lru: LruIndex, capacity: Capacity, expiry: Expiry, shards: CounterShards) -> None:
        self._table = table
        self._lru = lru
        self._capacity = capacity
        self._expiry = expiry
        self._shards = shards
        self.reads = lru.reads
        """Keys that clients have read recently. Adding a key needs no lock, and delays the eviction of its entry."""
        self.evictions = 0
        """Number of entries evicted since the start, not counting flushed entries."""
        self.watermark = 0
        """Cache entries last used at or before this time, in microseconds since the Unix epoch, are evicted on all
        nodes."""
        self.flushed_until = 0
        """Cache entries last used at or before this time, in microseconds since the Unix epoch, were deleted by a cache
        flush. Clients can't read them, and earlier reads don't keep them."""
        self.is_flushing = False
        """Whether entries that a cache flush has deleted may still be stored, so that reads must filter them out."""
        self.watermark_heard_at = 0
        """Monotonic time, in microseconds, at which a peer last reported how far it has evicted; 0 without peers."""
        self._peer_flush: Entry | None = None
        """The internal entry that announced a peer's cache flush. It is kept until this node has deleted the cache
        entries that survived the flush because this node had just refreshed their LRU time."""
        self._promotions: deque[tuple[bytes, int, int]] = deque(maxlen=min(REMEMBERED_PROMOTIONS, table.max_entries))
        """The cache entries whose last use this node has lately advanced to a read, as (key, last use before, last use
        after). The times are in microseconds since the Unix epoch."""
        self._near_eviction_until = 0
        """Cache entries last used at or before this time, in microseconds since the Unix epoch, are near eviction.
        Reads of them are replicated, so that peers keep them."""
        self._measured_fill = 0.0
        """The fraction of the store that was in use when this node last computed which entries are near eviction."""
        self._promotion_cursor: _Cursor | None = None
        """The position in the LRU order that the background scan has reached, which tells peers of local reads of
        entries near eviction; None between scans."""

    @property
    def count(self) -> int:
        """Number of cache entries."""
        return self._lru.count

    @property
    def size(self) -> int:
        """Bytes of the keys, values and attributes of all cache entries."""
        return self._lru.size

    @property
    def legacy_until(self) -> int:
        """Wall-clock time, in microseconds since the Unix epoch, until which eviction is off.

        It is off because a node of a release without eviction was seen.
        """
        return self._lru.legacy_until

    # Evicting

    def enforce_limits(self) -> None:
        """Evicts entries and drops tombstones early until one more entry fits. Call this after each change.

        Takes the lock itself, for one batch at a time.
        """
        table = self._table
        if self._peer_flush:
            self._undo_promotions()
        if table.entries <= table.max_entries // 2 and table.total_bytes <= table.max_bytes // 2:
            return  # a store that is at most half full can't have reached its memory limit either
        if self._lru.count:
            fill = self._capacity.fill()
            if self._promotion_cursor or self._has_turned_over(fill):
                with table.lock:
                    self._continue_promotion_pass(fill)
            while fill >= 1 and self._must_evict():
                with table.lock:
                    if not self._expiry.expire_early():
                        self._evict_oldest()
        self._expiry.shed_tombstones()

    def _must_evict(self) -> bool:
        if not self._lru.count or not self._lru.may_evict:
            return False
        if self._lru.count > 1:
            return self._capacity.fill() >= 1
        # The only cache entry may be the write that was just accepted, so it stays unless it exceeds a limit.
        size, entries = self._capacity.live_usage()
        return size > self._table.max_bytes or entries > self._table.max_entries

    def _evict_oldest(self) -> None:
        """Evicts a few least recently used entries. One with an unreplicated read moves up in the LRU order instead."""
        self._date_reads()
        limit = min(MAX_EVICTED_AT_ONCE, 1 + self._lru.count // 100)
        oldest = self._table.find_all(self._lru.by_use.until(NEVER, limit))
        unread = [entry for key, entry in oldest if not self._promote(key, entry)]
        if unread:
            self.watermark = max(self.watermark, lru_time(unread[-1]))
            self.remove_due(len(unread))

    @property
    def _remove_until(self) -> int:
        """Cache entries last used up to this time must be removed now; 0 for none.

        The time is in microseconds since the Unix epoch. While eviction is off because a peer's release lacks it, a
        running cache flush still completes. That peer may bring entries back.
        """
        if self._lru.may_evict:
            return self.watermark
        return self.flushed_until if self.is_flushing else 0

    def has_passed(self, used: int) -> bool:
        """Returns whether cache entries last used at the time `used` are evicted or flushed.

        `used` is in microseconds since the Unix epoch. Returns False for 0, which means no last use.
        """
        return 0 < used <= self._remove_until

    def is_due(self) -> bool:
        """Returns whether evicted or flushed cache entries may still await removal. Needs no lock."""
        return self.is_flushing or self._lru.by_use.has_until(self._remove_until)

    def remove_due(self, limit: int) -> None:
        """Removes up to `limit` cache entries that were last used at or before the cluster's eviction cutoff time.

        An entry that a client has read here since the cutoff gets that read as its last use, and stays.
        """
        self._date_reads()
        for key, entry in self._table.find_all(self._lru.by_use.until(self._remove_until, limit)):
            if not self._promote(key, entry):
                if lru_time(entry) > self.flushed_until:
                    self.evictions += 1
                self._lru.turnover += 1
                self._remove(key, entry)
        self._update_is_flushing()

    def _remove(self, key: bytes, entry: Entry) -> None:
        """Removes an evicted or flushed entry, and the counter shards that add to it."""
        table = self._table
        if key in self._shards.counter_keys:
            for shard_key, shard in [*self._shards.shards_of(key).items()]:
                if shard.is_cached and shard.base.write_id == entry.write_id and table.find(shard_key):
                    table.set(shard_key, None)
        now = table.clock.wall()
        # Peers may have turned an expired value into a tombstone already, which no flush or eviction removes.
        expired = apply_expiry(entry, now)
        tombstone = eviction_tombstone(entry) if expired is entry else expired
        # A tombstone that peers have already dropped would reset a counter that a peer has started on the key since.
        if tombstone and not self._expiry.tombstones.is_collectable(tombstone, now):
            table.set(key, tombstone)
        else:
            table.drop(key, entry)

    # Flushing

    def flush(self, until: int) -> bool:
        """Deletes, on all nodes, the cache entries last used up to `until`, in microseconds since the Unix epoch.

        Returns False and does nothing while eviction is off, because a peer's release lacks it.
        """
        if not self._lru.may_evict:
            return False
        self.watermark = self.flushed_until = until
        self._update_is_flushing()
        # Peers learn the time of a cache flush with a replication message, and such a message needs an entry to carry.
        self._table.write(_FLUSH_KEY, value=None, attributes=_EXPIRED_LONG_AGO)
        return True

    def on_internal_change(self, key: bytes, old: Entry | None, new: Entry | None) -> None:
        """Notes a peer's cache flush when the internal entry that announces the flush is stored."""
        if key == _FLUSH_KEY and new and new.origin != self._table.node_id:
            self._peer_flush = new

    def _undo_promotions(self) -> None:
        """Deletes the entries that escaped a peer's cache flush, because this node had just advanced their last use.

        The entries get tombstones, because peers may have received the new last use already. Takes the lock itself, in
        batches.
        """
        table = self._table
        with table.lock:
            flush, self._peer_flush = self._peer_flush, None
            if flush is None or not self._lru.may_evict:
                return
            flushed_at = min(flush.stamp - 1, self.watermark)
            self.flushed_until = max(self.flushed_until, flushed_at)
            self._update_is_flushing()
            promotions = [*self._promotions]

        def delete(keys: list[bytes]) -> None:
            for key, entry in table.find_all(keys):
                if entry.stamp <= flushed_at < lru_time(entry):
                    table.set_and_replicate(key, flush._replace(attributes=encode_deleted(entry, last_expiry(entry))))

        table.in_batches({key for key, before, after in promotions if before <= flushed_at < after}, delete)

    def is_flushed(self, entry: Entry) -> bool:
        """Returns whether a cache flush has deleted the entry, so that it must not be read even if still stored."""
        return 0 < lru_time(entry) <= self.flushed_until

    def remove_if_flushed(self, key: bytes) -> None:
        """Removes the key's entry now if it was flushed, ahead of the background pass that removes flushed entries."""
        entry = self._table.find(key)
        if entry and self.is_flushed(entry):
            self._remove(key, entry)

    def _update_is_flushing(self) -> None:
        """Sets `is_flushing` while flushed entries are stored, and clears it once all of them are removed."""
        self.is_flushing = self._lru.by_use.has_until(self.flushed_until)
        if self.is_flushing:
            self._table.running_passes.add(self)
        else:
            self._table.running_passes.discard(self)

    # Input from peers

    def adopt_watermark(self, watermark: int, legacy_until: int, latest_time: int) -> None:
        """Adopts a peer's eviction `watermark`: cache entries last used up to that time are evicted or flushed.

        Eviction stays off until `legacy_until`, because a node of a release without eviction was seen. `latest_time` is
        the greatest timestamp that the peer knows. If it is too far in the future, the peer's clock is wrong and its
        watermark is ignored. All three are in microseconds since the Unix epoch. Takes the lock itself.
        """
        table, clock, lru = self._table, self._table.clock, self._lru
        was_partitioned, self.watermark_heard_at = self._is_partitioned, clock.monotonic()
        if watermark <= self.watermark and legacy_until <= lru.legacy_until:
            return
        with table.lock:
            lru.legacy_until = max(lru.legacy_until, min(legacy_until, clock.wall() + LEGACY_MICROS))
            if latest_time > table.max_time:
                return
            # The next local write needs a timestamp above the peer's eviction cutoff, or it is evicted at once.
            clock.observe(latest_time)
            watermark = min(watermark, latest_time)
            if watermark <= self.watermark:
                return
            # Eviction sets its cutoff time, the watermark, to an entry's last use. Any other time may be a cache flush.
            may_be_flush = clock.latest >= lru.legacy_until and not lru.by_use.has(watermark)
        is_flush = may_be_flush and latest_time - watermark < FLUSH_MICROS
        if not was_partitioned and not is_flush:
            self._promote_until(watermark)
        with table.lock:
            self.watermark = max(self.watermark, watermark)
            if may_be_flush or (was_partitioned and lru.may_evict):
                self.flushed_until = max(self.flushed_until, watermark)
                self._update_is_flushing()

    def admit(self, key: bytes, entry: Entry, used: int, old: Entry | None) -> Entry | None:
        """Returns the entry to store for a peer's cache entry, whose last use is `used`; None to store nothing.

        `used` is in microseconds since the Unix epoch. An entry last used up to the cluster's eviction cutoff is
        evicted on arrival: it replaces the stored entry `old` by a tombstone or by nothing.
        """
        if entry.value is None:
            return entry
        if key[0] == INTERNAL:  # a counter shard is useless without the cache entry that it adds to
            shard = decode_shard(key, entry)
            return None if shard and is_orphan(shard, self._table.find(client_key(key))) else entry
        if used > self.watermark or not self._lru.may_evict:
            return entry
        tombstone = eviction_tombstone(entry)
        if tombstone is None and old is not None:
            self._remove(key, old)
        return tombstone

    # Promoting

    def was_read(self, key: bytes) -> bool:
        """Returns whether the key's cache entry was read on this node after its stored last use. Takes the lock."""
        with self._table.lock:
            return key in self.reads or self._lru.read_at(key, self._lru.last_use_of(key)) > 0

    def promote_read_entries(self) -> float:
        """Replicates the read times of cache entries near eviction, so that peers don't evict these entries.

        Returns the seconds until the next call is due. Takes the lock itself, in batches.
        """
        table = self._table
        with table.lock:
            if self._has_turned_over(fill := self._capacity.fill()):
                self._find_near_eviction(fill)
            until = 0 if self._is_partitioned else self._near_eviction_until
        self._promote_until(until)
        table.after_change()
        if not until:
            return MAX_PAUSE_SECONDS
        with table.lock:
            turnover_seconds = (table.clock.wall() - self._lru.by_use.first) / MICROS
        return min(max(turnover_seconds / PROMOTION_PASSES, MIN_PAUSE_SECONDS), MAX_PAUSE_SECONDS)

    @property
    def _is_partitioned(self) -> bool:
        """Whether this node has peers, but none of them has reported in the last 30 seconds how far it has evicted."""
        return 0 < self.watermark_heard_at < self._table.clock.monotonic() - PROPAGATION_MICROS

    def _has_turned_over(self, fill: float) -> bool:
        """Returns whether the cache has changed so much that the entries near eviction must be determined again.

        `fill` is the fraction of the store that values take. Reads don't count as a change, because every read would
        then be replicated.
        """
        if self._near_eviction_until > self._table.clock.latest:  # the LRU cutoff predates a clock set-back
            return True
        if self._lru.turnover * PROMOTION_PASSES > self._lru.count:
            return True
        return abs(fill - self._measured_fill) * PROMOTION_PASSES > 1

    def _find_near_eviction(self, fill: float) -> None:
        """Computes the last-use time up to which cache entries are near eviction.

        `fill` is the fraction of the store that values take.
        """
        table, lru = self._table, self._lru
        cache_fill = max(lru.size / table.max_bytes, lru.count / table.max_entries)
        available = cache_fill + max(0.0, 1 - fill)  # the cache can't use memory taken by non-evictable values
        near_fraction = 1 - (1 - PROMOTION_MARGIN) * available / cache_fill if cache_fill else 0
        self._near_eviction_until = lru.by_use.time_at(int(lru.count * near_fraction))
        self._measured_fill, lru.turnover = fill, 0

    def _continue_promotion_pass(self, fill: float) -> None:
        """Tells peers of local reads of the next batch of cache entries near eviction, so that peers keep them. Starts
        a new scan of the LRU order if one is due.

        `fill` is the fraction of the store that values take. Writes call this, so the scan keeps pace with writes
        however fast the cache turns over.
        """
        if self._has_turned_over(fill):
            self._find_near_eviction(fill)
            self._date_reads()
            self._promotion_cursor = self._promotion_cursor or _START
        if self._is_partitioned:
            self._promotion_cursor = None
        elif self._promotion_cursor:
            self._promotion_cursor = self._promote_batch(self._promotion_cursor, self._near_eviction_until)

    def _promote_until(self, until: int) -> None:
        """Replicates the local reads of all cache entries last used up to `until`, so that peers keep the entries.

        `until` is in microseconds since the Unix epoch. Takes the lock itself, in batches.
        """
        cursor: _Cursor | None = _START
        with self._table.lock:
            self._date_reads()
            batches = len(self._lru.pending) // LOCK_BATCH_SIZE  # fixed now, as clients keep reading more keys
        for _ in range(batches):
            with self._table.lock:
                self._lru.index_reads(LOCK_BATCH_SIZE)
            time.sleep(0)
        while cursor:
            with self._table.lock:
                cursor = self._promote_batch(cursor, until)
            if cursor:
                time.sleep(0)

    def _promote_batch(self, after: _Cursor, until: int) -> _Cursor | None:
        """Replicates the local reads of one batch of cache entries. Returns the next LRU position; None if done.

        The batch begins past the LRU position `after`, and ends at the latest at the last use `until`, in microseconds
        since the Unix epoch.
        """
        self._lru.index_reads(LOCK_BATCH_SIZE)
        read_items = self._lru.by_use.read_items(after, until, LOCK_BATCH_SIZE)
        for key, entry in self._table.find_all(key for _, key in read_items):
            self._promote(key, entry)
        return read_items[-1] if len(read_items) == LOCK_BATCH_SIZE else None

    def _date_reads(self) -> None:
        if self.reads:
            self._lru.date_reads(before=self._table.clock.issue())

    def _promote(self, key: bytes, entry: Entry) -> bool:
        """Sets the entry's last use to its last read on this node, if that is later. Returns whether it did so."""
        table, used = self._table, lru_time(entry)
        read_at = self._lru.read_at(key, used)
        if read_at <= max(used, self.watermark) or used <= self.flushed_until:
            return False
        if read_at > table.clock.latest:  # the read time dates from before the clock was set back
            read_at = table.clock.issue()
        table.set(key, entry._replace(attributes=replace_last_use(entry.attributes, read_at)))
        self._promotions.append((key, used, read_at))
        for needed in (key, *self._shards.keys_of(key)):  # a peer may have evicted a counter's shards as well
            table.outbox.add(needed)
        return True
