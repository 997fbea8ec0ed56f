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

- Named, not changed: a log has each member that a command names, even if the member stays the same at that pod.
  Otherwise, two HSETs of a whole object could give a mix of both.
- Bounded: a full log forgets its older members, and raises a horizon as if they had been written again then. Present
  and absent members each have a horizon, so many additions don't remove what another pod has added.
- Lifts end: a merge is a maximum for each member, and is lifted only if some member's time has risen.
"""

import struct
from collections.abc import Callable, Mapping, Set
from contextlib import suppress
from typing import NamedTuple

from gossip.clock import UnixMicros
from gossip.store.entries.attributes import member_log_of, replace_member_log
from gossip.store.entries.collection import DamagedCollection, Fields, has_header
from gossip.store.entries.entry import Entry, has_value, write_of
from gossip.store.entries.lineage import is_void, lineage_of, with_lineage
from gossip.store.entries.revisions import lift
from gossip.store.entries.sorted_set import SortedSet, decode_score
from gossip.store.entries.tombstone_rules import encode_deleted, inherit_expiry, last_expiry
from gossip.store.entries.value_types import SORTED_SET, STRING, TYPES_BY_CONTENT_TYPE

MAX_LOG_BYTES = 60_000
"""The most bytes of a log's members. An entry's attributes have at most 65,535 bytes."""

_HEAD = struct.Struct(">QQQ")  # the first three fields of `MemberLog`
_RECORD = struct.Struct(">Q?")  # a member's time, and whether the member is present

OVERFLOWING_MEMBERS = MAX_LOG_BYTES // _RECORD.size
"""So many members never fit into a log. They raise its horizon, so the further members of a command need no name."""

type MemberChanges = Mapping[bytes, bool]
"""The members that commands have named: True for each that was set, and False for each that was removed."""

type _Records = dict[bytes, tuple[UnixMicros, bool]]


class MemberLog(NamedTuple):
    """The times of a collection's members."""

    absent_at: UnixMicros
    """The horizon of the absent members."""
    present_at: UnixMicros
    """The horizon of the present members, which is never the earlier one."""
    parent: int
    """Identifies the write that the entry has changed, so that replacing that write decodes no member; 0 for none."""
    members: Fields
    """The logged members, as a hash of `_RECORD`s."""

    @classmethod
    def of(cls, entry: Entry) -> MemberLog:
        """Returns an entry's log. That of an ordinary entry has no members, and the time of the write as horizons."""
        content = member_log_of(entry.attributes)
        if len(content) < _HEAD.size:
            written_at = lineage_of(entry).written_at
            return cls(written_at, written_at, 0, Fields())
        (absent_at, present_at, parent), members = _HEAD.unpack_from(content), content[_HEAD.size :]
        present_at = min(present_at, entry.stamp)
        return cls(min(absent_at, present_at), present_at, parent, Fields(members if has_header(members) else None))

    def encode(self) -> bytes:
        """Returns the content of the attribute."""
        return _HEAD.pack(self.absent_at, self.present_at, self.parent) + self.members.encoded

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


def _knows_members(entry: Entry, now: UnixMicros) -> bool:
    """Returns False for a string, and for an expired or evicted collection, which a peer may rightly have renewed."""
    if entry.value is None:
        return entry.content_type not in TYPES_BY_CONTENT_TYPE
    return has_value(entry, now) and entry.value_type is not STRING


def next_log(base: Entry | None, changes: MemberChanges, stamp: UnixMicros) -> MemberLog:
    """Returns the log of a write that changes these members of the stored entry `base`. Raises DamagedCollection."""
    if base is None:
        log = MemberLog(0, 0, 0, Fields())
    elif _knows_members(base, stamp):
        log = MemberLog.of(base)._replace(parent=_parent_id(base))
    else:  # a peer that has kept the collection alive has the better members
        horizon = max(0, MemberLog.of(base).absent_at - 1)
        log = MemberLog(horizon, horizon, 0, Fields())
    records = {name: _RECORD.pack(stamp, is_present) for name, is_present in changes.items()}
    return log._replace(members=log.members.updated(records))


def logged_bytes(changes: MemberChanges) -> int:
    """Returns about how many bytes a log of only these changes takes."""
    return _HEAD.size + min(MAX_LOG_BYTES, sum(map(len, changes)) + (2 + _RECORD.size) * len(changes))


