"""Lets the delete of a key that this node lacks win over an older value that has not arrived: a *blind* delete.

A tombstone for each such delete would overflow the tombstones' quota with a cache's invalidations. So a blind delete
gets its tombstone only when there is a reason:

| when | the blind delete |
| --- | --- |
| reads are closed, or the node knows of a fault | gets its tombstone at once |
| otherwise, or once `QUOTA_SHARE` is used up | is *remembered* for `REMEMBERED_TICKS`, only at this node |
| an older value arrives, or a fault is noticed, while it is remembered | gets its tombstone then |

Invariants:

- Original timestamp: a tombstone has the delete's timestamp, however late the node writes it. So a later write wins.
- Never shown: a merge writes the tombstone before it stores anything of the older value.
- No room needed: like other tombstones, blind ones evict nothing, and a full store takes them.
- Bounded: session keys and other keys each have a `_Share`, so a cache's invalidations don't displace log-outs. Two
  kinds of tombstones count against no share. A tombstone for an older value that has arrived only replaces that value.
  And while reads are closed, only `TOMBSTONE_ALLOWANCE` limits tombstones, because the node may lack most keys.
- An idle node stays idle, so blind deletes alone raise no GC watermark that makes a peer stale (`unsynced.py`).
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable
from functools import partial
from itertools import takewhile
from typing import NamedTuple

from gossip.clock import UnixMicros
from gossip.observability import near_limit
from gossip.observability.near_limit import Limit
from gossip.store.counters.pn_counter import CounterShards, client_key
from gossip.store.entries.entry import INTERNAL, Entry, has_value
from gossip.store.entries.lineage import lineage_of
from gossip.store.entries.revisions import may_be_anchor
from gossip.store.entries.tombstone_rules import encode_blind
from gossip.store.hooks import Items
from gossip.store.keys.sessions import is_session_key
from gossip.store.retention.capacity import TOMBSTONE_ALLOWANCE
from gossip.store.retention.tombstones import TOMBSTONE_QUOTA, Tombstones
from gossip.store.table import Table

QUOTA_SHARE = 1 / 4
"""During one fault, the blind tombstones that all nodes write for one kind of key take at most this part of the
tombstones' quota. Later faults get that share again, because each node has the older tombstones by then."""

REMEMBERED_TICKS = 10
"""Number of whole seconds for which a delete is remembered. That outlasts the time in which a node notices a fault.
Ticks count them, so neither a pause of the process nor a step of its clock makes the node forget."""

MAX_REMEMBERED_BYTES = 2**20
"""Bytes of memory for the remembered deletes of one kind of key. Beyond them, the oldest are forgotten."""

REMEMBERED_OVERHEAD = 280
"""The most bytes of memory that a remembered delete takes besides its key."""

_MARK_BYTES = len(encode_blind(None, is_permanent=False))
"""Bytes of a blind tombstone besides its key."""


class Situation(NamedTuple):
    """What a node knows about the writes of peers that it may lack."""

    are_reads_open: bool
    has_fault: bool
    """Whether a peer may have values that no push will bring."""
    nodes: int = 1
    """Number of nodes that divide a share among them."""
    may_have_fault: bool = False
    """Whether a new peer is silent, and may yet turn out to be behind a fault. Remembered deletes then don't age."""

    @property
    def needs_tombstones(self) -> bool:
        """Whether blind deletes get their tombstones at once."""
        return self.has_fault or not self.are_reads_open


HEALTHY = Situation(are_reads_open=True, has_fault=False)


