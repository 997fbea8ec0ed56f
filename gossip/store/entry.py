"""Entries, their attributes and expiry, and the last-write-wins rule that makes all nodes converge.

Each key has one entry: a value, or a tombstone that stands for the value's absence.

Invariants:

- Total order: an entry's timestamp says when it was written, and its origin says by which node. Together they order all
  writes of all nodes, because no node issues a timestamp twice and no two processes share a node ID. A TTL change is
  not a write, and keeps the timestamp (see `gossip.store.ttl`).
- Local expiry: an expired entry becomes a tombstone with the same timestamp and origin. Each node does this by its own
  clock, and sends no message about it.
- Shadowed expiry: a tombstone keeps older values from returning with a node that was partitioned. If these values
  expire as well, the tombstone is needed only until the last of them has expired. An entry records that time as its
  *shadowed expiry*, if it is later than the entry's own expiry.

An example:

    12:00  `a` is written with a TTL of an hour. A node that is partitioned from now on has the value until 13:00.
    12:10  `a` is written again, with a TTL of a minute. The entry expires at 12:11; its shadowed expiry is 13:00.
    12:11  The entry expires, and its tombstone stays until 13:00.

Most keys are written with the same TTL each time. No replaced value then outlives the entry, so the entry needs no
shadowed expiry, and its key leaves no tombstone.
"""

import struct
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import NamedTuple

from gossip.clock import MICROS

MAX_KEY_BYTES = 65_535
"""Maximum length of a key in bytes. The wire format encodes the length in two bytes."""

MAX_TYPE_BYTES = 255
"""Maximum length in bytes of the HTTP content type that is stored with a value."""

MAX_TTL_SECONDS = 10**9
"""The longest TTL, about thirty years. An entry with a later expiry expires this long after its timestamp."""

_MAX_TTL_MICROS = MAX_TTL_SECONDS * MICROS

INTERNAL = 0
"""The first byte of internal keys, such as the keys of counter shards. A client's key can't begin with this byte."""

# The tags of attributes, each with the content that follows the attribute's header.
_EXPIRY = 1  # tag of the time when the value expires (8 bytes)
_CONTENT_TYPE = 2  # tag of the HTTP content type
_SHADOWED_EXPIRY = 3  # tag of the latest expiry among the key's earlier, overwritten values (8 bytes)
# Tag of an evictable value's memcached flags (4 bytes), then of its last-use time for LRU (8 bytes). The time is left
# out if it is the time of the write.
_CACHE = 4
# Tag of a number that is XORed into the version that clients see (8 bytes), then of the bits by which memcached clients
# agree which of them refreshes a stale or missing value (1 byte).
_VERSION = 5
_NO_EVICT = 6  # tag of a marker without data: a Redis client wrote the value without a TTL
# Tag of the number of TTL changes (4 bytes). Each keeps the timestamp, but adds 1 to the entry's node ID, which breaks
# ties between equal timestamps, so that the changed entry wins merges.
_REVISION = 7
# Tag of a marker without data, on one node's share of a counter: that node keeps its increments if the TTL changes.
_REBASES = 8

_ATTRIBUTE = struct.Struct(">BH")
"""The header of an entry's attribute, such as its expiry: a type tag, and the content's length in bytes."""
_MICROS = struct.Struct(">Q")
_FLAGS = struct.Struct(">I")
_MASK_AND_LEASE_FLAGS = struct.Struct(">QB")
_REVISION_NUMBER = struct.Struct(">I")
_LEADING_EXPIRY = struct.Struct(">3sQ")
"""An entry's expiry attribute as (header, microseconds since the Unix epoch). Writers put the expiry first, so that it
decodes without a search."""
_EXPIRY_AND_FLAGS = struct.Struct(">3sQ3s4x")
"""The attributes of an evictable value with a TTL, as Redis `SETEX` writes them. Unpacks to (tag and length of the
expiry attribute, expiry time, tag and length of the memcached flags attribute)."""
_EXPIRY_AND_FLAGS_BYTES = _EXPIRY_AND_FLAGS.size
EXPIRY_BYTES = _LEADING_EXPIRY.size
"""The length in bytes of an encoded expiry attribute, with its header."""
_FLAGS_BYTES = _ATTRIBUTE.size + _FLAGS.size
"""The length in bytes of an evictable value's encoded memcached flags: tag (1), length field (2) and flags (4)."""
_REVISION_HEAD = _ATTRIBUTE.pack(_REVISION, _REVISION_NUMBER.size)
_EXPIRY_HEAD = _ATTRIBUTE.pack(_EXPIRY, _MICROS.size)
_SHADOWED_HEAD = _ATTRIBUTE.pack(_SHADOWED_EXPIRY, _MICROS.size)
_CACHE_SIZES = _FLAGS.size, _FLAGS.size + _MICROS.size
_CACHE_HEADS = _FLAGS_HEAD, _FLAGS_AND_USE_HEAD = tuple(_ATTRIBUTE.pack(_CACHE, size) for size in _CACHE_SIZES)
_FLAGS_HEAD_AT_END = slice(-_FLAGS_BYTES, -_FLAGS.size)
"""The slice of an entry's encoded metadata that holds the tag and length of the memcached flags, if these come last."""

