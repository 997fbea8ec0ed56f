"""Tells from a cache entry's attributes whether a memcached client wrote it (see `gossip.keyspace.policy`)."""

from gossip.store.entries.attributes import is_persistent
from gossip.store.entries.entry import Entry
from gossip.store.entries.value_types import STRING


def lacks_mark_of_writer(entry: Entry) -> bool:
    """Whether an entry is a memcached client's, or a cache entry that a Redis client wrote with a TTL."""
    return entry.is_evictable and not (is_persistent(entry.attributes) or entry.is_http_cache_entry)


def may_be_from_memcached(entry: Entry) -> bool:
    """Whether a memcached client can write such an entry."""
    return lacks_mark_of_writer(entry) and entry.value_type is STRING


def must_be_from_memcached(entry: Entry) -> bool:
    """Whether only a memcached client can write such an entry."""
    return bool(entry.client_flags or entry.lease_flags or not entry.expires_at) and may_be_from_memcached(entry)
