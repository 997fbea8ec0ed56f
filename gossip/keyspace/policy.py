"""The eviction policies, which decide whether the values of Redis clients are cache entries.

Evictability is part of an entry, so that all nodes evict the same entries. A policy therefore acts when a value is
written, and `conversion.py` changes the values that were written under the other policy.

Invariants:

- With a TTL, a Redis client's value is a cache entry under both policies.
- Without a TTL, it has the attribute `PERSISTENT` under both policies, which tells it from a memcached client's value.
  `allkeys-lru` adds client flags, which make it a cache entry at nodes of earlier releases, too.
- The values of HTTP and memcached clients don't depend on the policy.
"""

from gossip.clock import UnixMicros
from gossip.keyspace.attributes import COLLECTION_FLAGS, Attributes, make_attributes
from gossip.store.entries.attributes import PERSISTENT, flags_of, is_persistent, replace_expiry, replace_flags
from gossip.store.entries.entry import Entry
from gossip.store.entries.value_types import STRING, ValueType


class EvictionPolicy:
    """A value of EVICTION_POLICY. Its methods return the attributes for the writes of Redis clients."""

    def __init__(self, name: str, evicts_all: bool) -> None:
        self.name = name
        self.evicts_all = evicts_all
        """Whether values without a TTL are cache entries, too."""
        self.without_ttl = self.make_attributes(0)
        """The attributes of a new string without a TTL."""

    def make_attributes(self, expires_at: UnixMicros, value_type: ValueType = STRING) -> Attributes:
        """Returns the attributes of a new value, which never expires if `expires_at` is 0."""
        if expires_at:
            return make_attributes(expires_at, evictable=True, value_type=value_type)
        return make_attributes(evictable=self.evicts_all, persistent=True, value_type=value_type)

    def with_expiry(self, entry: Entry, expires_at: UnixMicros) -> Attributes:
        """Returns an entry's attributes with another expiry; 0 removes the TTL.

        Under `volatile-lru`, a Redis client's value becomes evictable when it gains a TTL, and is never evicted once it
        loses its TTL.
        """
        attributes, value_type = entry.attributes, entry.value_type
        if not (expires_at or entry.expires_at) and is_persistent(attributes):
            return attributes
        if value_type is STRING:
            is_remarked = attributes == PERSISTENT or (flags_of(attributes) == 0 and not expires_at)
        else:
            is_remarked = not (entry.is_evictable and expires_at)
        return self.make_attributes(expires_at, value_type) if is_remarked else replace_expiry(attributes, expires_at)

    def must_convert(self, entry: Entry) -> bool:
        """Whether the entry is a Redis client's value that was written under the other policy."""
        if not is_persistent(entry.attributes):
            return False
        return not entry.is_evictable if self.evicts_all else entry.is_evictable and not entry.expires_at

    def converted(self, entry: Entry) -> Attributes:
        """Returns an entry's attributes under this policy. They differ only if `must_convert` says so."""
        if not self.must_convert(entry):
            return entry.attributes
        flags = 0 if entry.value_type is STRING else COLLECTION_FLAGS
        return replace_flags(entry.attributes, flags if self.evicts_all else None)


VOLATILE_LRU = EvictionPolicy("volatile-lru", evicts_all=False)
ALLKEYS_LRU = EvictionPolicy("allkeys-lru", evicts_all=True)
POLICIES = {policy.name: policy for policy in (VOLATILE_LRU, ALLKEYS_LRU)}
