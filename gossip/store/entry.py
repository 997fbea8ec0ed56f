"""Entries, their attributes and expiry, and the last-write-wins rule that makes all nodes converge.

Each key has one entry: a value, or a tombstone that stands for its absence. Its stamp says when it was written, and its
origin which node did it. Together they order all writes of all nodes: no node issues a stamp twice, and no two
processes share a node ID. A TTL change is no write: it keeps the stamp (see `gossip.store.ttl`).

An expired entry becomes a tombstone with the same stamp and origin. Nodes don't tell each other: each one goes by its
own clock.

A tombstone keeps older values from returning with a node that was disconnected. If these values expire as well, it is
needed only until the last one has. An example:

    12:00  `a` is written with a ttl of an hour. A node that is disconnected from now on has it until 13:00.
    12:10  `a` is written again, with a ttl of a minute. The entry expires at 12:11, but notes 13:00 as its
           *older expiry*: when the last of the values that it replaced expires.
    12:11  The entry expires, and its tombstone stays until 13:00.

Most keys are written with the same ttl again and again. Then no replaced value expires later than the entry itself, so
it needs no older expiry, and its key leaves nothing.
"""

import struct
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import NamedTuple

from gossip.clock import MICROS

MAX_KEY_BYTES = 65_535
"""The longest key: its length travels in two bytes."""

MAX_TYPE_BYTES = 255
"""The longest content type that is kept."""

MAX_TTL_SECONDS = 10**9
"""The longest expiry, thirty years after the write. Later ones count as this."""

_ATTRIBUTE = struct.Struct(">BH")
_MICROS = struct.Struct(">Q")
_FLAGS = struct.Struct(">I")
_VERSION_AND_MARKS = struct.Struct(">QB")
_REVISION_NUMBER = struct.Struct(">I")
EXPIRY_BYTES = _ATTRIBUTE.size + _MICROS.size
"""The length of attributes that are only an expiry."""
_FLAGS_BYTES = _ATTRIBUTE.size + _FLAGS.size
"""The length of attributes that are only the flags of a cache entry."""
_EXPIRY, _CONTENT_TYPE, _OLDER_EXPIRY, _CACHE, _VERSION, _KEPT, _REVISION, _REBASES = range(1, 9)
"""The tags of attributes. Times have 8 bytes. A cache entry has the client's flags (4), and its last use if that is not
its write. A version has what to mix into stamp and origin (8), and marks (1). A revision has its number (4)."""
_REVISION_HEAD = _ATTRIBUTE.pack(_REVISION, _REVISION_NUMBER.size)
_EXPIRY_HEAD, _OLDER_HEAD = (_ATTRIBUTE.pack(tag, _MICROS.size) for tag in (_EXPIRY, _OLDER_EXPIRY))
_CACHE_SIZES = _FLAGS.size, _FLAGS.size + _MICROS.size
_CACHE_HEADS = _ATTRIBUTE.pack(_CACHE, _CACHE_SIZES[0]), _ATTRIBUTE.pack(_CACHE, _CACHE_SIZES[1])
NO_EVICT = _ATTRIBUTE.pack(_KEPT, 0)
"""Attributes of a value that a client of Redis wrote without an expiry. It is flushed like a cache entry, but never
evicted."""
PERMANENT = b"", NO_EVICT
"""The usual attributes of values that neither expire nor are evicted."""
REBASES = _ATTRIBUTE.pack(_REBASES, 0)
"""An attribute of a counter's part: its node rebases parts (see `gossip.store.pn_counter`). Releases up to 0.5 don't."""
MAX_ATTRIBUTES_BYTES = 65_535
MAX_ATTRIBUTES = 16
"""How many attributes of an entry are read. Others are ignored, because reading thousands would block the store."""

SEED_TIME = 1
"""The stamp of values to start with: below every write. Instead of a node ID they have a hash. So all nodes agree, and
a changed value is another version."""

REVISED_SEED_TIME = 1_600_000_000 * MICROS
"""The stamp of an entry that expires but has no real time: a seed with an expiry, or the anchor of a counter. It is in
2020, so it is below every write too, but `MAX_TTL_SECONDS` lets the entry live until 2052."""

MAX_ORIGIN = 2**64 - 1
MAX_REVISION = 2**32 - 1

NEVER = 2**64 - 1
"""The last expiry of a key that has, or had, a value without an expiry."""

SPREAD_MICROS = 30 * MICROS
"""How long a tombstone is needed at least after its write, so that it reaches the nodes that have an older value."""