NO_EVICT = _ATTRIBUTE.pack(_NO_EVICT, 0)
"""Attributes of a value that a Redis client wrote without a TTL. `FLUSHDB` deletes the value, but it is never
evicted."""
REBASES = _ATTRIBUTE.pack(_REBASES, 0)
"""An attribute of a counter shard (one node's share of a counter). It says that the node that wrote the shard keeps its
increments when the counter's TTL changes. Nodes of releases up to 0.5 discard their increments then."""
MAX_ATTRIBUTES_BYTES = 65_535
MAX_ATTRIBUTES = 16
"""Maximum number of attributes decoded per entry. The rest are ignored, as decoding thousands would stall the store."""

SEED_TIME = 1
"""The timestamp of seeds, the initial values that a node starts with. It is below the timestamp of every write.

A seed has a hash of its content in place of the writer's node ID. So all nodes agree on the entry, and a changed seed
is another version.
"""

REVISED_SEED_TIME = 1_600_000_000 * MICROS
"""The timestamp, in microseconds since the Unix epoch, of an entry that has a TTL but no real write time.

Such an entry is an initial value with a TTL ("revised" from the usual timestamp of initial values), or the entry with
the value 0 that is made to hold a TTL for a counter that began on an empty key. The time is in 2020, so every real
write beats it. An entry expires at most about thirty years after its timestamp, which allows TTLs until 2052.
"""

MAX_ORIGIN = 2**64 - 1
MAX_REVISION = 2**32 - 1

NEVER = 2**64 - 1
"""The expiry time that means "never". An entry also records it if it has replaced a value without a TTL."""

PROPAGATION_MICROS = 30 * MICROS
"""Microseconds allowed for a write to reach all nodes. A tombstone is kept at least this long after its timestamp."""

RENEWAL_GRACE_MICROS = 300 * MICROS
"""Minimum microseconds for which a tombstone is kept if a value with a TTL was deleted or overwritten before it
expired.

A briefly partitioned node may extend that value's TTL, and the tombstone must still exist when the node returns.
"""


WriteId = tuple[int, int]
"""The (timestamp, writer's node ID) of an entry, which identifies a write and orders it among the writes of all
nodes."""


class Entry(NamedTuple):
    """The state of one key: a value or a tombstone, and which write it comes from."""

    stamp: int
    """The timestamp of the write, in microseconds since the Unix epoch, from the writer's hybrid logical clock."""
    origin: int
    """The ID of the node that wrote the entry: 64 random bits, drawn at each process start.

    Between equal timestamps, the greater ID wins a merge. A TTL change keeps the timestamp, so if it would otherwise
    lose to the unchanged entry, as a shorter TTL would, it adds 1 to this field. `write_of` returns the real ID.
    """
    value: bytes | None
    """The value; None marks a tombstone."""
    attributes: bytes = b""
    """Encoded metadata such as expiry and content type. Unknown attributes are passed on, so that releases can mix."""

    @property
    def write_id(self) -> WriteId:
        """The entry's (timestamp, writer's node ID), by which last write wins orders entries."""
        return self.stamp, self.origin


new_entry: Callable[[tuple[int, int, bytes | None, bytes]], Entry] = partial(tuple.__new__, Entry)
"""Builds an entry from a tuple of its four fields, in half the time of `Entry(...)`. Meant for bulk decoding."""


