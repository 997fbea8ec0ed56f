"""LRU eviction of cache entries when values fill the store, and flushing the cache.

Nodes that evict different entries would send them to each other in each round. So all nodes evict the same ones:

Rule 1: nodes share a watermark, the *horizon*. Cache entries last used at this time or earlier are gone. They leave no
        tombstone, and are ignored if a peer sends them.
Rule 2: a node without room raises the horizon, entry by entry. Nodes tell each other, and all adopt the latest one.
        Only live values take room: expired values go first, and tombstones are shed (see `gossip.store.tombstones`).
Rule 3: the last use of an entry is its write, or another time in its attributes. Only the node that reads an entry
        knows of the read (see `gossip.store.recency`). It *renews* the entry when the entry nears eviction: it sets the
        last use to the time of the read, and replicates that. So a key in use costs about two messages each time the
        cache turns over, not one per read. The entry keeps its timestamp.
Rule 4: a node also renews an entry instead of evicting it, and before it adopts a horizon that has passed it. A peer
        that has evicted the entry then gets it back. So no read depends on the timing of Rule 3 to count.
Rule 5: a node that is cut off from its peers renews only entries that it would evict itself. It may have values that
        others have overwritten since. Renewed, these return if the newer values were evicted.
Rule 6: a client may flush the cache, which sets the horizon to the present. Nobody reads the entries from then on. They
        are removed later, in slices, as this takes some seconds for a million. A node that has renewed an entry
        before it learns of the flush deletes the entry.
Rule 7: earlier releases don't know the horizon, and would bring evicted entries back. So nobody evicts for some time
        after contact with such a node.
"""

import time
from collections import deque
from collections.abc import Callable, Iterable

from gossip.clock import MICROS
from gossip.store.entry import (
    NEVER,
    SPREAD_MICROS,
    Entry,
    encode_attributes,
    encode_deleted,
    entry_size,
    last_expiry,
    last_use,
    remains_of,
    renew_use,
)
from gossip.store.pn_counter import INTERNAL, client_key, decode_part, is_orphan
from gossip.store.recency import Recency
from gossip.store.table import SLICE, Table

LEGACY_MICROS = 120 * MICROS
"""How long Rule 7 holds after contact with a node of an earlier release. Each node calls a peer every second."""

RENEWAL_MARGIN = 1 / 2
"""Entries near eviction are those that new values would displace by filling this share of the store. A smaller share
costs fewer messages, but these might arrive too late when a cache turns over within seconds."""

RENEWAL_STEPS = 16
"""How often a node looks for entries to renew while the cache turns over once."""

MIN_PAUSE_SECONDS, MAX_PAUSE_SECONDS = 0.05, 1.0
"""Bounds for the pause between two calls of `renew_used`."""

EVICTED_AT_ONCE = 10
"""Entries that a write evicts to make room, so that the next ones need not: a hundredth of them, up to this number."""

FLUSH_MICROS = 100
"""A horizon this close to its node's latest timestamp comes from a flush, as no cache turns over that fast. An earlier
one may come from a flush too: the entry `_FLUSHED` tells."""

REMEMBERED_RENEWALS = 30_000
"""A node remembers this many of its latest renewals, to undo those that a peer's flush has preceded: 4 MiB."""

_FLUSHED = b"\0!"
"""An internal key without a value, written when the cache is flushed."""
_BRIEF = encode_attributes(1)
"""Attributes of a tombstone that nodes keep for as short as possible, as if its value had expired long ago."""

Find = Callable[[bytes], Entry | None]
FindAll = Callable[[Iterable[bytes]], list[tuple[bytes, Entry]]]


def _order(entry: Entry) -> int:
    """The time that decides which entry is evicted first: the earliest one is. 0 if it is no cache entry."""
    return last_use(entry) if entry.value is not None else 0