RENEWAL_MICROS = 300 * MICROS
"""The same if the key had a value that would have lived longer. A node that is disconnected for a short time may renew
that value, and the tombstone must then still be there."""


class Entry(NamedTuple):
    """The state of one key: a value or a tombstone, and which write it comes from."""

    stamp: int
    """When it was written, in microseconds since the Unix epoch, by the writer's hybrid logical clock. Values to start
    with have the stamp `SEED_TIME`."""
    origin: int
    """The ID of the node that wrote it: 64 random bits, drawn at each process start. A revision adds its number;
    `write_of` returns the ID without it."""
    value: bytes | None
    """The value; None marks a tombstone."""
    attributes: bytes = b""
    """Expiry and content type, encoded. Unknown attributes are kept and passed on, so that versions can mix."""


WriteId = tuple[int, int]
"""The stamp and the origin of an entry."""

new_entry: Callable[[tuple[int, int, bytes | None, bytes]], Entry] = partial(tuple.__new__, Entry)
"""Makes an entry from its four fields, in half the time of `Entry(...)`."""


def entry_size(key: bytes, entry: Entry) -> int:
    """The bytes that an entry counts for: its key, value and attributes."""
    return len(key) + len(entry.value or b"") + len(entry.attributes)


def newest(a: Entry, b: Entry) -> Entry:
    """The last-write-wins rule: returns the entry that stays, of two for the same key.

    It is a total order, so merging is commutative, associative and idempotent: the order of delivery doesn't matter.
    """
    if a[:2] != b[:2]:
        return a if a[:2] > b[:2] else b
    return a if _content(a) >= _content(b) else b


def _content(entry: Entry) -> tuple[bool, bytes, bytes]:
    return (entry.value is not None, entry.value or b"", entry.attributes)


def encode_attributes(expiry: int = 0, content_type: bytes = b"", flags: int | None = None) -> bytes:
    """Encodes an expiry, in microseconds since the Unix epoch (0 for none), and a content type.

    With `flags`, the 32 bits that a memcached client stores with a value, the entry is a *cache entry*: it may be
    evicted. Each attribute is a tag (1 byte), a length (2 bytes, big-endian) and the content.
    """
    encoded = _EXPIRY_HEAD + _MICROS.pack(expiry) if expiry else b""
    if content_type:
        encoded += _ATTRIBUTE.pack(_CONTENT_TYPE, len(content_type)) + content_type
    return encoded if flags is None else encoded + _ATTRIBUTE.pack(_CACHE, _FLAGS.size) + _FLAGS.pack(flags)


def replace_expiry(attributes: bytes, expiry: int) -> bytes:
    """Returns the attributes with another expiry, in microseconds since the Unix epoch."""
    return encode_attributes(expiry) + _join(item for item in _decode_attributes(attributes) if item[0] != _EXPIRY)


def encode_revision(number: int) -> bytes:
    """Encodes the number of a revision (see `gossip.store.revisions`)."""
    return _REVISION_HEAD + _REVISION_NUMBER.pack(number)


def has_revision(attributes: bytes) -> bool:
    """Whether the attributes include the number of a revision, even if it is 0."""
    return _REVISION_HEAD in attributes and bool(_find(attributes, _REVISION, _REVISION_NUMBER.size))


def revision_of(attributes: bytes) -> int:
    """The number of the revision; 0 for an entry as it was written."""
    if _REVISION_HEAD not in attributes:  # the common case
        return 0
    return int.from_bytes(_find(attributes, _REVISION, _REVISION_NUMBER.size), "big")


def split_history(attributes: bytes) -> tuple[bytes, bytes]:
    """Returns the attributes that clients decide, and those that the store adds: revision and older expiry."""
    if _REVISION_HEAD not in attributes and _OLDER_HEAD not in attributes:  # the common case
        return attributes, b""
    decided = history = b""
    for tag, content in _decode_attributes(attributes):
        if tag in (_REVISION, _OLDER_EXPIRY):
            history += _ATTRIBUTE.pack(tag, len(content)) + content
        else:
            decided += _ATTRIBUTE.pack(tag, len(content)) + content
    return decided, history


def write_of(entry: Entry) -> WriteId:
    """The stamp and the node ID of the write that the value comes from. No TTL change alters them."""
    revision = revision_of(entry.attributes)
    if not revision:
        return entry.stamp, entry.origin
    stamp = entry.stamp - (revision > entry.origin)  # the origin has carried over into the stamp
    return SEED_TIME if stamp == REVISED_SEED_TIME else stamp, (entry.origin - revision) & MAX_ORIGIN