class _Share:
    """The remembered deletes of one kind of key, and the count of its blind tombstones."""

    def __init__(self) -> None:
        self.remembered: OrderedDict[bytes, tuple[UnixMicros, int]] = OrderedDict()
        """The timestamp and the last tick of each remembered delete, oldest first."""
        self._remembered_bytes = 0
        self.overflow_until = -1
        """The last tick of the latest delete that was forgotten for lack of memory."""
        self.count = self.size = 0
        """Number and bytes of the blind tombstones during this fault."""

    def remember(self, key: bytes, stamp: UnixMicros, last_tick: int) -> None:
        if key in self.remembered:
            stamp = max(stamp, self.forget(key))  # a draft's timestamp can be older than that of a plain delete
        self.remembered[key] = stamp, last_tick
        self._remembered_bytes += len(key) + REMEMBERED_OVERHEAD
        while self._remembered_bytes > MAX_REMEMBERED_BYTES:
            oldest, (_, self.overflow_until) = self.remembered.popitem(last=False)
            self._remembered_bytes -= len(oldest) + REMEMBERED_OVERHEAD

    def forget(self, key: bytes) -> UnixMicros:
        """Forgets a remembered delete, and returns its timestamp."""
        stamp, _ = self.remembered.pop(key)
        self._remembered_bytes -= len(key) + REMEMBERED_OVERHEAD
        return stamp

    def forget_before(self, tick: int) -> None:
        """Forgets the deletes whose last tick is earlier. `MAX_REMEMBERED_BYTES` bounds this to about 1 ms."""
        for key, _ in [*takewhile(lambda item: item[1][1] < tick, self.remembered.items())]:
            self.forget(key)
        if not self.remembered:
            self.remembered.clear()  # frees the hash table, which removing its items doesn't