def entry_size(key: bytes, entry: Entry) -> int:
    """Returns the bytes that an entry counts against the store's limit: those of its key, value and attributes."""
    return len(key) + len(entry.value or b"") + len(entry.attributes)


def newest(a: Entry, b: Entry) -> Entry:
    """Returns the winner of two entries for one key, by last write wins; `a` if the two are equal.

    The order is total, so merging is commutative, associative and idempotent: the order of delivery doesn't matter.
    """
    if a.stamp != b.stamp:
        return a if a.stamp > b.stamp else b
    if a.origin != b.origin:
        return a if a.origin > b.origin else b
    return a if _content(a) >= _content(b) else b


def _content(entry: Entry) -> tuple[bool, bytes, bytes]:
    """Returns the tie-breaker for entries with equal timestamp and node ID. A value beats a tombstone."""
    return (entry.value is not None, entry.value or b"", entry.attributes)


def encode_attributes(expiry: int = 0, content_type: bytes = b"", flags: int | None = None) -> bytes:
    """Encodes an expiry, in microseconds since the Unix epoch (0 for none), and a content type.

    With `flags`, the 32 bits that a memcached client stores with a value, the entry is a *cache entry*: it may be
    evicted. Each attribute is a tag (1 byte), a length (2 bytes, big-endian) and the content.
    """
    encoded = _EXPIRY_HEAD + _MICROS.pack(expiry) if expiry else b""
    if content_type:
        encoded += _ATTRIBUTE.pack(_CONTENT_TYPE, len(content_type)) + content_type
    return encoded if flags is None else encoded + _FLAGS_HEAD + _FLAGS.pack(flags)


def replace_expiry(attributes: bytes, expiry: int) -> bytes:
    """Returns the attributes with a new expiry, in microseconds since the Unix epoch.

    An expiry of 0 removes the TTL.
    """
    others = [(tag, content) for tag, content in _decode_attributes(attributes) if tag != _EXPIRY]
    return encode_attributes(expiry) + _join(others)


def encode_revision(number: int) -> bytes:
    """Returns the attribute that holds an entry's revision number, a count of its TTL changes.

    Each counted change keeps the timestamp, but adds 1 to the entry's node ID, because the greater ID wins a tie.
    """
    return _REVISION_HEAD + _REVISION_NUMBER.pack(number)


def has_revision(attributes: bytes) -> bool:
    """Returns whether an entry's attributes include a revision number (a count of TTL changes), even if it is 0."""
    return _REVISION_HEAD in attributes and bool(_find(attributes, _REVISION, _REVISION_NUMBER.size))


def revision_of(attributes: bytes) -> int:
    """Returns an entry's revision number, a count of its TTL changes; 0 if none.

    Each counted change keeps the timestamp, but adds 1 to the entry's node ID, because the greater ID wins a tie.
    """
    if _REVISION_HEAD not in attributes:
        return 0
    return int.from_bytes(_find(attributes, _REVISION, _REVISION_NUMBER.size), "big")


def split_attributes(attributes: bytes) -> tuple[bytes, bytes]:
    """Splits an entry's attributes into (those that clients control, those that the store adds).

    The store adds the revision number, which counts TTL changes, and the latest expiry among the key's earlier,
    overwritten values.
    """
    if _REVISION_HEAD not in attributes and _SHADOWED_HEAD not in attributes:
        return attributes, b""
    controlled = history = b""
    for tag, content in _decode_attributes(attributes):
        if tag in (_REVISION, _SHADOWED_EXPIRY):
            history += _ATTRIBUTE.pack(tag, len(content)) + content
        else:
            controlled += _ATTRIBUTE.pack(tag, len(content)) + content
    return controlled, history


def write_of(entry: Entry) -> WriteId:
    """Returns the (timestamp, node ID) of the write that the entry's value comes from. TTL changes don't alter them."""
    revision = revision_of(entry.attributes)
    if not revision:
        return entry.stamp, entry.origin
    stamp = entry.stamp
    # Each TTL change adds 1 to (timestamp, node ID), read as one integer. Undo the carry if the node ID has overflowed.
    if revision > entry.origin:
        stamp -= 1
    return SEED_TIME if stamp == REVISED_SEED_TIME else stamp, (entry.origin - revision) & MAX_ORIGIN