def version_of(entry: Entry) -> int:
    """A number that changes with each write of the value, but stays if only its attributes change."""
    stamp, origin = write_of(entry)
    return stamp ^ origin ^ _version_and_marks(entry.attributes)[0]


def lease_flags_of(attributes: bytes) -> int:
    """The bits that memcached clients have set to agree on who computes a new value; 0 if there are none."""
    return _version_and_marks(attributes)[1]


def replace_lease_flags(attributes: bytes, marks: int) -> bytes:
    """Returns the attributes with other marks. With more marks they become greater, so they win everywhere."""
    return _set_version(attributes, _version_and_marks(attributes)[0], marks)


def _version_and_marks(attributes: bytes) -> tuple[int, int]:
    """Returns the XOR mask for `version_of` and the bits for `lease_flags_of`; (0, 0) if the entry has neither.

    Only nodes of release 0.5 set a mask. Their TTL changes give a value a new stamp, and the mask keeps its version.
    """
    if len(attributes) < _ATTRIBUTE.size + _VERSION_AND_MARKS.size:  # the common cases
        return 0, 0
    content = _find(attributes, _VERSION, _VERSION_AND_MARKS.size)
    return (int.from_bytes(content[:-1], "big"), content[-1]) if content else (0, 0)


def _set_version(attributes: bytes, difference: int, marks: int) -> bytes:
    others = [(tag, content) for tag, content in _decode_attributes(attributes) if tag not in (_EXPIRY, _VERSION)]
    if difference or marks:  # in front, because its tag is the greatest
        others.insert(0, (_VERSION, _VERSION_AND_MARKS.pack(difference, marks)))
    return encode_attributes(expiry_of(attributes)) + _join(others)


def _join(attributes: Iterable[tuple[int, bytes]]) -> bytes:
    return b"".join(_ATTRIBUTE.pack(tag, len(content)) + content for tag, content in attributes)


def expiry_of(attributes: bytes) -> int:
    """When the entry expires, in microseconds since the Unix epoch; 0 if it doesn't."""
    if len(attributes) < EXPIRY_BYTES:  # the common cases
        return 0
    if attributes.startswith(_EXPIRY_HEAD):
        return int.from_bytes(attributes[_ATTRIBUTE.size : EXPIRY_BYTES], "big")
    return _decode_time(attributes, _EXPIRY_HEAD)


def content_type_of(attributes: bytes) -> bytes:
    """The content type that the value was written with; empty if there was none."""
    return _find(attributes, _CONTENT_TYPE)


def flags_of(attributes: bytes) -> int | None:
    """The flags of a memcached client; None if the entry is no cache entry."""
    content = _cache_content(attributes)
    return int(_FLAGS.unpack_from(content)[0]) if content else None


def is_kept_value(attributes: bytes) -> bool:
    return attributes == NO_EVICT or (
        NO_EVICT in attributes and any(tag == _KEPT for tag, _ in _decode_attributes(attributes))
    )


def has_rebases(attributes: bytes) -> bool:
    """Whether the attributes of a part include `REBASES`."""
    if REBASES not in attributes:
        return False
    return attributes in (REBASES, NO_EVICT + REBASES) or any(
        tag == _REBASES for tag, _ in _decode_attributes(attributes)
    )


def is_flushable(attributes: bytes) -> bool:
    """Whether a client of memcached or Redis wrote the value. Flushing their data deletes it."""
    return attributes == NO_EVICT or any(tag in (_CACHE, _KEPT) for tag, _ in _decode_attributes(attributes))


def is_renewable(attributes: bytes) -> bool:
    """Whether nodes may change the attributes of an entry that they did not write."""
    return expiry_of(attributes) > 0 or flags_of(attributes) is not None


def last_use(entry: Entry) -> int:
    """The time that decides when a cache entry is evicted (see `gossip.store.eviction`); 0 if it is no cache entry."""
    attributes = entry.attributes
    if not attributes or attributes == NO_EVICT:
        return 0
    start = EXPIRY_BYTES if attributes.startswith(_EXPIRY_HEAD) else 0
    length = len(attributes) - start
    if not length:  # the common cases: only an expiry, or a cache entry that was never renewed
        return 0
    if length == _FLAGS_BYTES and attributes.startswith(_CACHE_HEADS[0], start):
        return entry.stamp
    content = _cache_content(attributes)
    if len(content) <= _FLAGS.size:
        return entry.stamp if content else 0
    return int.from_bytes(content[_FLAGS.size :], "big")