def move_log(entry: Entry, move: Callable[[UnixMicros], UnixMicros]) -> bytes:
    """Returns an entry's attributes with `move` applied to each time of its member log, if it has one."""
    with suppress(DamagedCollection):
        if member_log_of(entry.attributes):
            log = MemberLog.of(entry)
            records = {name: (move(time), is_present) for name, (time, is_present) in log.records().items()}
            moved = MemberLog(move(log.absent_at), move(log.present_at), 0, Fields()).with_records(records)
            return replace_member_log(entry.attributes, moved.shortened(MAX_LOG_BYTES).encode())
    return entry.attributes


# Merging


class Joined(NamedTuple):
    """The members of two entries."""

    value: bytes | None
    """None if no member is left."""
    log: MemberLog


def may_have_later_members(winner: Entry, loser: Entry, now: UnixMicros) -> bool:
    """Returns whether the loser of a key's two entries may have a member that is later than the winner's. Is quick."""
    if not member_log_of(winner.attributes):
        return False
    log = MemberLog.of(winner)
    if loser.stamp <= log.absent_at or _parent_id(loser) in (log.parent, _parent_id(winner)):
        return False
    if not (_knows_members(winner, now) and _knows_members(loser, now)):
        return False
    if loser.value is None:
        return True
    return not is_void(loser, winner) and (winner.value is None or winner.value_type is loser.value_type)


def join_members(winner: Entry, loser: Entry) -> Joined | None:
    """Returns each member as it is in the entry in which it is later; None if that is the winner for all of them.

    Call it only if `may_have_later_members`. Its work grows with both collections. Raises DamagedCollection.
    """
    # The result begins as `first`, whose members without a record are at least as late as those of `second`.
    first, second = sorted((winner, loser), key=lambda entry: MemberLog.of(entry).present_at, reverse=True)
    log, other_log, fields = MemberLog.of(first), MemberLog.of(second), Fields(first.value)
    names = {*log.members.names(), *other_log.members.names()}
    if other_log.present_at > log.absent_at:
        names.update(Fields(second.value).difference(fields).names())
    own = _versions(first, names)
    later = {name: version for name, version in _versions(second, names).items() if version.time > own[name].time}
    if first is winner and other_log.absent_at <= log.absent_at and not later:
        return None

    values = {name: version.value for name, version in later.items() if version.value is not None}
    if SORTED_SET in (winner.value_type, loser.value_type):
        fields = SortedSet(fields).updated({name: decode_score(text) for name, text in values.items()}, later)
    else:
        fields = fields.without(later.keys() - values.keys()).updated(values)
    records = {name: (version.time, version.value is not None) for name, version in (own | later).items()}
    horizons = MemberLog(max(log.absent_at, other_log.absent_at), log.present_at, 0, Fields())
    return Joined(fields.encoded if fields else None, horizons.with_records(records))


class _Version(NamedTuple):
    time: UnixMicros
    value: bytes | None
    """None for an absent member."""


def _versions(entry: Entry, names: Set[bytes]) -> dict[bytes, _Version]:
    """Returns the version of each of these members, in an order on which all nodes agree."""
    log, values = MemberLog.of(entry), dict(Fields(entry.value).find(names))
    records, versions = log.records(), {}
    for name in sorted(names):
        horizon = log.present_at if name in values else log.absent_at
        time, _ = records.get(name, (horizon, False))
        versions[name] = _Version(min(max(time, horizon), entry.stamp), values.get(name))
    return versions


def lift_members(winner: Entry, loser: Entry, joined: Joined) -> Entry:
    """Returns the entry with the joined members. It has the winner's TTL, unless the winner has no value."""
    newest, other = (loser, winner) if winner.value is None else (winner, loser)
    expiry = max(last_expiry(winner), last_expiry(loser))
    attributes = inherit_expiry(newest.attributes, other, expiry) if joined.value else encode_deleted(None, expiry)
    if lineage_of(winner).cut or lineage_of(winner).birth < winner.stamp:
        attributes = with_lineage(attributes, lineage_of(winner), winner.stamp)
    return lift(winner, joined.value, replace_member_log(attributes, joined.log.encode()))