def version_of(entry: Entry) -> int:
    """Returns the value's version: an integer that changes with each write, but not when only attributes change."""
    stamp, origin = write_of(entry)
    mask, _ = _version_mask_and_lease_flags(entry.attributes)
    return stamp ^ origin ^ mask


def lease_flags_of(attributes: bytes) -> int:
    """Returns the bits by which memcached clients agree on which client recomputes the value; 0 if none are set."""
    _, lease_flags = _version_mask_and_lease_flags(attributes)
    return lease_flags


def replace_lease_flags(attributes: bytes, lease_flags: int) -> bytes:
    """Returns an entry's attributes with new `lease_flags`: the bits by which memcached clients agree which of them
    refreshes a stale or missing value.

    Setting another bit makes the encoded attributes compare greater, so that the change wins merges on every node.
    """
    mask, _ = _version_mask_and_lease_flags(attributes)
    others = [(tag, content) for tag, content in _decode_attributes(attributes) if tag not in (_EXPIRY, _VERSION)]
    # Between copies of one write, the greater attribute bytes win a merge. This attribute's first byte is greater than
    # that of the memcached flags, so putting it before them lets a copy that has it beat a copy that doesn't.
    if mask or lease_flags:
        others.insert(0, (_VERSION, _MASK_AND_LEASE_FLAGS.pack(mask, lease_flags)))
    return encode_attributes(expiry_of(attributes)) + _join(others)


def _version_mask_and_lease_flags(attributes: bytes) -> tuple[int, int]:
    """Returns (a number to XOR into the version that clients see, lease flags); (0, 0) if the entry has neither.

    The lease flags are bits by which memcached clients agree which of them refreshes a stale or missing value. Only
    nodes of release 0.5 set the number: their TTL changes give a value a new timestamp, from which its version is
    computed, and the XOR cancels out that change.
    """
    if len(attributes) < _ATTRIBUTE.size + _MASK_AND_LEASE_FLAGS.size:
        return 0, 0
    content = _find(attributes, _VERSION, _MASK_AND_LEASE_FLAGS.size)
    return (int.from_bytes(content[:-1], "big"), content[-1]) if content else (0, 0)


def _join(attributes: Iterable[tuple[int, bytes]]) -> bytes:
    return b"".join(_ATTRIBUTE.pack(tag, len(content)) + content for tag, content in attributes)


def expiry_of(attributes: bytes) -> int:
    """Returns the expiry time in the attributes, in microseconds since the Unix epoch; 0 if they have no expiry."""
    if len(attributes) < EXPIRY_BYTES:
        return 0
    head, expiry = _LEADING_EXPIRY.unpack_from(attributes)
    return expiry if head == _EXPIRY_HEAD else _decode_time(attributes, _EXPIRY_HEAD)


def content_type_of(attributes: bytes) -> bytes:
    """Returns the content type that the value was written with; empty if there was none."""
    return _find(attributes, _CONTENT_TYPE)


def flags_of(attributes: bytes) -> int | None:
    """Returns the memcached client flags of a cache entry; None if the attributes are not those of a cache entry."""
    content = _cache_content(attributes)
    return int(_FLAGS.unpack_from(content)[0]) if content else None


def has_no_evict(attributes: bytes) -> bool:
    """Returns whether the attributes include `NO_EVICT`: a Redis client wrote the value without a TTL."""
    return attributes == NO_EVICT or (
        NO_EVICT in attributes and any(tag == _NO_EVICT for tag, _ in _decode_attributes(attributes))
    )


def has_rebases(attributes: bytes) -> bool:
    """Returns whether one node's share of a counter has the marker `REBASES`: that node does not discard its increments
    when the counter's TTL changes, as releases up to 0.5 do."""
    if REBASES not in attributes:
        return False
    return attributes in (REBASES, NO_EVICT + REBASES) or any(
        tag == _REBASES for tag, _ in _decode_attributes(attributes)
    )


def is_flushable(attributes: bytes) -> bool:
    """Returns whether a memcached or Redis client wrote the value, so that their flush commands delete it."""
    return attributes == NO_EVICT or any(tag in (_CACHE, _NO_EVICT) for tag, _ in _decode_attributes(attributes))