def latest_time(entry: Entry) -> int:
    """The latest time that a node's clock gave to an entry: that of the write, or of its last use."""
    return max(entry.stamp, last_use(entry))


def _is_only_cache(entry: Entry) -> bool:
    """Whether the key of this value or tombstone had only values that were cache entries."""
    return flags_of(entry.attributes) is not None and _decode_time(entry.attributes, _OLDER_HEAD) != NEVER


def remains_of(evicted: Entry) -> Entry | None:
    """Returns the tombstone that replaces an evicted entry, or None if it needs none.

    It needs one if its key once held a value that was not a cache entry. A peer could bring that value back.
    The tombstone of a revision expires at its last use. Its age counts from then, because the stamp may be years old.
    """
    if _decode_time(evicted.attributes, _OLDER_HEAD) != NEVER:
        return None
    expiry = last_use(evicted) if revision_of(evicted.attributes) else 0
    return evicted._replace(value=None, attributes=replace_expiry(evicted.attributes, expiry))


def is_from_expiry(tombstone: Entry) -> bool:
    """Whether a tombstone stands for an expired value, and not for a deleted or evicted one (see `remains_of`)."""
    return effective_expiry(tombstone) not in (0, last_use(tombstone))


def renew_use(attributes: bytes, time: int) -> bytes:
    """Returns the attributes with another last use, if they are those of a cache entry.

    With a later one they become greater, so they win everywhere.
    """
    if len(attributes) == _FLAGS_BYTES and attributes.startswith(_CACHE_HEADS[0]):  # the common case
        return _CACHE_HEADS[1] + attributes[-_FLAGS.size :] + _MICROS.pack(time)
    renewed = b""
    for tag, content in _decode_attributes(attributes):
        if tag == _CACHE and len(content) in _CACHE_SIZES:
            content = content[: _FLAGS.size] + _MICROS.pack(time)
        renewed += _ATTRIBUTE.pack(tag, len(content)) + content
    return renewed


def _cache_content(attributes: bytes) -> bytes:
    """The flags of a cache entry (4 bytes), and maybe its last use (8 bytes); empty if it is none."""
    start = EXPIRY_BYTES if attributes.startswith(_EXPIRY_HEAD) else 0
    left = len(attributes) - start
    if not left or attributes == NO_EVICT:
        return b""  # the common cases: nothing but an expiry, or only that before
    if attributes.startswith(_CACHE_HEADS, start) and left == _ATTRIBUTE.size + attributes[start + _ATTRIBUTE.size - 1]:
        return attributes[start + _ATTRIBUTE.size :]
    return _find(attributes, _CACHE, *_CACHE_SIZES)


def _find(attributes: bytes, tag: int, *sizes: int) -> bytes:
    """The content of the first attribute with this tag, and with one of these sizes if given; empty without one."""
    at, end = 0, len(attributes)
    for _ in range(MAX_ATTRIBUTES):  # `_decode_attributes`, inlined: each read of a counter with a TTL comes here
        start = at + _ATTRIBUTE.size
        if start > end:
            break
        other, length = _ATTRIBUTE.unpack_from(attributes, at)
        at = start + length
        if other == tag and at <= end and (not sizes or length in sizes):
            return attributes[start:at]
    return b""