class BlindDeletes:
    """The blind deletes of a store. Methods are called with the store's lock held, unless they say otherwise."""

    def __init__(self, table: Table, tombstones: Tombstones, shards: CounterShards) -> None:
        self._table = table
        self._tombstones = tombstones
        self._shards = shards
        self.situation: Callable[[], Situation] = lambda: HEALTHY
        """Returns the node's situation. Call it without the lock, because it may ask the membership."""
        self._sessions, self._others = self._shares = _Share(), _Share()
        self.latest_plain: UnixMicros = 0
        """The timestamp of the latest `add_now`. Pushes tell it to the peers, whose next writes must win over it."""
        self._ticks = 0
        self._fault_began: UnixMicros = 0
        """The node's latest timestamp when it last needed no blind tombstones."""

    def follow(self, situation: Callable[[], Situation]) -> None:
        """Sets `situation`. Needs no lock."""
        self.situation = situation

    # Deletes

    def add_now(self, keys: Iterable[bytes], situation: Situation) -> None:
        """Takes the plain deletes of keys that have no value."""
        self.latest_plain = stamp = self._table.clock.issue()
        for key in keys:
            self._add(key, stamp, situation)

    def add_at(self, stamp: UnixMicros, keys: Iterable[bytes], situation: Situation) -> list[bytes]:
        """Takes the deletes of keys that had no value at the time `stamp`. Returns the keys that got a tombstone."""
        written = []
        for key in keys:
            # An older value may have arrived since, while the commands of a draft ran.
            has_arrived = self._is_older_value(key, self._table.find_all([key, *self._shards.keys_of(key)]), stamp)
            if self._write(key, stamp) if has_arrived else self._add(key, stamp, situation):
                written.append(key)
        return written

    def admit_removal(self, key: bytes, size: int, situation: Situation) -> bool:
        """Returns whether the removal of members from a key without a value may leave a tombstone, and counts that.

        The tombstone's member log grows by `size` bytes. Takes the lock itself.
        """
        with self._table.lock:
            share = self._others
            is_admitted = self._used(share, situation.nodes) < 1 and self._charge(key, share, situation.nodes)
            share.size += size if is_admitted else 0
            return is_admitted

    def _add(self, key: bytes, stamp: UnixMicros, situation: Situation) -> bool:
        """Writes the delete's tombstone, or remembers the delete. Returns whether it wrote the tombstone."""
        share = self._sessions if is_session_key(key) else self._others
        if situation.needs_tombstones and self._admit(key, share, situation):
            return self._write(key, stamp)
        share.remember(key, stamp, self._ticks + REMEMBERED_TICKS)
        return False

    def _is_older_value(self, name: bytes, parts: Items, stamp: UnixMicros) -> bool:
        """Returns whether any of `parts`, the plain entry and shards of `name`, is a value born before `stamp`."""
        # An anchor has an old timestamp even if its counter began after the delete. Only its shards tell.
        has_shards = name in self._shards.counter_keys or any(key[0] == INTERNAL for key, _ in parts)
        now = self._table.clock.wall()
        return any(
            has_value(entry, now) and lineage_of(entry).birth < stamp and not (has_shards and may_be_anchor(entry))
            for _, entry in parts
        )

    # Merges

    def screen(self, items: Items, changed: list[bytes]) -> None:
        """Writes the tombstone of each remembered delete whose older value is among a peer's entries.

        Call this before the entries are merged. Adds the keys of the tombstones to `changed`.
        """
        sessions, others = self._sessions.remembered, self._others.remembered
        if not (sessions or others):
            return
        arrivals: dict[bytes, Items] = {}
        for key, entry in items:
            name = key if key[0] != INTERNAL else client_key(key)  # saves most entries a call
            if name in sessions or name in others:
                arrivals.setdefault(name, []).append((key, entry))
        for name, parts in arrivals.items():
            share = self._sessions if name in sessions else self._others
            stamp, _ = share.remembered[name]
            if self._is_older_value(name, parts, stamp) and self._write(name, share.forget(name)):
                changed.append(name)

    # Upkeep

    def tick(self) -> None:
        """Acts on a fault that has begun or ended, and forgets old deletes. Call this each second, without the lock."""
        situation = self.situation()
        if situation.has_fault:
            self._write_remembered(situation.nodes)
        if not situation.are_reads_open:
            return  # the sync that opens them may still bring older values
        if not situation.may_have_fault:
            self._ticks += 1
        for share in self._shares:
            with self._table.lock:
                share.forget_before(self._ticks)
                if not situation.has_fault:
                    self._fault_began, share.count, share.size = self._table.clock.latest, 0, 0

    def _write_remembered(self, nodes: int) -> None:
        """Gives the remembered deletes their tombstones, as far as the shares allow. Takes the lock itself."""
        for share in self._shares:
            if share.overflow_until >= self._ticks:
                near_limit.note(Limit.BLIND_DELETES, 1, 1)
            with self._table.lock:
                # The newest are the likeliest to have missed a value in this fault.
                keys = [*reversed(share.remembered)] if self._used(share, nodes) < 1 else []
            self._table.in_batches(keys, partial(self._write_remembered_batch, share, nodes))

    def _write_remembered_batch(self, share: _Share, nodes: int, keys: list[bytes]) -> None:
        for key in keys:
            if key not in share.remembered:
                continue
            stamp, _ = share.remembered[key]
            if not self._is_overtaken(key, stamp) and self._charge(key, share, nodes):
                self._write(key, share.forget(key))

    # Tombstones

    def _admit(self, key: bytes, share: _Share, situation: Situation) -> bool:
        """Returns whether a new delete's tombstone is within the bound, and counts it."""
        if situation.are_reads_open:
            return self._charge(key, share, situation.nodes)
        return self._is_repeated(key) or self._table.fits(len(key) + _MARK_BYTES, 1, TOMBSTONE_ALLOWANCE)

    def _charge(self, key: bytes, share: _Share, nodes: int) -> bool:
        """Counts the key's tombstone against the share, unless that is used up. Returns whether it may be written."""
        if self._is_repeated(key):
            return True
        used = self._used(share, nodes)
        near_limit.note(Limit.BLIND_DELETES, min(used, 1), 1)
        if used >= 1:
            return False
        share.count, share.size = share.count + 1, share.size + len(key) + _MARK_BYTES
        return True

    def _used(self, share: _Share, nodes: int) -> float:
        """Returns the fraction of this node's part of a share that its tombstones take."""
        of_limits = max(share.count / self._table.max_entries, share.size / self._table.max_bytes)
        return of_limits / (QUOTA_SHARE / TOMBSTONE_QUOTA / nodes)

    def _is_repeated(self, key: bytes) -> bool:
        """Returns whether the key has a tombstone from this fault, so that another takes no further room."""
        old = self._table.find(key)
        return old is not None and old.value is None and old.stamp > self._fault_began

    def _is_overtaken(self, key: bytes, stamp: UnixMicros) -> bool:
        """Returns whether the key was written or deleted again since the time `stamp`."""
        old = self._table.find(key)
        return old is not None and old.stamp >= stamp

    def _write(self, key: bytes, stamp: UnixMicros) -> bool:
        """Gives the key a blind tombstone, unless it has a later entry. Returns whether it did."""
        table = self._table
        table.apply_passes([key])
        # A remembered timestamp is ahead of the clock after a clock repair, and would then win over later writes.
        if self._is_overtaken(key, stamp) or stamp > table.clock.latest:
            return False
        attributes = encode_blind(table.find(key), key in self._tombstones.seeded_keys)
        table.set_and_replicate(key, Entry(stamp, table.node_id, None, attributes))
        return True
