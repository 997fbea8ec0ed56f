"""Entries and their expiry.

Each key has one entry: a value, or a tombstone that stands for the value's absence. `attributes.py` encodes an entry's
attributes, and `tombstone_rules.py` says for how long a tombstone is needed. `gossip.store.merge` decides which of two
entries wins.

Invariants:

- Total order: stamp and origin together order all writes of all nodes, because no node issues a timestamp twice and no
  two processes share a node ID. A TTL change is not a write, and keeps the stamp (see `gossip.store.retention.ttl`).
- Local expiry: an expired entry becomes a tombstone with the same stamp and origin. Each node does this by its own
  clock, and sends no message about it.
"""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from gossip.clock import MICROS, UnixMicros
from gossip.store.entries.attributes import (
    PERSISTENT,
    content_type_of,
    decode_setex,
    expiry_of,
    flags_of,
    is_flushable,
    is_http_cache_entry,
    last_use_of,
    lease_flags_of,
    revision_of,
    version_mask_and_lease_flags,
)
from gossip.store.entries.value_types import MIN_TYPED_BYTES, STRING, ValueType, type_of

MAX_KEY_BYTES = 65_535
"""Maximum length of a key in bytes. The wire format encodes the length in two bytes."""

MAX_TYPE_BYTES = 255
"""Maximum length in bytes of the HTTP content type that is stored with a value."""

MAX_TTL_SECONDS = 10**9
"""The longest TTL, about thirty years. An entry with a later expiry expires this long after its timestamp."""

_MAX_TTL_MICROS = MAX_TTL_SECONDS * MICROS

INTERNAL = 0
"""The first byte of internal keys, such as the keys of shards. A client's key can't begin with this byte."""

SEED_TIME: UnixMicros = 1
"""The stamp of seeds, the initial values that a node starts with. It is below the stamp of every write.

A seed has a hash of its content as its origin. So all nodes agree on the entry, and a changed seed is another version.
"""

REVISED_SEED_TIME: UnixMicros = 1_600_000_000 * MICROS
"""The stamp of an entry that has a TTL but no real write time: a seed with a TTL, or an anchor.

The time is in 2020, so every real write beats it. With `MAX_TTL_SECONDS`, it allows TTLs until 2052.
"""

DERIVED_ORIGIN = 0
"""The origin of a counter's fold."""

RESTORED_ORIGIN = 2**32
"""The origin of a seed that replaces a managed key's expired or evicted write. It is higher than the origins of a
fold's revisions."""

UNDATED_ORIGINS = DERIVED_ORIGIN, RESTORED_ORIGIN
"""The origins of values that no client has written, and whose stamps don't say when the key changed."""

MAX_ORIGIN = 2**64 - 1
MAX_REVISION = 2**32 - 1

NEVER: UnixMicros = 2**64 - 1
"""The expiry that means "never". It is the shadowed expiry of an entry that has replaced a value without a TTL."""

type WriteId = tuple[UnixMicros, int]
"""The (stamp, origin) of an entry, which identifies a write and orders it among the writes of all nodes."""


class Entry(NamedTuple):
    """The state of one key: a value or a tombstone, and which write it comes from."""

    stamp: UnixMicros
    """The timestamp of the write, from the writer's hybrid logical clock."""
    origin: int
    """The ID of the node that wrote the entry: 64 random bits, drawn at each process start.

    Between equal stamps, the greater origin wins a merge. Each revision adds 1 to it; `write_of` returns the real ID.
    """
    value: bytes | None
    """The value; None marks a tombstone."""
    attributes: bytes = b""
    """The encoded attributes, which the properties below name."""

    @property
    def write_id(self) -> WriteId:
        """The (stamp, origin) by which last write wins orders entries."""
        return self.stamp, self.origin

    @property
    def value_type(self) -> ValueType:
        """The value's row in the table of types."""
        return STRING if len(self.attributes) < MIN_TYPED_BYTES else type_of(self.value or b"", self.attributes)

    @property
    def expires_at(self) -> UnixMicros:
        """The expiry as it was written; 0 without a TTL."""
        return expiry_of(self.attributes)

    @property
    def content_type(self) -> bytes:
        """The content type that the value was written with; empty if there was none."""
        return content_type_of(self.attributes)

    @property
    def is_evictable(self) -> bool:
        """Whether this is a cache entry."""
        return flags_of(self.attributes) is not None

    @property
    def is_http_cache_entry(self) -> bool:
        """Whether this is a cache entry that an HTTP client wrote."""
        return is_http_cache_entry(self.attributes)

    @property
    def is_flushable(self) -> bool:
        """Whether the value is a cache entry or a Redis client's. For a counter, ask the keyspace."""
        return is_flushable(self.attributes)

    @property
    def client_flags(self) -> int:
        """The 32 bits that a memcached client has stored with the value; 0 if there are none."""
        return flags_of(self.attributes) or 0

    @property
    def lease_flags(self) -> int:
        """The bits by which memcached clients agree which of them recomputes the value."""
        return lease_flags_of(self.attributes)


