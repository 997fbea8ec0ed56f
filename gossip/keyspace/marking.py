"""Gives a Redis client's value its attributes: by its key's eviction policy (`policy.py`), and by its kind.

Under the default policy, a value with a TTL is evictable unless its kind is small
(`gossip.store.retention.small_kinds`). A kept value has the attributes of a protected one.
"""

from gossip.clock import UnixMicros
from gossip.keyspace.attributes import Attributes
from gossip.keyspace.policy import PROTECTED, VOLATILE_LRU, policy_by_key
from gossip.store.entries.attributes import decode_setex, encode_setex, flags_of, is_kept, split_attributes
from gossip.store.entries.entry import Entry
from gossip.store.entries.value_types import STRING, ValueType
from gossip.store.entries.writers import lacks_mark_of_writer, must_be_from_memcached
from gossip.store.retention.kinds import COUNTER_TTL, KeptSizes
from gossip.store.store import Store


class Marker:
    """Makes the attributes for the values of one store. Takes no lock."""

    def __init__(self, store: Store, unstored: KeptSizes | None = None) -> None:
        """A caller that marks many values before it stores them passes `unstored`, so that they count."""
        self.policy_of = policy_by_key(store.eviction_policy, store.cache_prefixes)
        self._small_kinds = store.small_kinds if store.small_kinds.is_enabled else None
        self._counter_keys = store.counters.keys
        self._now = store.clock.wall
        self._unstored = unstored

    def for_value(self, key: bytes, value: bytes, expires_at: UnixMicros, value_type: ValueType = STRING) -> Attributes:
        """Returns the attributes of a new value, which never expires if `expires_at` is 0."""
        if not (expires_at and self._small_kinds):
            return self.policy_of(key).make_attributes(expires_at, value_type)
        as_kept = self._small_kinds.keeps(key, len(value), expires_at - self._now(), self._unstored)
        if value_type is STRING:  # fast path
            return encode_setex(expires_at, as_kept)
        return (PROTECTED if as_kept else VOLATILE_LRU).make_attributes(expires_at, value_type)

    def for_expiry(self, key: bytes, expires_at: UnixMicros, entry: Entry) -> Attributes:
        """Returns an entry's attributes with another expiry; 0 removes the TTL.

        Only a value that gains a TTL is judged by its kind. Others keep their mark, so a renewal changes nothing else.
        """
        attributes = self.policy_of(key).with_expiry(entry, expires_at)
        if not self._small_kinds or entry.expires_at or entry.is_evictable or flags_of(attributes) is None:
            return attributes
        ttl_micros = COUNTER_TTL if key in self._counter_keys else expires_at - entry.stamp
        if self._small_kinds.keeps(key, len(entry.value or b""), ttl_micros, self._unstored):
            return PROTECTED.make_attributes(expires_at, entry.value_type)
        return attributes

    def stays_as_it_is(self, key: bytes, stored: Entry) -> bool:
        """Returns True if a new TTL for this stored entry, which has a TTL, changes none of its other attributes."""
        expiry, as_kept = decode_setex(stored.attributes)
        policy = self.policy_of(key)
        if expiry:  # fast path
            return not policy.evicts_all if as_kept else policy is not PROTECTED
        controlled, _ = split_attributes(stored.attributes)
        return policy.with_expiry(stored._replace(attributes=controlled), stored.expires_at) == controlled

    def for_copy(self, key: bytes, entry: Entry) -> Attributes:
        """Returns the attributes for a value of any client that is copied or imported to this key."""
        if self._small_kinds and entry.expires_at and _may_be_from_redis(entry):
            return self.for_value(key, entry.value or b"", entry.expires_at, entry.value_type)
        return self.policy_of(key).applied_to(entry)


def as_cache_entry(kept: Entry) -> Attributes:
    """Returns the attributes that make a kept value evictable."""
    return VOLATILE_LRU.make_attributes(kept.expires_at, kept.value_type)


def _may_be_from_redis(entry: Entry) -> bool:
    """Whether a value with a TTL has no attributes that a Redis client's value can't have."""
    if entry.content_type != entry.value_type.content_type:
        return False
    return is_kept(entry.attributes) or (lacks_mark_of_writer(entry) and not must_be_from_memcached(entry))
