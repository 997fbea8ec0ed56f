"""Merges two versions of a collection member by member, if their pods have changed it without each other.

Each member of an entry has a time, even an absent member. Of two entries, each member comes from the one in which its
time is later. Ordinarily, that time is the time of the write, so the last write wins.

A command that goes on without a pod gives its entry a *member log*: the time of each member that it and the commands
before it have set or removed. The other members keep their earlier time, the log's *horizon*. For example:

    12:00  All pods have the set {a}. Each member has the time 12:00.
    12:01  Pod A adds b. Its log has b at 12:01, and the horizon 12:00.
    12:02  Pod B, which is cut off, removes a and adds c. Its log has a and c at 12:02, and the horizon 12:00.
    12:03  The pods meet. The member b comes from A, and a and c come from B, which gives {b, c}.

Invariants:

- Idle commands count: a log has each member that a command names, even if the member stays the same at that pod.
  Otherwise, two HSETs of a whole object could give a mix of both.
- Bounded: a full log forgets its older members, and raises a horizon as if they had been written again then. Present
  and absent members each have a horizon, so many additions don't remove what another pod has added.
- No renewal is lost: a TTL change has no time, so a log notes the latest expiry that its pod has seen. A later expiry
  in the other entry is a missed renewal, and the merge takes it.
- Lifts end: a merge is a maximum for each member, and is lifted only if a member's time or the expiry rises.
"""

import struct
from collections.abc import Callable, Mapping, Set
from contextlib import suppress
from typing import NamedTuple

from gossip.clock import UnixMicros
from gossip.store.entries.attributes import member_log_of, replace_expiry, replace_member_log
from gossip.store.entries.collection import DamagedCollection, Fields, has_header
from gossip.store.entries.entry import Entry, apply_expiry, has_value, write_of
from gossip.store.entries.lineage import is_void, lineage_of, with_lineage
from gossip.store.entries.revisions import lift
from gossip.store.entries.sorted_set import SortedSet, decode_score
from gossip.store.entries.tombstone_rules import encode_deleted, inherit_expiry, last_expiry
from gossip.store.entries.value_types import SORTED_SET, STRING, TYPES_BY_CONTENT_TYPE

MAX_LOG_BYTES = 60_000
"""The most bytes of a log's members. An entry's attributes have at most 65,535 bytes."""

_HEAD = struct.Struct(">5Q")  # the fields of `MemberLog` before its members
_RECORD = struct.Struct(">Q?")  # a member's time, and whether the member is present

MIN_LOGGED_BYTES = _HEAD.size + len(Fields().encoded)
"""Shorter attributes have no log. Each write and merge compares with this, which spares most of them a call."""

OVERFLOWING_MEMBERS = MAX_LOG_BYTES // _RECORD.size
"""Number of members that always overflows a log. A command need not list more, because a horizon then rises to it."""

type MemberChanges = Mapping[bytes, bool]
"""The members that commands have named: True for each that was set, and False for each that was removed."""

type _Records = dict[bytes, tuple[UnixMicros, bool]]