type Condition = Callable[[Entry | None], bool]
"""A predicate that decides whether a write is made. It gets the entry that readers see; None if there is no value."""

new_entry: Callable[[tuple[int, int, bytes | None, bytes]], Entry] = partial(tuple.__new__, Entry)
"""Builds an entry from a tuple of its four fields, in half the time of `Entry(...)`. Meant for bulk decoding."""


def entry_size(key: bytes, entry: Entry) -> int:
    """Returns the bytes that an entry counts against the store's limit: those of its key, value and attributes."""
    return len(key) + len(entry.value or b"") + len(entry.attributes)


def write_of(entry: Entry) -> WriteId:
    """Returns the (stamp, origin) of the write that the entry's value comes from, without its revisions."""
    revision = revision_of(entry.attributes)
    if not revision:
        return entry.stamp, entry.origin
    stamp = entry.stamp
    # Each revision adds 1 to (stamp, origin), read as one integer. Undo the carry if the origin has overflowed.
    if revision > entry.origin:
        stamp -= 1
    return SEED_TIME if stamp == REVISED_SEED_TIME else stamp, (entry.origin - revision) & MAX_ORIGIN


def version_of(entry: Entry) -> int:
    """Returns the value's version: an integer that changes with each write, but not when only attributes change."""
    stamp, origin = write_of(entry)
    mask, _ = version_mask_and_lease_flags(entry.attributes)
    return stamp ^ origin ^ mask


def effective_expiry(entry: Entry) -> UnixMicros:
    """Returns when the entry expires, at most `MAX_TTL_SECONDS` after its stamp; 0 if it never expires."""
    expiry = expiry_of(entry.attributes)
    if expiry and expiry - entry.stamp > _MAX_TTL_MICROS:
        return entry.stamp + _MAX_TTL_MICROS
    return expiry


def has_value(entry: Entry | None, now: UnixMicros) -> bool:
    """Returns whether a read at the time `now` gets a value: the entry exists, is no tombstone, and is unexpired."""
    return entry is not None and entry.value is not None and not 0 < effective_expiry(entry) <= now


def apply_expiry(entry: Entry, now: UnixMicros) -> Entry:
    """Returns the entry's tombstone if its value has expired at the time `now`; otherwise the entry itself."""
    if entry.value is not None and 0 < effective_expiry(entry) <= now:
        return entry._replace(value=None)
    return entry


def last_use(entry: Entry) -> UnixMicros:
    """Returns the last use of a cache entry; 0 for other entries."""
    attributes = entry.attributes
    if not attributes or attributes == PERSISTENT:
        return 0
    return last_use_of(attributes, entry.stamp)


def expiry_and_last_use(entry: Entry) -> tuple[UnixMicros, UnixMicros]:
    """Returns the results of `effective_expiry` and `last_use`, and is faster for what SETEX writes."""
    stamp, _, _, attributes = entry
    if not attributes or attributes == PERSISTENT:
        return 0, 0
    expiry, is_kept = decode_setex(attributes)
    if expiry and expiry - stamp <= _MAX_TTL_MICROS:
        return expiry, 0 if is_kept else stamp
    return effective_expiry(entry), last_use(entry)


def latest_time(entry: Entry) -> UnixMicros:
    """Returns the later of an entry's stamp and its last use."""
    return max(entry.stamp, last_use(entry))