def is_renewable(attributes: bytes) -> bool:
    """Returns whether any node may prolong the entry's life without a new write: by extending its TTL if it has one, or
    by recording a read if it is subject to LRU eviction."""
    return expiry_of(attributes) > 0 or flags_of(attributes) is not None


def last_use(entry: Entry) -> int:
    """Returns when a cache entry was written, or last read as far as all nodes know; 0 for other entries.

    LRU eviction orders entries by this time, in microseconds since the Unix epoch.
    """
    attributes = entry.attributes
    if not attributes or attributes == NO_EVICT:
        return 0
    start = EXPIRY_BYTES if attributes.startswith(_EXPIRY_HEAD) else 0
    length = len(attributes) - start
    if not length:  # the entry's metadata is just an expiry, so the entry is not evictable
        return 0
    if length == _FLAGS_BYTES and attributes.startswith(_FLAGS_HEAD, start):
        return entry.stamp
    content = _cache_content(attributes)
    if len(content) <= _FLAGS.size:
        return entry.stamp if content else 0
    return int.from_bytes(content[_FLAGS.size :], "big")


def expiry_and_last_use(entry: Entry) -> tuple[int, int]:
    """Returns the entry's (expiry, last use for LRU eviction), in microseconds since the Unix epoch.

    The expiry is 0 without a TTL. The last use is 0 unless the entry is an evictable cache entry.
    """
    stamp, attributes = entry.stamp, entry.attributes
    if len(attributes) == _EXPIRY_AND_FLAGS_BYTES:  # fast path for a newly written cache entry with a TTL
        expiry_head, expiry, cache_head = _EXPIRY_AND_FLAGS.unpack(attributes)
        if expiry_head == _EXPIRY_HEAD and cache_head == _FLAGS_HEAD and expiry - stamp <= _MAX_TTL_MICROS:
            return expiry, stamp
    return effective_expiry(entry), last_use(entry)


def latest_time(entry: Entry) -> int:
    """Returns the later of an entry's write time and its last use for LRU, in microseconds since the Unix epoch."""
    return max(entry.stamp, last_use(entry))


def _is_only_cache(entry: Entry) -> bool:
    """Returns whether every value that the key of this entry has ever had was a cache entry."""
    return flags_of(entry.attributes) is not None and _decode_time(entry.attributes, _SHADOWED_HEAD) != NEVER


def eviction_tombstone(evicted: Entry) -> Entry | None:
    """Returns the tombstone that replaces an evicted entry; None if the entry needs no tombstone.

    A tombstone is needed if the key once held a value that was not evictable, because a peer could bring that value
    back. If the entry's TTL was ever changed, its timestamp may be years old, and tombstone GC would drop the tombstone
    at once. So the time of the last read or write is stored as its expiry, from which GC counts its age.
    """
    if _decode_time(evicted.attributes, _SHADOWED_HEAD) != NEVER:
        return None
    expiry = last_use(evicted) if revision_of(evicted.attributes) else 0
    return evicted._replace(value=None, attributes=replace_expiry(evicted.attributes, expiry))


def is_from_expiry(tombstone: Entry) -> bool:
    """Returns whether a tombstone stands for an expired value, as opposed to a deleted or evicted value."""
    return effective_expiry(tombstone) not in (0, last_use(tombstone))


def replace_last_use(attributes: bytes, time: int) -> bytes:
    """Returns a cache entry's attributes with `time` as the last use. The attributes of other entries stay as they are.

    `time` is in microseconds since the Unix epoch, and orders LRU eviction. Attributes with a later last use compare
    greater, so they win a merge on every node.
    """
    if len(attributes) == _FLAGS_BYTES and attributes.startswith(_FLAGS_HEAD):  # fast path: only memcached flags
        return _FLAGS_AND_USE_HEAD + attributes[-_FLAGS.size :] + _MICROS.pack(time)
    renewed = b""
    for tag, content in _decode_attributes(attributes):
        if tag == _CACHE and len(content) in _CACHE_SIZES:
            content = content[: _FLAGS.size] + _MICROS.pack(time)
        renewed += _ATTRIBUTE.pack(tag, len(content)) + content
    return renewed