class LruEvictor:
    """The cache entries of a store. Methods are called with the store's lock held, unless they say otherwise."""

    def __init__(self, table: Table, read_with: Callable[[Find, FindAll], None]) -> None:
        """`read_with` sets the functions that readers use. They hide flushed entries only while there are any, because
        reading would always take longer otherwise."""
        self._table = table
        self._read_with = read_with
        self.max_memory = table.limits.memory_bytes
        """Entries are evicted if values take more memory, in bytes."""
        self.count = 0
        self.size = 0
        """Bytes of their keys, values and attributes."""
        self.evictions = 0
        """How many entries were evicted."""
        self.watermark = 0
        """Entries last used up to this time are gone."""
        self.flushed_until = 0
        """Entries last used up to this time were flushed, here or at a peer. They are neither read nor renewed."""
        self.is_flushing = False
        """Whether flushed entries may still be stored. Readers must not see them."""
        self.legacy_until = 0
        """Until this time, the horizon doesn't count (Rule 7)."""
        self.compared_at = 0
        """When a peer last told its horizon, on the steady clock; 0 if there are no peers."""
        self._recency = Recency(table.clock, self._last_use_of)
        self._by_use = self._recency.by_use
        self.reads = self._recency.reads
        """Keys that were read lately, of any kind. Adding one needs no lock. `renew_used` empties the set."""
        self._new_flush: Entry | None = None
        """The entry that announces a peer's flush, until this node has undone its renewals past the flush."""
        self._renewals: deque[tuple[bytes, int, int]] = deque(maxlen=min(REMEMBERED_RENEWALS, table.max_entries))
        """This node's latest renewals: the key, and its last use before and after."""
        self._near_eviction_until = 0
        """Entries last used up to this time are near eviction."""
        self._measured_fill = 0.0
        """How full the store was when `_near_eviction_until` was set."""
        self._turnover = 0
        """Entries added and evicted since `_near_eviction_until` was set."""
        self._renewal_cursor: tuple[int, bytes] | None = None
        """The last use and key up to which the running pass has renewed entries; None if no pass is running."""

    def _last_use_of(self, key: bytes) -> int:
        entry = self._table.find(key)
        return _order(entry) if entry else 0

    def on_change(self, key: bytes, old: Entry | None, new: Entry | None, growth: int) -> None:
        """The store has another entry under this key, or none any more. It has grown by this many bytes."""
        if key[0] == INTERNAL:  # parts don't count, as they go with their plain value
            if key == _FLUSHED and new and new.origin != self._table.node_id:
                self._new_flush = new
            return
        old_time = _order(old) if old else 0
        new_time = _order(new) if new else 0
        if old_time and new_time:
            self.size += growth
        elif old and old_time:
            self.count -= 1
            self.size -= entry_size(key, old)
        elif new and new_time:
            self.count += 1
            self._turnover += 1
            self.size += entry_size(key, new)
        if old_time == new_time:
            return
        if old and new and old_time and new_time and old.stamp == new.stamp:
            self._recency.on_renewed(key, old_time, new_time)
        else:
            self._recency.on_written(key, old_time, new_time)

    # Evicting

    @property
    def may_evict(self) -> bool:
        return self._table.clock.wall() >= self.legacy_until

    def make_room(self) -> None:
        """Evicts entries and sheds tombstones until there is room for one more entry. Call this after each change.

        Takes the lock itself, in slices.
        """
        table = self._table
        if self._new_flush:
            self._undo_renewals()
        if table.entries <= table.max_entries // 2 and table.total_bytes <= table.max_bytes // 2:
            return  # the usual case: so few can't take too much memory
        if self.count:
            fill = self._fill()
            if self._renewal_cursor or self._has_turned_over(fill):
                with table.lock:
                    self._renew_some(fill)
            while fill >= 1 and self._must_evict():
                with table.lock:
                    if not table.expiry.expire_early():
                        self._evict_some()
        table.expiry.shed_tombstones()

    def _fill(self) -> float:
        """The share of the store that values take, by the limit that is nearest."""
        table = self._table
        size, entries = table.live
        return max(size / table.max_bytes, entries / table.max_entries, table.live_memory / self.max_memory)

    def _must_evict(self) -> bool:
        if not self.count or not self.may_evict:
            return False
        if self.count > 1:
            return self._fill() >= 1
        size, entries = self._table.live  # the last entry may be the write that was just accepted
        return size > self._table.max_bytes or entries > self._table.max_entries

    def _evict_some(self) -> None:
        """Evicts the least recently used entries, but renews those of them that were read since their last use."""
        self._date_reads()
        oldest = self._table.find_all(self._by_use.until(NEVER, min(EVICTED_AT_ONCE, 1 + self.count // 100)))
        unused = [entry for key, entry in oldest if not self._renew(key, entry)]
        if unused:
            self.watermark = max(self.watermark, _order(unused[-1]))
            self.remove_due(len(unused))

    @property
    def _gone_until(self) -> int:
        """Entries last used up to this time are to be removed; 0 if there are none.

        Under Rule 7, a flush still ends. After that, nodes of earlier releases may bring flushed entries back.
        """
        if self.may_evict:
            return self.watermark
        return self.flushed_until if self.is_flushing else 0

    def is_due(self) -> bool:
        """Whether `remove_due` may find something, or end a flush. Needs no lock."""
        return self.is_flushing or self._by_use.has_until(self._gone_until)

    def remove_due(self, limit: int) -> None:
        """Removes up to `limit` entries up to the horizon, unless they were read since."""
        self._date_reads()
        for key, entry in self._table.find_all(self._by_use.until(self._gone_until, limit)):
            if not self._renew(key, entry):
                self.evictions += _order(entry) > self.flushed_until
                self._turnover += 1
                self._remove(key, entry)
        self._hide_flushed()

    def _remove(self, key: bytes, entry: Entry) -> None:
        """Removes an entry, with what was added to it if it is a counter."""
        table = self._table
        if key in table.numbers:
            for part_key, part in [*table.counts.parts.of(key).items()]:
                if part.is_cached and part.base[:2] == entry[:2] and table.find(part_key):
                    table.set(part_key, None)
        remains = remains_of(entry)
        # Until the next sweep, a forgotten tombstone would supersede a counter that a peer has started without it.
        if remains and not table.expiry.tombstones.is_forgotten(remains, table.clock.wall()):
            table.set(key, remains)
        else:
            table.drop(key, entry)

    # Flushing

    def flush(self, time: int) -> bool:
        """Flushes all entries last used up to this time (Rule 6). Returns False if Rule 7 forbids it."""
        if not self.may_evict:
            return False
        self.watermark = self.flushed_until = time
        self._hide_flushed()
        self._table.write(_FLUSHED, None, _BRIEF)  # pushes need an entry, and this one makes peers learn the horizon
        return True

    def _undo_renewals(self) -> None:
        """Deletes the entries that this node has renewed past a peer's flush. Takes the lock itself, in slices.

        That takes tombstones, because peers may have the renewed entries already.
        """
        table = self._table
        with table.lock:
            flush, self._new_flush = self._new_flush, None
            if flush is None or not self.may_evict:
                return
            flushed_at = min(flush.stamp - 1, self.watermark)
            self.flushed_until = max(self.flushed_until, flushed_at)
            self._hide_flushed()
            renewals = [*self._renewals]

        def delete(keys: list[bytes]) -> None:
            for key, entry in table.find_all(keys):
                if entry.stamp <= flushed_at < _order(entry):
                    table.send(key, flush._replace(attributes=encode_deleted(entry, last_expiry(entry))))

        table.in_slices({key for key, before, after in renewals if before <= flushed_at < after}, delete)

    def is_flushed(self, entry: Entry) -> bool:
        """Whether this entry must not be read, although it may still be stored."""
        return 0 < _order(entry) <= self.flushed_until

    def settle(self, key: bytes) -> None:
        """Removes a flushed entry, because its key is about to change."""
        entry = self._table.find(key)
        if entry and self.is_flushed(entry):
            self._remove(key, entry)

    def oldest(self, limit: int, until: int) -> list[bytes]:
        """Returns up to `limit` keys of entries last used up to a time, the least recently used first."""
        return self._by_use.until(until, limit)

    def _hide_flushed(self) -> None:
        """Hides flushed entries from readers until all are removed."""
        is_flushing = self._by_use.has_until(self.flushed_until)
        if is_flushing != self.is_flushing:
            table, self.is_flushing = self._table, is_flushing
            if is_flushing:
                table.unsettled.add(self)
                self._read_with(self._find_unflushed, self._find_all_unflushed)
            else:
                table.unsettled.discard(self)
                self._read_with(table.find, table.find_all)

    def _find_unflushed(self, key: bytes) -> Entry | None:
        entry = self._table.find(key)
        return None if entry is None or self.is_flushed(entry) else entry

    def _find_all_unflushed(self, keys: Iterable[bytes]) -> list[tuple[bytes, Entry]]:
        return [item for item in self._table.find_all(keys) if not self.is_flushed(item[1])]

    # What peers say

    def adopt_watermark(self, horizon: int, legacy_until: int, latest_time: int) -> None:
        """Evicts the entries that a peer has evicted, or flushed. Takes the lock itself.

        `latest_time` is the greatest timestamp that the peer knows. If it is too far in the future, the peer's clock is
        wrong, and with it the horizon.
        """
        table, clock = self._table, self._table.clock
        was_cut_off, self.compared_at = self._is_cut_off, clock.monotonic()
        if horizon <= self.watermark and legacy_until <= self.legacy_until:
            return
        with table.lock:
            self.legacy_until = max(self.legacy_until, min(legacy_until, clock.wall() + LEGACY_MICROS))
            if latest_time > table.max_time:
                return
            clock.observe(latest_time)  # so that the next entry is not evicted at once
            time = min(horizon, latest_time)
            if time <= self.watermark:
                return
            # A flush has a time of its own. Whoever evicts raises the horizon to the last use of an entry.
            may_be_flush = clock.latest >= self.legacy_until and not self._by_use.has(time)
        is_flush = may_be_flush and latest_time - time < FLUSH_MICROS
        if not was_cut_off and not is_flush:
            self._renew_until(time)
        with table.lock:
            self.watermark = max(self.watermark, time)
            if may_be_flush or (was_cut_off and self.may_evict):
                self.flushed_until = max(self.flushed_until, time)
                self._hide_flushed()

    def admit(self, key: bytes, entry: Entry, old: Entry | None) -> Entry | None:
        """Returns what a peer's cache entry becomes here: if it is evicted, nothing, or maybe a tombstone."""
        if entry.value is None:
            return entry
        if key[0] == INTERNAL:  # a part needs the plain value that it adds to
            part = decode_part(key, entry)
            return None if part and is_orphan(part, self._table.find(client_key(key))) else entry
        if _order(entry) > self.watermark or not self.may_evict:
            return entry
        remains = remains_of(entry)
        if remains is None and old is not None:
            self._remove(key, old)
        return remains

    # Renewing

    def was_used(self, key: bytes) -> bool:
        """Whether a client has read an entry since its last use was noted. Takes the lock itself."""
        with self._table.lock:
            return key in self.reads or self._recency.read_at(key, self._last_use_of(key)) > 0

    def renew_used(self) -> float:
        """Renews the entries near eviction that clients have read, so that peers don't evict them (Rule 3).

        Returns the number of seconds until this is due again. Takes the lock itself, in slices.
        """
        table = self._table
        with table.lock:
            if self._has_turned_over(fill := self._fill()):
                self._measure(fill)
            until = 0 if self._is_cut_off else self._near_eviction_until
        self._renew_until(until)
        table.after_change()
        if not until:
            return MAX_PAUSE_SECONDS
        with table.lock:
            turnover_seconds = (table.clock.wall() - self._by_use.first) / MICROS
        return min(max(turnover_seconds / RENEWAL_STEPS, MIN_PAUSE_SECONDS), MAX_PAUSE_SECONDS)

    @property
    def _is_cut_off(self) -> bool:
        return 0 < self.compared_at < self._table.clock.monotonic() - SPREAD_MICROS

    def _has_turned_over(self, fill: float) -> bool:
        """Whether other entries are near eviction by now. Reads don't change that, or each would be replicated."""
        if self._near_eviction_until > self._table.clock.latest:  # the clock was ahead, and has been repaired
            return True
        return self._turnover * RENEWAL_STEPS > self.count or abs(fill - self._measured_fill) * RENEWAL_STEPS > 1

    def _measure(self, fill: float) -> None:
        """Determines which entries are near eviction."""
        table = self._table
        # Values that can't be evicted leave the cache only a part of the store.
        used = max(self.size / table.max_bytes, self.count / table.max_entries)
        room = used + max(0.0, 1 - fill)
        share = 1 - (1 - RENEWAL_MARGIN) * room / used if used else 0
        self._near_eviction_until = self._by_use.time_at(int(self.count * share))
        self._measured_fill, self._turnover = fill, 0

    def _renew_some(self, fill: float) -> None:
        """Continues a pass over the entries near eviction by one slice, or starts a pass.

        Writes call this, so renewals keep pace with them however fast the cache turns over.
        """
        if self._has_turned_over(fill):
            self._measure(fill)
            self._date_reads()
            self._renewal_cursor = self._renewal_cursor or (0, b"")
        if self._is_cut_off:
            self._renewal_cursor = None
        elif self._renewal_cursor:
            self._renewal_cursor = self._renew_slice(self._renewal_cursor, self._near_eviction_until)

    def _renew_until(self, until: int) -> None:
        """Renews all entries last used up to this time that clients have read. Takes the lock itself, in slices."""
        cursor: tuple[int, bytes] | None = (0, b"")
        with self._table.lock:
            self._date_reads()
            slices = len(self._recency.pending) // SLICE  # a fixed number, as clients go on reading
        for _ in range(slices):
            with self._table.lock:
                self._recency.index_some(SLICE)
            time.sleep(0)
        while cursor:
            with self._table.lock:
                cursor = self._renew_slice(cursor, until)
            if cursor:
                time.sleep(0)

    def _renew_slice(self, after: tuple[int, bytes], until: int) -> tuple[int, bytes] | None:
        """Renews a slice of the read entries after this last use and key. Returns the next cursor; None at the end."""
        self._recency.index_some(SLICE)
        marked = self._by_use.marked(after, until, SLICE)
        for key, entry in self._table.find_all(key for _, key in marked):
            self._renew(key, entry)
        return marked[-1] if len(marked) == SLICE else None

    def _date_reads(self) -> None:
        if self.reads:
            self._recency.date_reads(self._table.clock.issue())

    def _renew(self, key: bytes, entry: Entry) -> bool:
        """Sets the last use of an entry to its last read at this node, if that is later. Returns whether it did."""
        table, used = self._table, _order(entry)
        read_at = self._recency.read_at(key, used)
        if read_at <= max(used, self.watermark) or used <= self.flushed_until:
            return False
        if read_at > table.clock.latest:  # the clock was ahead, and has been repaired
            read_at = table.clock.issue()
        table.set(key, entry._replace(attributes=renew_use(entry.attributes, read_at)))
        self._renewals.append((key, used, read_at))
        for needed in (key, *table.counts.parts.keys_of(key)):  # a peer may have evicted the parts
            table.outbox.add(needed)
        return True
