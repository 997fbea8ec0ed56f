"""Work: the one measure by which a command, a transaction, a pipeline's turn or a group is short or slow.

Its unit is one byte of a stored value that is searched once, which takes about a nanosecond. Other steps are converted
to this unit by their CPU time. *Short* work may run on an event loop, on the replicator's thread, and under the
keyspace's mutex. *Slow* work needs a thread of its own.

Invariants:

- Cheap: an estimate decodes no field, and searches for none. At most, it finds the ends of a range of a sorted set.
- Not far too high: a slow job shares its round trips with no other job, and so takes several times the CPU.
"""

from gossip.store.entries.collection import MAX_SEARCHES, Fields
from gossip.store.entries.sorted_set import Range

type Work = int
"""Searches times stored bytes."""

MAX_SHORT_WORK: Work = 4_000_000
"""A few milliseconds. It covers a change of one field in a collection of 1 MiB."""

_FIELD_WORK: Work = 1_000
"""The work to decode one field and to encode it for a reply, however short the field is."""
_MAX_SHORT_FIELDS = 1_000
"""Decoding more fields in one command is slow, so that a client that repeats the command stalls no other."""
_TRY_WORK: Work = 500
"""The work to try whether a field starts at a random offset."""


def is_slow_work(work: Work) -> bool:
    """Whether this much work needs a thread of its own."""
    return work > MAX_SHORT_WORK


def is_small(fields: Fields) -> bool:
    """Whether an estimate may take the whole collection for any part of it, because a group has room for dozens."""
    return not is_slow_work(32 * work_to_decode(fields, len(fields)))


def work_to_find(fields: Fields, count: int) -> Work:
    """Returns the work to find `count` named fields in a collection."""
    return count * fields.size if count <= MAX_SEARCHES else work_to_decode(fields, len(fields))


def work_to_decode(fields: Fields | Range, count: int) -> Work:
    """Returns the work to decode `count` fields of a collection, taking them to be of average length."""
    if not fields:
        return 0
    work = max(count * _FIELD_WORK, MAX_SEARCHES * fields.size * count // len(fields))
    return work if count <= _MAX_SHORT_FIELDS else max(work, MAX_SHORT_WORK + 1)


def work_to_sample(fields: Fields, count: int) -> Work:
    """Returns the work to choose and decode `count` random fields of a collection, perhaps with repetitions."""
    if (tries := fields.tries_to_sample(count)) is not None:
        return tries * _TRY_WORK + work_to_decode(fields, count)
    if count <= MAX_SEARCHES:
        return work_to_find(fields, 1) + work_to_decode(fields, count)
    return work_to_decode(fields, max(count, len(fields)))
