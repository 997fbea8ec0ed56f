"""The positions of revisions (`gossip.store.retention.ttl`), anchors and lifts in the order of last write wins.

Entries are ordered by timestamp, then origin. Read together as one integer, these two are an entry's *position*. A
revision has the position right after the entry that it revises: the same timestamp, and the origin plus one. Node IDs
have 64 random bits, so no write lies in between. An attribute holds the *revision number*, which says how many
positions back the original write is.

A node *lifts* a result that this order would lose: it stores the result with the timestamp of the entry that has won,
and with a higher origin. To a node that doesn't know why, the lifted entry is one more write.

Invariants:

- Beats the revised entry: a revision wins against the entry that it revises, and so does the revision's tombstone.
- Loses to newer writes: a revision loses to each write or delete that beats the revised entry.
- Deterministic: nodes that revise the same entry reach the same position, and the later expiry then wins.
"""

from zlib import crc32

from gossip.store.entries.attributes import has_revision, without_revision
from gossip.store.entries.entry import MAX_ORIGIN, MAX_REVISION, REVISED_SEED_TIME, SEED_TIME, Entry, WriteId

ANCHOR_VALUE = b"0"
"""The value of an anchor, which leaves the counter's total unchanged."""

MAX_DISTANCE = 1_000_000
"""Maximum number of revisions by which a plain entry may be ahead of a shard's base. Rebasing raises the shard's
timestamp by one microsecond per revision."""

_POSITIONS_PER_STAMP = MAX_ORIGIN + 1


def next_revision(write: WriteId) -> WriteId:
    """Returns the (timestamp, node ID) of the revision of the entry `write`."""
    return divmod(_position(write) + 1, _POSITIONS_PER_STAMP)


def anchor_base(absent: WriteId) -> WriteId:
    """Returns the (timestamp, node ID) just before that of the anchor of a counter that began on a key without a value.

    `absent` is that of the key's tombstone. The result lies more than `MAX_REVISION` positions above `absent`, so the
    anchor is never mistaken for a revision of the deleted or expired value.
    """
    return divmod(_position(absent) + MAX_REVISION + 1, _POSITIONS_PER_STAMP)


def lift(winner: Entry, value: bytes | None, attributes: bytes) -> Entry:
    """Returns an entry that beats `winner` and its revisions, and loses to each later write.

    Its position depends on its content, because deltas, votes and WATCH tell values apart by their positions.
    """
    attributes = without_revision(attributes)
    distance = MAX_REVISION + 1 + crc32(attributes, crc32(value or b""))
    return Entry(*divmod(_position(winner.write_id) + distance, _POSITIONS_PER_STAMP), value, attributes)


def revisions_between(earlier: WriteId, later: WriteId, number: int) -> int:
    """Returns how many revisions turned the entry `earlier` into `later`; 0 if `later` is no revision of it.

    `number` is the revision number of `later`, so a greater distance between their positions means another write.
    """
    distance = _position(later) - _position(earlier)
    return distance if 0 < distance <= min(number, MAX_DISTANCE) else 0


def _position(write: WriteId) -> int:
    """Returns the position of the entry with this (timestamp, node ID)."""
    stamp, origin = write
    return (stamp if stamp > SEED_TIME else REVISED_SEED_TIME) * _POSITIONS_PER_STAMP + origin


def may_be_anchor(entry: Entry) -> bool:
    """Returns whether an entry is a counter's anchor, or else a 0 whose TTL was changed, which looks the same."""
    return entry.value == ANCHOR_VALUE and has_revision(entry.attributes)


def is_seed(entry: Entry) -> bool:
    """Returns whether an entry is a seed, even an expired or revised one. False for what may be an anchor."""
    return entry.stamp in (SEED_TIME, REVISED_SEED_TIME) and not may_be_anchor(entry)
