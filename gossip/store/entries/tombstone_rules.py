"""The rules for tombstones: which attributes an entry must record for its tombstone, and for how long that is needed.

A tombstone keeps older values from returning with a node that was partitioned. If these values expire as well, the
tombstone is needed only until the last of them has expired. An entry records that time as its shadowed expiry, if it
is later than the entry's own expiry. `tombstones.py` and `expiry.py` apply these rules.

An example:

    12:00  `a` is written with a TTL of an hour. A node that is partitioned from now on has the value until 13:00.
    12:10  `a` is written again, with a TTL of a minute. The entry expires at 12:11; its shadowed expiry is 13:00.
    12:11  The entry expires, and its tombstone stays until 13:00.

Most keys are written with the same TTL each time. No replaced value then outlives the entry, so the entry needs no
shadowed expiry, and its key leaves no tombstone.
"""

from gossip.clock import MICROS, UnixMicros
from gossip.store.entries.attributes import (
    MAX_ATTRIBUTES_BYTES,
    blind_mark_of,
    encode_attributes,
    encode_blind_mark,
    expiry_of,
    flags_of,
    replace_expiry,
    replace_shadowed_expiry,
    revision_of,
    shadowed_expiry_of,
)
from gossip.store.entries.entry import NEVER, Entry, effective_expiry, last_use

PROPAGATION_MICROS = 30 * MICROS
"""Microseconds allowed for a write to reach all nodes. A tombstone is kept at least this long after its timestamp."""

RENEWAL_GRACE_MICROS = 300 * MICROS
"""Minimum microseconds for which a tombstone is kept if a value with a TTL was deleted or overwritten before it
expired.

A briefly partitioned node may extend that value's TTL, and the tombstone must still exist when the node returns.
"""

PERMANENT_TOMBSTONE = encode_attributes(NEVER)
"""Attributes of a tombstone that tombstone GC never drops: its age counts from its expiry, which never comes."""


# Recording the shadowed expiry


def last_expiry(entry: Entry) -> UnixMicros:
    """Returns when the entry and all values that it has replaced have expired; NEVER if one may live forever."""
    if not entry.attributes:
        return NEVER
    expiry = expiry_of(entry.attributes)
    if not expiry and entry.value is not None:
        return NEVER
    return max(expiry, shadowed_expiry_of(entry.attributes)) or NEVER


def encode_shadowed_expiry(expiry: UnixMicros) -> bytes:
    """Returns the attribute for a tombstone's shadowed expiry; empty for NEVER."""
    return b"" if expiry == NEVER else replace_shadowed_expiry(b"", expiry)


def add_shadowed_expiry(attributes: bytes, expiry: UnixMicros, even_if_permanent: bool = False) -> bytes:
    """Returns the attributes with the shadowed expiry `expiry`. A changed result is greater, so it wins merges.

    Nothing changes if the attributes hold that expiry or a later one, or if they hold none and `even_if_permanent` is
    False.
    """
    latest = max(expiry_of(attributes), shadowed_expiry_of(attributes))
    if not (latest or even_if_permanent) or expiry <= latest:
        return attributes
    added = replace_shadowed_expiry(attributes, expiry)
    # Re-encoding drops a peer's malformed attributes. Keep the original if the result is then not greater as bytes, and
    # so would lose a merge against the original, or if it is too long to send.
    return added if attributes < added and len(added) <= MAX_ATTRIBUTES_BYTES else attributes


def as_successor(entry: Entry, old: Entry | None) -> Entry:
    """Returns a node's next internal entry, such as a shard, with the shadowed expiry that replacing `old` needs."""
    return entry._replace(attributes=add_shadowed_expiry(entry.attributes, last_expiry(old))) if old else entry


def inherit_expiry(attributes: bytes, old: Entry | None, expiry: UnixMicros) -> bytes:
    """Returns the attributes for an entry that replaces `old`, given that the key's older values live until `expiry`.

    A cache entry gets the shadowed expiry NEVER if its key once had a value that was no cache entry. Only then does its
    eviction leave a tombstone. Older cache entries need none, because the eviction watermark covers them.
    """
    if flags_of(attributes) is None:
        return add_shadowed_expiry(attributes, expiry)
    if old is None or not _is_only_cache(old):
        return add_shadowed_expiry(attributes, NEVER, even_if_permanent=True)
    return add_shadowed_expiry(attributes, min(expiry, NEVER - 1))


def _is_only_cache(entry: Entry) -> bool:
    """Returns whether every value that the key of this entry has ever had was a cache entry."""
    return flags_of(entry.attributes) is not None and shadowed_expiry_of(entry.attributes) != NEVER


# Making tombstones


def encode_deleted(old: Entry | None, expiry: UnixMicros) -> bytes:
    """Returns the attributes for the tombstone that deletes `old`. `expiry` is the last expiry of the key's values."""
    encoded = encode_shadowed_expiry(expiry)
    return encoded + encode_attributes(flags=0) if old and _is_only_cache(old) else encoded


def encode_blind(old: Entry | None, is_permanent: bool) -> bytes:
    """Returns the attributes for a blind tombstone (`gossip.store.retention.blind_deletes`) that replaces `old`.

    It has no shadowed expiry, because the values that it may hide are unknown.
    """
    last_delete = blind_mark_of(old.attributes) if old else 0
    if old and last_delete is None:
        last_delete = old.stamp if old.value is None and not is_from_expiry(old) else 0
    return (PERMANENT_TOMBSTONE if is_permanent else b"") + encode_blind_mark(last_delete or 0)


def eviction_tombstone(evicted: Entry) -> Entry | None:
    """Returns the tombstone that replaces an evicted entry; None if the entry needs none (see `inherit_expiry`).

    The stamp of a revision may be years old, and tombstone GC would drop its tombstone at once. So the last use is
    stored as the expiry, from which GC counts the age.
    """
    if shadowed_expiry_of(evicted.attributes) != NEVER:
        return None
    expiry = last_use(evicted) if revision_of(evicted.attributes) else 0
    return evicted._replace(value=None, attributes=replace_expiry(evicted.attributes, expiry))


# Judging tombstones


def is_from_expiry(tombstone: Entry) -> bool:
    """Returns whether a tombstone stands for an expired value, as opposed to a deleted or evicted value."""
    return effective_expiry(tombstone) not in (0, last_use(tombstone))


def is_premature_tombstone(tombstone: Entry, old: Entry | None, now: UnixMicros) -> bool:
    """Returns whether a peer's `tombstone` is for a value that has expired by the peer's clock, but not yet by ours.

    Such a tombstone must not replace `old`, the key's stored entry, if that expires no later. Readers need `old` until
    the value that the tombstone stands for arrives from another node.
    """
    if old is None or old.value is None or not tombstone.attributes:
        return False
    expiry = expiry_of(tombstone.attributes)
    return now < expiry < NEVER and 0 < effective_expiry(old) <= expiry


def absent_since(tombstone: Entry) -> UnixMicros:
    """Returns when a tombstone's key was deleted or expired."""
    return max(tombstone.stamp, effective_expiry(tombstone))


def needed_until(tombstone: Entry) -> UnixMicros:
    """Returns when all values that a tombstone hides have expired, so that it is useless; 0 for never."""
    last = last_expiry(tombstone)
    if last == NEVER:
        return 0
    has_ended_early = shadowed_expiry_of(tombstone.attributes) > 0
    return max(last, tombstone.stamp + (RENEWAL_GRACE_MICROS if has_ended_early else PROPAGATION_MICROS))
