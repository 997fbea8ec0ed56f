"""Revisions: entries that replace a write with the same value, without being a newer write (see `gossip.store.ttl`).

TTL changes make revisions. Entries are ordered by timestamp, then origin (the writer's node ID). Read together as one
integer, these two are an entry's *position*. A revision has the position right after the entry that it revises: the
same timestamp, and the origin plus one. Node IDs have 64 random bits, so no write lies in between. An attribute holds
the revision number, which says how many positions back the original write is.

Invariants, which hold on nodes of all releases:

- Beats the revised entry: a revision wins against the entry that it revises, and so does the revision's tombstone.
- Loses to newer writes: a revision loses to each write or delete that beats the revised entry.
- Deterministic: nodes that revise the same entry reach the same position, and the later expiry then wins.
"""

from gossip.store.entry import MAX_ORIGIN, MAX_REVISION, REVISED_SEED_TIME, SEED_TIME, WriteId

ANCHOR_VALUE = b"0"
"""The value of an anchor. A counter's TTL is kept in the entry with its start value, apart from the increments. If
there is no such entry, an anchor is created to hold the TTL; its 0 leaves the total unchanged."""

MAX_DISTANCE = 1_000_000
"""Maximum number of TTL changes by which a counter's start value may be ahead of the version of it that a node's
increments refer to. Updating the increments raises their timestamp by one microsecond per TTL change."""

_POSITIONS_PER_STAMP = MAX_ORIGIN + 1


def next_revision(write: WriteId) -> WriteId:
    """Returns the (timestamp, node ID) right after `write`, for the same entry after a TTL change.

    The changed entry then beats the original in a merge, but loses to every newer write.
    """
    return divmod(_position(write) + 1, _POSITIONS_PER_STAMP)


def anchor_base(absent: WriteId) -> WriteId:
    """Returns the (timestamp, node ID) just before that of an anchor: the value 0 that holds a new counter's TTL.

    The counter began on a key without a value, whose tombstone has the (timestamp, node ID) `absent`. A TTL change adds
    at most 1 to such a pair. The result lies more than `MAX_REVISION` above `absent`, so the anchor is never mistaken
    for the deleted or expired value with a changed TTL.
    """
    return divmod(_position(absent) + MAX_REVISION + 1, _POSITIONS_PER_STAMP)


def revisions_between(earlier: WriteId, later: WriteId, number: int) -> int:
    """Returns how many TTL changes turned the entry `earlier` into `later`; 0 if it is not a changed copy of it.

    Both are given as (timestamp, node ID). Each such change adds 1 to the node ID, so the result is their difference.
    `number` is the count of TTL changes that `later` records in total, so a greater difference means another write.
    """
    distance = _position(later) - _position(earlier)
    return distance if 0 < distance <= min(number, MAX_DISTANCE) else 0


def _position(write: WriteId) -> int:
    """Returns an entry's timestamp and node ID as one integer, in the order of last write wins."""
    stamp, origin = write
    return (stamp if stamp > SEED_TIME else REVISED_SEED_TIME) * _POSITIONS_PER_STAMP + origin
