"""Revisions: entries that replace a write with the same value, without being a newer write (see `gossip.store.ttl`).

Entries are ordered by stamp, then origin. Read together as one number, these are an entry's *position*. A revision has
the position after that of the entry that it revises: the same stamp, and the origin plus one. Node IDs have 64 random
bits, so no write lies in between. Therefore, on nodes of all releases:

Rule 1: a revision beats the entry that it revises, and so does its tombstone.
Rule 2: a revision loses to each write or delete that beats the revised entry.
Rule 3: nodes that revise the same entry come to the same position. The later expiry wins then.

An attribute holds the revision's number, which says how many positions back the write is.
"""

from gossip.store.entry import MAX_ORIGIN, MAX_REVISION, REVISED_SEED_TIME, SEED_TIME, WriteId

ANCHOR_VALUE = b"0"
"""The value of an *anchor*: the plain entry that holds the TTL of a counter which began without a value."""

MAX_DISTANCE = 1_000_000
"""A part is rebased over at most this many revisions at once, because each adds a microsecond to its stamp."""

_POSITIONS_PER_STAMP = MAX_ORIGIN + 1


def next_revision(write: WriteId) -> WriteId:
    """The stamp and origin of the revision of an entry with this stamp and origin."""
    return divmod(_position(write) + 1, _POSITIONS_PER_STAMP)


def anchor_base(absent: WriteId) -> WriteId:
    """The stamp and origin that an anchor revises, for a counter that began on this deleted or expired entry.

    They are above all revisions of that entry, so that the new counter never mixes with the expired value.
    """
    return divmod(_position(absent) + MAX_REVISION + 1, _POSITIONS_PER_STAMP)


def revisions_between(earlier: WriteId, later: WriteId, number: int) -> int:
    """How many revisions lead from one entry to a later one with this revision number; 0 if they are unrelated."""
    distance = _position(later) - _position(earlier)
    return distance if 0 < distance <= min(number, MAX_DISTANCE) else 0


def _position(write: WriteId) -> int:
    stamp, origin = write
    return (stamp if stamp > SEED_TIME else REVISED_SEED_TIME) * _POSITIONS_PER_STAMP + origin
