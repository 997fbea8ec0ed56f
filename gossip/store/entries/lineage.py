"""Lets the delete of a session win over the later changes that a pod has made without having seen the delete.

A *session* here is a string or a hash under a session key (`gossip.store.keys.sessions`), which has a TTL before or
after a write. Its entry has a *lineage*:

- The *birth* is the timestamp of the write that created the session. Each change keeps the birth.
- The *cut* is the timestamp of the key's latest delete that the entry knows of. An expiry is no cut, and an
  eviction's tombstone has at most the time of the evicted write.

A value that was born before a cut is *void*, and loses however late it was changed. For example:

    12:00  A user logs in. The session is born.
    12:10  The user logs out at pod A. The tombstone's cut is 12:10.
    12:11  A request with the old cookie changes the session at pod B, which is cut off. The birth is still 12:00.
    12:12  The pods meet. B's entry is the later one, but it is void, so the tombstone is lifted above it.

Invariants:

- Nothing without need: an entry without a lineage was born at its own timestamp, so the last write wins.
- An ID can be used again: a write over a delete is a new birth, and keeps the cut, so the old session can't replace it.
- Lifts end: each lift has a later cut or a later write than the entry that it replaces.
"""

from collections.abc import Callable
from typing import NamedTuple

from gossip.clock import UnixMicros
from gossip.store.entries.attributes import (
    content_type_of,
    expiry_of,
    lineage_times_of,
    member_log_of,
    replace_lineage_times,
)
from gossip.store.entries.entry import Entry, has_value
from gossip.store.entries.revisions import lift
from gossip.store.entries.tombstone_rules import encode_deleted, inherit_expiry, is_from_expiry, last_expiry
from gossip.store.entries.value_types import MIN_TYPED_BYTES, SET, SORTED_SET
from gossip.store.keys.sessions import is_session_key

_INDEX_TYPES = SET.content_type, SORTED_SET.content_type
"""Under a session key, such a value lists sessions. Its delete must not swallow the members that a peer adds later."""


class Lineage(NamedTuple):
    """The times by which two entries of a session are judged."""

    birth: UnixMicros
    cut: UnixMicros
    """0 if the entry knows of no delete."""
    written_at: UnixMicros
    """When a client wrote or deleted the value. That is the entry's timestamp, unless the entry was lifted."""


def lineage_of(entry: Entry) -> Lineage:
    """Returns an entry's lineage. A delete is born just before its own cut, and so is void."""
    stamp = entry.stamp
    if times := lineage_times_of(entry.attributes):
        birth, cut, written_at = times
        return Lineage(min(birth or stamp, stamp), min(cut, stamp), min(written_at or stamp, stamp))
    # A tombstone with a member log has only lost some members.
    is_delete = entry.value is None and not (is_from_expiry(entry) or member_log_of(entry.attributes))
    return Lineage(stamp - 1, stamp, stamp) if is_delete else Lineage(stamp, 0, stamp)


def is_void(entry: Entry, other: Entry) -> bool:
    """Returns whether an entry was born before a delete that the key's `other` entry knows of."""
    return lineage_of(entry).birth < lineage_of(other).cut


def may_be_session(key: bytes, attributes: bytes) -> bool:
    """Returns whether a value with these attributes is a session if it has a TTL."""
    return is_session_key(key) and (
        len(attributes) < MIN_TYPED_BYTES or content_type_of(attributes) not in _INDEX_TYPES
    )


def inherit_lineage(key: bytes, old: Entry, attributes: bytes, now: Callable[[], UnixMicros]) -> bytes:
    """Returns the attributes for a client's write that replaces `old`, with a lineage if it needs one."""
    has_no_ttl_or_cut = old.value is not None and not (attributes or old.attributes)
    if has_no_ttl_or_cut or not may_be_session(key, attributes):
        return attributes
    birth, cut, _ = lineage_of(old)
    is_change = has_value(old, now()) and (expiry_of(attributes) or expiry_of(old.attributes))
    # A value without a TTL keeps the cut, too, because the next command may give it a TTL.
    return replace_lineage_times(attributes, birth if is_change else 0, cut)


def with_lineage(attributes: bytes, lineage: Lineage, stamp: UnixMicros) -> bytes:
    """Returns the attributes with this lineage, for an entry with the timestamp `stamp`."""
    birth, cut, written_at = lineage
    return replace_lineage_times(attributes, birth, cut, written_at if written_at < stamp else 0)


def move_lineage(attributes: bytes, move: Callable[[UnixMicros], UnixMicros]) -> bytes:
    """Returns the attributes with `move` applied to each time of their lineage, if they have one."""
    times = lineage_times_of(attributes)
    return replace_lineage_times(attributes, *map(move, times)) if times else attributes


def join_lineages(winner: Entry, loser: Entry) -> Entry:
    """Returns the entry that must replace a session's two entries, of which `winner` is the newest.

    That is `winner` itself, or `winner` with a later cut and so greater attributes, or a lifted entry.
    """
    own, other = lineage_of(winner), lineage_of(loser)
    cut = max(own.cut, other.cut)
    is_winner_void = own.birth < cut
    if loser.value is not None and other.birth >= cut and (is_winner_void or other.written_at > own.written_at):
        return _lift(winner, loser.value, loser.attributes, other._replace(cut=cut))
    if is_winner_void and winner.value is not None:
        return _lift(winner, None, encode_deleted(winner, last_expiry(loser)), Lineage(cut - 1, cut, cut))
    if cut == own.cut:
        return winner
    return winner._replace(attributes=with_lineage(winner.attributes, own._replace(cut=cut), winner.stamp))


def _lift(winner: Entry, value: bytes | None, attributes: bytes, lineage: Lineage) -> Entry:
    attributes = with_lineage(attributes, lineage, winner.stamp)
    return lift(winner, value, inherit_expiry(attributes, winner, last_expiry(winner)))