class MemberLog(NamedTuple):
    """The times of a collection's members."""

    absent_at: UnixMicros
    """The horizon of the absent members."""
    present_at: UnixMicros
    """The horizon of the present members. It is at least `absent_at`."""
    horizon_origin: int = 0
    """The origin of the entry that was written at `absent_at`. The log has seen that entry's earlier revisions."""
    seen_expiry: UnixMicros = 0
    """The latest expiry among the entries that the logged commands have changed."""
    parent: int = 0
    """Identifies the write that the entry has changed, so that replacing that write decodes no member; 0 for none."""
    members: Fields = Fields()
    """The logged members, as a hash of `_RECORD`s."""

    @classmethod
    def of(cls, entry: Entry) -> MemberLog:
        """Returns an entry's log. That of an ordinary entry has no members, and the time of the write as horizons."""
        content = member_log_of(entry.attributes)
        if len(content) < _HEAD.size:
            written_at = lineage_of(entry).written_at
            return cls(written_at, written_at, entry.origin)
        (absent_at, present_at, *others), members = _HEAD.unpack_from(content), content[_HEAD.size :]
        present_at = min(present_at, entry.stamp)
        log = cls(min(absent_at, present_at), present_at, *others)
        return log._replace(members=Fields(members)) if has_header(members) else log

    def encode(self) -> bytes:
        """Returns the content of the attribute."""
        return _HEAD.pack(*self[:-1]) + self.members.encoded

    def records(self) -> _Records:
        """Returns each logged member's time, and whether it is present. Raises DamagedCollection."""
        try:
            return {name: _RECORD.unpack(record) for name, record in self.members.items()}
        except struct.error:
            raise DamagedCollection from None

    def with_records(self, records: _Records) -> MemberLog:
        """Returns the log with only these members, without those that a horizon covers."""
        horizons = self.absent_at, self.present_at
        later = {name: _RECORD.pack(*record) for name, record in records.items() if record[0] > horizons[record[1]]}
        return self._replace(members=Fields.of(later))

    def shortened(self, max_bytes: int) -> MemberLog:
        """Returns the log with at most this many bytes of members. Raises DamagedCollection."""
        log = self
        while log.members.size > max_bytes:  # forgets many at once, so that the next commands need not decode the log
            records = log.records()
            added = sorted(time for time, is_present in records.values() if is_present)
            removed = sorted(time for time, is_present in records.values() if not is_present)
            times = max(added, removed, key=len)
            median = times[len(times) // 2]
            absent_at = max(log.absent_at, median if times is removed else 0)
            log = log._replace(absent_at=absent_at, present_at=max(log.present_at, median)).with_records(records)
        return log


def _parent_id(entry: Entry) -> int:
    stamp, origin = write_of(entry)
    return stamp ^ origin


def _has_ended(entry: Entry, now: UnixMicros) -> bool:
    """Returns whether an entry is an expired or evicted collection, which a peer may rightly have renewed."""
    return not has_value(entry, now) and entry.content_type in TYPES_BY_CONTENT_TYPE


def _current_log(entry: Entry, now: UnixMicros) -> MemberLog:
    """Returns an entry's log. Of an ended collection, only the removals count. Raises DamagedCollection."""
    log = MemberLog.of(entry)
    if not _has_ended(entry, now):
        return log._replace(seen_expiry=max(log.seen_expiry, entry.expires_at))
    horizon = max(0, log.absent_at - 1)  # so that the members of a peer's renewed copy are later
    removals = {name: (time, False) for name, (time, is_present) in log.records().items() if not is_present}
    return MemberLog(horizon, horizon).with_records(removals)


def next_log(base: Entry | None, changes: MemberChanges, stamp: UnixMicros) -> MemberLog:
    """Returns the log of a write that changes these members of the stored entry `base`. Raises DamagedCollection."""
    log = _current_log(base, stamp) if base else MemberLog(0, 0)
    parent = _parent_id(base) if base and not _has_ended(base, stamp) else 0
    records = {name: _RECORD.pack(stamp, is_present) for name, is_present in changes.items()}
    return log._replace(parent=parent, members=log.members.updated(records))


def logged_bytes(changes: MemberChanges) -> int:
    """Returns about how many bytes a log of only these changes takes."""
    return _HEAD.size + min(MAX_LOG_BYTES, sum(map(len, changes)) + (2 + _RECORD.size) * len(changes))


def move_log(entry: Entry, move: Callable[[UnixMicros], UnixMicros]) -> bytes:
    """Returns an entry's attributes with `move` applied to each time of its member log, if it has one."""
    with suppress(DamagedCollection):
        if member_log_of(entry.attributes):
            log = MemberLog.of(entry)
            records = {name: (move(time), is_present) for name, (time, is_present) in log.records().items()}
            moved = MemberLog(move(log.absent_at), move(log.present_at), log.horizon_origin, move(log.seen_expiry))
            return replace_member_log(entry.attributes, moved.with_records(records).shortened(MAX_LOG_BYTES).encode())
    return entry.attributes


# Merging


class Joined(NamedTuple):
    """The members of two entries."""

    value: bytes | None
    """None if no member is left."""
    log: MemberLog


def _may_merge(winner: Entry, loser: Entry) -> bool:
    """Returns whether the winner has a log, and the loser is another version of that collection, or a tombstone."""
    if not member_log_of(winner.attributes) or _parent_id(loser) == _parent_id(winner):
        return False
    if loser.value is not None and (loser.value_type is STRING or is_void(loser, winner)):
        return False
    return len({winner.content_type, loser.content_type} & TYPES_BY_CONTENT_TYPE.keys()) <= 1


def missed_expiry(winner: Entry, loser: Entry, now: UnixMicros) -> UnixMicros:
    """Returns the loser's expiry if it comes from a renewal that the winner has missed; otherwise 0."""
    if not (_may_merge(winner, loser) and has_value(loser, now) and 0 < winner.expires_at < loser.expires_at):
        return 0
    log = MemberLog.of(winner)
    is_news = loser.write_id >= (log.absent_at, log.horizon_origin) and loser.expires_at > log.seen_expiry
    return loser.expires_at if is_news else 0


def may_have_later_members(winner: Entry, loser: Entry, now: UnixMicros) -> bool:
    """Returns whether the loser of a key's two entries may have a member that is later than the winner's. Is quick."""
    if not _may_merge(winner, loser):
        return False
    if _has_ended(winner, now):
        return missed_expiry(winner, loser, now) > 0
    log = MemberLog.of(winner)
    is_collection = winner.value is None or winner.value_type is not STRING
    return is_collection and loser.stamp > log.absent_at and _parent_id(loser) != log.parent


def join_members(winner: Entry, loser: Entry, now: UnixMicros) -> Joined | None:
    """Returns each member as it is in the entry in which it is later; None if that is the winner for all of them.

    Call it only if `may_have_later_members`. Its work grows with both collections. Raises DamagedCollection.
    """
    sides = [_Side(_current_log(entry, now), Fields(apply_expiry(entry, now).value)) for entry in (winner, loser)]
    # The result begins as `first`, whose members without a record are at least as late as those of `second`.
    first, second = sorted(sides, key=lambda side: side.log.present_at, reverse=True)
    names = {*first.log.members.names(), *second.log.members.names()}
    if second.log.present_at > first.log.absent_at:
        names.update(second.fields.difference(first.fields).names())
    own = first.versions(names)
    later = {name: version for name, version in second.versions(names).items() if version.time > own[name].time}
    if first is sides[0] and second.log.absent_at <= first.log.absent_at and not later:
        return None

    values = {name: version.value for name, version in later.items() if version.value is not None}
    if SORTED_SET in (winner.value_type, loser.value_type):
        fields = SortedSet(first.fields).updated({name: decode_score(text) for name, text in values.items()}, later)
    else:
        fields = first.fields.without(later.keys() - values.keys()).updated(values)
    absent_at, origin = max((side.log.absent_at, side.log.horizon_origin) for side in sides)
    log = MemberLog(absent_at, first.log.present_at, origin, max(side.log.seen_expiry for side in sides))
    records = {name: (version.time, version.value is not None) for name, version in (own | later).items()}
    return Joined(fields.encoded if fields else None, log.with_records(records))


class _Version(NamedTuple):
    time: UnixMicros
    value: bytes | None
    """None for an absent member."""


class _Side(NamedTuple):
    log: MemberLog
    fields: Fields

    def versions(self, names: Set[bytes]) -> dict[bytes, _Version]:
        """Returns the version of each of these members, in an order on which all nodes agree."""
        records, values, versions = self.log.records(), dict(self.fields.find(names)), {}
        for name in sorted(names):
            horizon = self.log.present_at if name in values else self.log.absent_at
            time, _ = records.get(name, (horizon, False))
            versions[name] = _Version(max(time, horizon), values.get(name))
        return versions


def with_expiry_of(winner: Entry, loser: Entry, now: UnixMicros) -> Entry:
    """Returns the winner with its `missed_expiry`, if any, as after a renewal."""
    expiry = missed_expiry(winner, loser, now) if has_value(winner, now) else 0
    return winner._replace(attributes=replace_expiry(winner.attributes, expiry)) if expiry else winner


def lift_members(winner: Entry, loser: Entry, joined: Joined, now: UnixMicros) -> Entry:
    """Returns the entry with the joined members. It has the winner's attributes, unless the winner has no value."""
    newest, other = (winner, loser) if has_value(winner, now) else (loser, winner)
    expiry = max(last_expiry(winner), last_expiry(loser))
    attributes = inherit_expiry(newest.attributes, other, expiry) if joined.value else encode_deleted(None, expiry)
    if lineage_of(winner).cut or lineage_of(winner).birth < winner.stamp:
        attributes = with_lineage(attributes, lineage_of(winner), winner.stamp)
    return lift(winner, joined.value, replace_member_log(attributes, joined.log.encode()))