def _decode_attributes(attributes: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields tag and content of the first attributes; ignores a truncated one."""
    at = 0
    for _ in range(MAX_ATTRIBUTES):
        if len(attributes) - at < _ATTRIBUTE.size:
            return
        tag, length = _ATTRIBUTE.unpack_from(attributes, at)
        at += _ATTRIBUTE.size + length
        if at <= len(attributes):
            yield tag, attributes[at - length : at]


def has_value(entry: Entry | None, now: int) -> bool:
    """Whether a reader gets a value at this time: the entry exists, is no tombstone, and has not expired."""
    return entry is not None and entry.value is not None and not 0 < effective_expiry(entry) <= now


def apply_expiry(entry: Entry, now: int) -> Entry:
    """Returns the entry itself, or its tombstone if it has expired."""
    if entry.attributes and entry.value is not None and _has_expired(entry, now):
        return entry._replace(value=None)
    return entry


def _has_expired(entry: Entry, now: int) -> bool:
    return 0 < effective_expiry(entry) <= now


def effective_expiry(entry: Entry) -> int:
    """When the entry expires; 0 for never."""
    if len(entry.attributes) < EXPIRY_BYTES:  # the common cases
        return 0
    expiry = expiry_of(entry.attributes)
    return min(expiry, entry.stamp + MAX_TTL_SECONDS * MICROS) if expiry else 0


def hides_too_early(tombstone: Entry, old: Entry | None, now: int) -> bool:
    """Whether a peer whose clock is ahead made this tombstone of a value that has not expired yet.

    It must not replace an earlier version of the value, because that one expires by itself, and readers need it until
    the new version arrives.
    """
    if old is None or old.value is None or not tombstone.attributes:
        return False
    expiry = expiry_of(tombstone.attributes)
    return now < expiry < NEVER and 0 < effective_expiry(old) <= expiry


def last_expiry(entry: Entry) -> int:
    """When the last value of the key expires: the entry's own, or one that it replaced. NEVER if that is unknown."""
    if not entry.attributes:
        return NEVER
    expiry = expiry_of(entry.attributes)
    if not expiry and entry.value is not None:
        return NEVER
    return max(expiry, _decode_time(entry.attributes, _OLDER_HEAD)) or NEVER


def _decode_time(attributes: bytes, head: bytes) -> int:
    """Returns the time in the first attribute that begins with this; 0 if there is none."""
    return int.from_bytes(_find(attributes, head[0], _MICROS.size), "big") if head in attributes else 0


def encode_older_expiry(expiry: int) -> bytes:
    """Encodes when the last of the values that an entry has replaced expires."""
    return b"" if expiry == NEVER else _OLDER_HEAD + _MICROS.pack(expiry)


def encode_deleted(old: Entry | None, expiry: int) -> bytes:
    """Encodes the attributes of a delete. `expiry` is when the last of the deleted values would have expired."""
    encoded = encode_older_expiry(expiry)
    return encoded + encode_attributes(flags=0) if old and _is_only_cache(old) else encoded


def add_older_expiry(attributes: bytes, expiry: int, even_if_permanent: bool = False) -> bytes:
    """Returns the attributes for an entry that has replaced a value with this expiry.

    They stay as they are if the entry never expires, or not before that. Otherwise they become greater, so the entry
    with them replaces the one without them everywhere.
    """
    latest = max(expiry_of(attributes), _decode_time(attributes, _OLDER_HEAD))
    if not (latest or even_if_permanent) or expiry <= latest:
        return attributes
    others = [(tag, content) for tag, content in _decode_attributes(attributes) if tag != _OLDER_EXPIRY]
    others.append((_OLDER_EXPIRY, _MICROS.pack(expiry)))
    added = _join(others)
    # Attributes that no version of this program writes could become smaller, or too long to send.
    return added if attributes < added and len(added) <= MAX_ATTRIBUTES_BYTES else attributes


def keeps_past(attributes: bytes, old: bytes) -> bool:
    """Whether it is obvious that `add_past` adds nothing, for example because the value expires later than the old."""
    if attributes == NO_EVICT:  # it never expires
        return True
    if len(attributes) != len(old) or old > attributes:
        return False
    head = slice(-_FLAGS_BYTES, -_FLAGS.size)
    return len(attributes) == EXPIRY_BYTES or attributes[head] == old[head] == _CACHE_HEADS[0]


def add_past(attributes: bytes, old: Entry | None, expiry: int) -> bytes:
    """Like `add_older_expiry`, for an entry that may be evicted. `old` is the entry that it has replaced.

    An evicted entry leaves a tombstone only if its older expiry is NEVER. So that says whether the key had a value that
    was no cache entry. Those in use at a disconnected node can't return: the horizon includes them.
    """
    if flags_of(attributes) is None:
        return add_older_expiry(attributes, expiry)
    if old is None or not _is_only_cache(old):
        return add_older_expiry(attributes, NEVER, even_if_permanent=True)
    return add_older_expiry(attributes, min(expiry, NEVER - 1))


def absent_since(tombstone: Entry) -> int:
    """The time of the delete, or of the expiry."""
    return max(tombstone.stamp, effective_expiry(tombstone))


def needed_until(tombstone: Entry) -> int:
    """When no older value is left that could return; 0 for never."""
    last = last_expiry(tombstone)
    if last == NEVER:
        return 0
    has_ended_early = _decode_time(tombstone.attributes, _OLDER_HEAD) > 0
    return max(last, tombstone.stamp + (RENEWAL_MICROS if has_ended_early else SPREAD_MICROS))
