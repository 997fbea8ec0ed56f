"""Repairs the timestamps of entries that a node wrote while its wall clock was ahead.

Peers refuse entries whose timestamp is too far in the future. So when the clock is right again, the node *restamps*
these entries with earlier times, and peers accept them.

Invariants:

- Only unaccepted entries: an entry is restamped only if it is more than twice `MAX_CLOCK_SKEW` ahead. No peer can have
  accepted it, even a peer whose own clock is ahead by `MAX_CLOCK_SKEW`.
- True order: all times are reduced by the amount that the clock was set back. So the entries count as written when they
  really were, and win or lose against the writes of peers accordingly.
- Later TTLs stay: an expiry that was set after the correction is not moved, although its entry's timestamp is.
- Deterministic: nodes on one machine share the wrong clock and accept each other's entries. So each node restamps all
  such entries, whichever node wrote them, and all nodes compute the same timestamps.
- Trusted clock: the wall clock counts as right once it has not been set for some seconds and a peer's clock agrees.
"""

from gossip.clock import UnixMicros
from gossip.store.counters.counter_buffer import CounterBuffer
from gossip.store.counters.pn_counter import decode_shard, encode_shard
from gossip.store.entries.attributes import expiry_of, replace_expiry, replace_last_use, revision_of
from gossip.store.entries.entry import INTERNAL, NEVER, Entry, last_use, latest_time
from gossip.store.entries.lineage import move_lineage
from gossip.store.entries.member_log import move_log
from gossip.store.maintenance.passes import Maintenance
from gossip.store.retention.eviction import LruEvictor
from gossip.store.table import LOCK_BATCH_SIZE, Table


class ClockRepair:
    """Corrects the timestamps of a store's entries after the node's wall clock was ahead and has been set back."""

    def __init__(self, table: Table, counters: CounterBuffer, evictor: LruEvictor, maintenance: Maintenance) -> None:
        self._table = table
        self._counters = counters
        self._evictor = evictor
        self._maintenance = maintenance
        self._set_back = 0
        """Microseconds by which the wall clock was set back, and which are being subtracted from stored timestamps."""
        self._latest_known: UnixMicros = 0
        """The latest timestamp that a peer can have accepted. Only later ones are restamped."""
        self._right_expiries: set[bytes] = set()
        """The keys whose expiry was set after the wall clock was set back, and before the repair."""

    @property
    def lead(self) -> int:
        """Microseconds by which this node's timestamps are too far ahead for peers to accept; 0 if they aren't."""
        return max(0, self._table.clock.latest - self._table.max_time)

    def on_expiry_change(self, key: bytes, expiry: UnixMicros) -> None:
        """Notes a key's new expiry; 0 if it has none. Call this with the lock held."""
        if expiry and self._table.clock.latest > self._table.max_time:
            self._right_expiries.add(key)
        else:
            self._right_expiries.discard(key)

    def repair(self, peers_wall: UnixMicros) -> None:
        """Restamps the entries written while the wall clock was ahead, if that clock now agrees with `peers_wall`.

        Takes the lock itself, in batches.
        """
        table, clock, max_skew = self._table, self._table.clock, self._table.limits.skew_micros
        if self.lead <= max_skew or abs(peers_wall - clock.wall()) > max_skew:
            return
        # Evicted cache entries stay stored until a sweep, marked only by the eviction watermark. That is reset to 0
        # below, which would revive them, so sweep first.
        self._maintenance.sweep()
        with table.lock:
            set_back, latest_known = clock.backward_step_micros(), table.max_time + max_skew
            if set_back <= 0 or clock.latest <= latest_known:
                return
            self._counters.flush()
            clock.set_back(set_back)
            self._evictor.on_clock_set_back()
            self._counters.expect_fold(0)
            self._set_back, self._latest_known = set_back, latest_known
            table.running_passes.add(self)
        try:
            # A shard names its base by timestamp. So a counter's base and shards are restamped in one batch, or they
            # would not match in between.
            counter_keys = self._counters.shards.counter_keys.copy()
            most_shards = max(map(len, counter_keys.values()), default=0)
            table.in_batches(counter_keys, table.apply_passes, size=LOCK_BATCH_SIZE // (1 + most_shards) or 1)
            ahead = (key for key, entry in table.items() if latest_time(entry) > latest_known)
            table.in_batches(ahead, self._restamp_keys)
        finally:
            with table.lock:
                table.running_passes.discard(self)
                self._right_expiries.clear()

    def repair_key(self, key: bytes) -> None:
        """Restamps one key and its shards now, ahead of the pass over the whole store.

        Does nothing unless that pass is running. Call this with the lock held.
        """
        if self in self._table.running_passes:
            self._restamp_keys([key, *self._counters.shards.keys_of(key)])

    def _restamp_keys(self, keys: list[bytes]) -> None:
        for key in keys:
            old = self._table.find(key)
            if old and latest_time(old) > self._latest_known:
                entry = restamp(key, old, self._set_back, self._latest_known)
                if key in self._right_expiries:
                    entry = entry._replace(attributes=replace_expiry(entry.attributes, old.expires_at))
                self._table.set_and_replicate(key, entry)


def restamp(key: bytes, entry: Entry, micros: int, latest_known: UnixMicros) -> Entry:
    """Returns an entry written while the clock was `micros` ahead, with its times moved back that much.

    These are its timestamp, last use, expiry, lineage and member log. A time up to `latest_known`, other than the
    expiry, stays, because peers may have accepted it.
    """
    stamp, value, attributes = entry.stamp, entry.value, entry.attributes
    used = last_use(entry)
    if used != stamp and used > latest_known:
        attributes = replace_last_use(attributes, used - micros)
        if stamp <= latest_known and revision_of(attributes) and used < expiry_of(attributes) < NEVER:
            # A value's first TTL changes its last use but not its timestamp. So only the last use shows that the expiry
            # was computed while the clock was ahead.
            attributes = replace_expiry(attributes, expiry_of(attributes) - micros)
    if stamp <= latest_known:
        return entry._replace(attributes=attributes)
    stamp -= micros

    def move(time: UnixMicros) -> UnixMicros:
        return time - micros if time > latest_known else time

    attributes = move_lineage(move_log(entry._replace(attributes=attributes), move), move)
    shard = decode_shard(key, entry) if key[0] == INTERNAL else None
    if shard:
        base = shard.base
        if base.stamp > latest_known:
            base = base._replace(stamp=base.stamp - micros)
        stamp, value = max(stamp, base.stamp), encode_shard(shard._replace(base=base)).value
    expiry = expiry_of(attributes)
    if micros < expiry < NEVER:
        attributes = replace_expiry(attributes, expiry - micros)
    return Entry(stamp, entry.origin, value, attributes)
