"""The member logs of a store (`gossip.store.entries.member_log`): writes them within their limits, and merges by them.

Invariants:

- Outside the lock: `joining_ahead` compares the collections before their merge takes the store's lock. Only if a
  collection changes in between does the merge compare it again, under the lock.
- No refusal: a full store refuses no command for its log. A log that would exceed `LOG_ALLOWANCE` is full.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from gossip.clock import UnixMicros
from gossip.observability import near_limit
from gossip.observability.near_limit import Limit
from gossip.store.entries.attributes import member_log_of, replace_member_log
from gossip.store.entries.collection import DamagedCollection
from gossip.store.entries.entry import Entry, WriteId
from gossip.store.entries.member_log import (
    MAX_LOG_BYTES,
    MIN_LOGGED_BYTES,
    Joined,
    MemberChanges,
    MemberLog,
    join_members,
    lift_members,
    may_have_later_members,
    next_log,
    with_expiry_of,
)
from gossip.store.hooks import Items
from gossip.store.merge import newest
from gossip.store.retention.capacity import Capacity
from gossip.store.table import PEER_ALLOWANCE, Table

LOG_ALLOWANCE = 1.25
"""Multiple of the store's byte limit up to which clients' commands make logs grow."""

MERGE_ALLOWANCE = PEER_ALLOWANCE * LOG_ALLOWANCE
"""Multiple of the store's byte limit up to which it takes collections with logs. Both sides may have filled it."""


class Edit(NamedTuple):
    """What atomic commands that went on without a pod have done to one key."""

    base: Entry | None
    """The stored entry that the commands have read."""
    changes: MemberChanges
    """Empty if they have written the whole value."""


class MemberLogs:
    """Methods need the store's lock held, unless they say otherwise."""

    def __init__(self, table: Table, capacity: Capacity) -> None:
        self._table = table
        self._capacity = capacity
        self.keys: set[bytes] = set()
        """The keys of the collections that have a log."""
        self.overflows = 0
        """How often a log was full, or two collections were too large together."""
        self.before_joining: Callable[[], object] = lambda: None
        """Is called without the lock, on a thread that is about to compare collections."""
        self._joined: dict[tuple[bytes, WriteId, WriteId], Joined | None] = {}
        """The results of `joining_ahead`, by key, winner and loser."""

    def on_change(self, key: bytes, new: Entry | None) -> None:
        """Notes a key's new entry."""
        if new and member_log_of(new.attributes) and new.value is not None:
            self.keys.add(key)
        elif self.keys:
            self.keys.discard(key)

    # Writing

    def with_log(self, key: bytes, entry: Entry, edit: Edit) -> Entry:
        """Returns the entry that commands have made of `edit.base`, with its log."""
        max_bytes = min(MAX_LOG_BYTES, max(0, self._room(key, entry, LOG_ALLOWANCE)))
        try:
            log = self._fit(key, next_log(edit.base, edit.changes, entry.stamp), max_bytes)
        except DamagedCollection:  # a faulty peer's log
            return entry
        return entry._replace(attributes=replace_member_log(entry.attributes, log.encode()))

    def _room(self, key: bytes, entry: Entry, allowance: float) -> int:
        """Returns the bytes that are left of this multiple of the store's limit, once the key has this entry."""
        (size, _), (growth, _) = self._capacity.live_usage(), self._table.growth(key, entry.value, entry.attributes)
        return int(allowance * self._table.max_bytes) - size - growth

    def _fit(self, key: bytes, log: MemberLog, max_bytes: int) -> MemberLog:
        is_full = log.members.size > max_bytes
        self.overflows += is_full
        near_limit.note(Limit.MEMBER_LOG, MAX_LOG_BYTES if is_full else log.members.size, MAX_LOG_BYTES, key)
        return log.shortened(max_bytes)

    # Merging

    def concern(self, items: Items) -> bool:
        """Returns whether a merge of a peer's entries may have to compare collections. Needs no lock."""
        for key, entry in items:
            if key in self.keys or (len(entry.attributes) >= MIN_LOGGED_BYTES and member_log_of(entry.attributes)):
                return True
        return False

    def has_room_for_merge(self, key: bytes, entry: Entry) -> bool:
        """Returns whether a full store takes a collection with a log in place of the key's stored entry."""
        return self._table.find(key) is not None and self._room(key, entry, MERGE_ALLOWANCE) >= 0

    @contextmanager
    def joining_ahead(self, items: Items) -> Iterator[None]:
        """Compares the collections that a merge of these entries in the `with` block needs. Call it without locks."""
        now, pairs = self._table.clock.wall(), []
        try:
            for key, entry in items:
                old = self._table.find(key) or entry
                winner, loser = (old, entry) if newest(old, entry) is old else (entry, old)
                pair = key, winner.write_id, loser.write_id
                if pair not in self._joined and may_have_later_members(winner, loser, now):
                    self.before_joining()
                    pairs.append(pair)
                    self._joined[pair] = self._join(key, winner, loser, now)
            yield
        finally:
            for pair in pairs:
                self._joined.pop(pair, None)

    def combine(self, key: bytes, winner: Entry, loser: Entry, now: UnixMicros) -> Entry:
        """Returns the entry that replaces a key's two entries, with the loser's later members and its renewal."""
        renewed = with_expiry_of(winner, loser, now)
        if not may_have_later_members(renewed, loser, now):
            return renewed
        try:
            joined = self._joined[key, winner.write_id, loser.write_id]
        except KeyError:
            joined = self._join(key, renewed, loser, now)
        return lift_members(renewed, loser, joined, now) if joined else renewed

    def _join(self, key: bytes, winner: Entry, loser: Entry, now: UnixMicros) -> Joined | None:
        """Returns the result of `join_members`, within the limits; None if the winner's members stay."""
        try:
            if not (joined := join_members(winner, loser, now)):
                return None
        except DamagedCollection:
            return None
        if len(joined.value or b"") > self._table.limits.peer_value_bytes:
            self.overflows += 1
            near_limit.note(Limit.MEMBER_LOG, MAX_LOG_BYTES, MAX_LOG_BYTES, key)
            return None
        return joined._replace(log=self._fit(key, joined.log, MAX_LOG_BYTES))
