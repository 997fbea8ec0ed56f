"""Named attributes: how a front end says when a value expires, whether it is evictable, and which type it has.

The functions here return `Attributes` for the keyspace's writes. The properties of `Entry` read them.
"""

from typing import NamedTuple

from gossip.clock import UnixMicros
from gossip.store.entries.attributes import (
    PERSISTENT,
    content_type_of,
    encode_attributes,
    expiry_of,
    is_persistent,
    replace_expiry,
    replace_lease_flags,
    to_http_cache_entry,
)
from gossip.store.entries.entry import Entry
from gossip.store.entries.value_types import STRING, ValueType

type Attributes = bytes
"""The encoded attributes of a value. A front end passes them on, and never looks into them."""

COLLECTION_FLAGS = 1 << 30
"""The client flags of an evictable collection. Any flags make a value evictable, but running maps have these."""


class Item(NamedTuple):
    """A value to write, with its attributes."""

    value: bytes
    attributes: Attributes

    @property
    def expires_at(self) -> UnixMicros:
        """The value's expiry; 0 without a TTL."""
        return expiry_of(self.attributes)

    @property
    def content_type(self) -> bytes:
        """The value's content type; empty if it has none."""
        return content_type_of(self.attributes)


def make_attributes(
    expires_at: UnixMicros = 0,
    *,
    evictable: bool = False,
    flushable: bool = False,
    persistent: bool = False,
    value_type: ValueType = STRING,
    content_type: bytes = b"",
    client_flags: int = 0,
    lease_flags: int = 0,
) -> Attributes:
    """Returns the attributes of a new value, which never expires if `expires_at` is 0.

    An `evictable` value is a cache entry, and always `flushable`: the flush commands of Redis and memcached delete it.
    A `persistent` value is flushable too, and is converted when EVICTION_POLICY changes (`policy.py`). A
    flushable value that is not evictable always follows the policy. Only a string has a `content_type` of its own, and
    only an evictable string has memcached's `client_flags`.
    """
    if value_type is not STRING:
        content_type, client_flags = value_type.content_type, COLLECTION_FLAGS
    if evictable:
        encoded = encode_attributes(expires_at, content_type, client_flags)
    else:
        encoded = encode_attributes(expires_at, content_type)
    if persistent or (flushable and not evictable):
        encoded += PERSISTENT
    return replace_lease_flags(encoded, lease_flags) if lease_flags else encoded


def attributes_like(
    entry: Entry, expires_at: UnixMicros, *, flushable: bool = False, lease_flags: int = 0
) -> Attributes:
    """Returns the attributes for a new value that has the type of `entry`, and is evicted and flushed like it.

    Attributes that describe the history of the entry's key are left behind.
    """
    if entry.is_http_cache_entry:
        return to_http_cache_entry(
            make_attributes(expires_at, content_type=entry.content_type, lease_flags=lease_flags)
        )
    return make_attributes(
        expires_at,
        evictable=entry.is_evictable,
        flushable=flushable or entry.is_flushable,
        persistent=is_persistent(entry.attributes),
        content_type=entry.content_type,
        client_flags=entry.client_flags,
        lease_flags=lease_flags,
    )


def with_expiry(entry: Entry, expires_at: UnixMicros) -> Attributes:
    """Returns an entry's attributes with another expiry; 0 removes the TTL."""
    return replace_expiry(entry.attributes, expires_at)


def with_lease_flags(entry: Entry, lease_flags: int) -> Attributes:
    """Returns an entry's attributes with other lease flags."""
    return replace_lease_flags(entry.attributes, lease_flags)