def _cache_content(attributes: bytes) -> bytes:
    """Returns a cache entry's memcached flags (4 bytes) and optional last-use time (8); empty for other entries."""
    start = EXPIRY_BYTES if attributes.startswith(_EXPIRY_HEAD) else 0
    left = len(attributes) - start
    if not left or attributes == NO_EVICT:
        return b""  # no memcached flags: the entry has no metadata, only an expiry, or only the never-evict marker
    if attributes.startswith(_CACHE_HEADS, start) and left == _ATTRIBUTE.size + attributes[start + _ATTRIBUTE.size - 1]:
        return attributes[start + _ATTRIBUTE.size :]
    return _find(attributes, _CACHE, *_CACHE_SIZES)


def _find(attributes: bytes, tag: int, *sizes: int) -> bytes:
    """Returns the content of the first attribute with this tag, and one of `sizes` if given; empty if absent."""
    at, end = 0, len(attributes)
    for _ in range(MAX_ATTRIBUTES):
        start = at + _ATTRIBUTE.size
        if start > end:
            break
        found_tag, length = _ATTRIBUTE.unpack_from(attributes, at)
        at = start + length
        if found_tag == tag and at <= end and (not sizes or length in sizes):
            return attributes[start:at]
    return b""


def _decode_attributes(attributes: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields (tag, content) for up to `MAX_ATTRIBUTES` encoded attributes. A truncated attribute is ignored."""
    at = 0
    for _ in range(MAX_ATTRIBUTES):
        if len(attributes) - at < _ATTRIBUTE.size:
            return
        tag, length = _ATTRIBUTE.unpack_from(attributes, at)
        at += _ATTRIBUTE.size + length
        if at <= len(attributes):
            yield tag, attributes[at - length : at]


def has_value(entry: Entry | None, now: int) -> bool:
    """Returns whether a read at the time `now` gets a value: the entry exists, is no tombstone, and is unexpired.

    `now` is in microseconds since the Unix epoch.
    """
    return entry is not None and entry.value is not None and not 0 < effective_expiry(entry) <= now


def apply_expiry(entry: Entry, now: int) -> Entry:
    """Returns the entry's tombstone if its value has expired at the time `now`; otherwise the entry itself.

    `now` is in microseconds since the Unix epoch.
    """
    if entry.value is not None and 0 < effective_expiry(entry) <= now:
        return entry._replace(value=None)
    return entry


def effective_expiry(entry: Entry) -> int:
    """Returns when the entry expires, in microseconds since the Unix epoch; 0 if it never expires.

    The time is capped at the longest TTL, about thirty years, after the entry's timestamp.
    """
    expiry = expiry_of(entry.attributes)
    if expiry and expiry - entry.stamp > _MAX_TTL_MICROS:
        return entry.stamp + _MAX_TTL_MICROS
    return expiry


def is_premature_tombstone(tombstone: Entry, old: Entry | None, now: int) -> bool:
    """Returns whether a peer's `tombstone` is for a value that has expired by the peer's clock, but not yet by ours.

    Such a tombstone must not replace `old`, the key's stored entry, if that expires no later. Readers need `old` until
    the value that the tombstone stands for arrives from another node. `now` is in microseconds since the Unix epoch.
    """
    if old is None or old.value is None or not tombstone.attributes:
        return False
    expiry = expiry_of(tombstone.attributes)
    return now < expiry < NEVER and 0 < effective_expiry(old) <= expiry


def last_expiry(entry: Entry) -> int:
    """Returns when the entry and all values that it has replaced have expired, in microseconds since the Unix epoch.

    Returns NEVER, the greatest time, if one of them may live forever.
    """
    if not entry.attributes:
        return NEVER
    expiry = expiry_of(entry.attributes)
    if not expiry and entry.value is not None:
        return NEVER
    return max(expiry, _decode_time(entry.attributes, _SHADOWED_HEAD)) or NEVER


def _decode_time(attributes: bytes, head: bytes) -> int:
    """Returns the time, in microseconds since the Unix epoch, in the first attribute with the header `head`; else 0."""
    return int.from_bytes(_find(attributes, head[0], _MICROS.size), "big") if head in attributes else 0


def encode_shadowed_expiry(expiry: int) -> bytes:
    """Returns the attribute that says when the last of a key's replaced values expires; empty if that is NEVER.

    `expiry` is in microseconds since the Unix epoch.
    """
    return b"" if expiry == NEVER else _SHADOWED_HEAD + _MICROS.pack(expiry)


def encode_deleted(old: Entry | None, expiry: int) -> bytes:
    """Returns the attributes for the tombstone that deletes `old`.

    `expiry` is the latest expiry among all values that the key has had, in microseconds since the Unix epoch. Until
    then a peer may still hold such a value, which would return without the tombstone.
    """
    encoded = encode_shadowed_expiry(expiry)
    return encoded + encode_attributes(flags=0) if old and _is_only_cache(old) else encoded


def add_shadowed_expiry(attributes: bytes, expiry: int, even_if_permanent: bool = False) -> bytes:
    """Returns an entry's attributes, recording that an earlier, overwritten value of its key expires at `expiry`.

    Until that time, in microseconds since the Unix epoch, a tombstone must keep peers from bringing that value back.
    Nothing changes if the attributes hold that expiry or a later one, or if they hold none and `even_if_permanent` is
    False. Between copies of one write the greater attribute bytes win a merge, and a changed result is always greater.
    """
    latest = max(expiry_of(attributes), _decode_time(attributes, _SHADOWED_HEAD))
    if not (latest or even_if_permanent) or expiry <= latest:
        return attributes
    others = [(tag, content) for tag, content in _decode_attributes(attributes) if tag != _SHADOWED_EXPIRY]
    others.append((_SHADOWED_EXPIRY, _MICROS.pack(expiry)))
    added = _join(others)
    # Re-encoding drops a peer's malformed attributes. Keep the original if the result is then not greater as bytes, and
    # so would lose a merge against the original, or if it is too long to send.
    return added if attributes < added and len(added) <= MAX_ATTRIBUTES_BYTES else attributes


def inherits_nothing(attributes: bytes, old: bytes) -> bool:
    """Returns True if a quick check shows that a new value with `attributes` expires no earlier than the value that it
    overwrites, whose attributes are `old`.

    Otherwise the new entry may have to record the old expiry, so that its tombstone keeps peers from bringing the old
    value back. False means that `inherit_expiry` must decide.
    """
    if attributes == NO_EVICT:  # these attributes have no TTL, so the overwritten value can't expire later
        return True
    if len(attributes) != len(old) or old > attributes:
        return False
    # The new bytes are at least as great as the old ones, and an expiry is encoded first. So the new expiry is no
    # earlier if both have the same layout: only an expiry, or memcached flags at the end.
    return len(attributes) == EXPIRY_BYTES or attributes[_FLAGS_HEAD_AT_END] == old[_FLAGS_HEAD_AT_END] == _FLAGS_HEAD


def inherit_expiry(attributes: bytes, old: Entry | None, expiry: int) -> bytes:
    """Returns the attributes for an entry that replaces `old`, recording how long the key's older values may live.

    They live until `expiry`, in microseconds since the Unix epoch, and the key's tombstone is needed until then.

    An evictable entry records the expiry "never" if the key once had a value that was not evictable. Only an entry with
    this record leaves a tombstone when it is evicted. Older evictable values need none: if a peer sends one that was
    last used before the most recently evicted entry, nodes ignore it.
    """
    if flags_of(attributes) is None:
        return add_shadowed_expiry(attributes, expiry)
    if old is None or not _is_only_cache(old):
        return add_shadowed_expiry(attributes, NEVER, even_if_permanent=True)
    return add_shadowed_expiry(attributes, min(expiry, NEVER - 1))


def absent_since(tombstone: Entry) -> int:
    """Returns when a tombstone's key was deleted or expired, in microseconds since the Unix epoch."""
    return max(tombstone.stamp, effective_expiry(tombstone))


def needed_until(tombstone: Entry) -> int:
    """Returns when all values that a tombstone hides have expired, so that it is useless; 0 for never.

    The time is in microseconds since the Unix epoch.
    """
    last = last_expiry(tombstone)
    if last == NEVER:
        return 0
    has_ended_early = _decode_time(tombstone.attributes, _SHADOWED_HEAD) > 0
    return max(last, tombstone.stamp + (RENEWAL_GRACE_MICROS if has_ended_early else PROPAGATION_MICROS))
