"""Changes the TTL of a value, or another of its attributes, without writing the value again.

A write would get a new timestamp, and so undo a delete, a write or an increment that another node has just made.

Invariants:

- Not a write: a TTL change never takes a new timestamp, and never changes the value.
- Extend in place: a later expiry is set in place, because greater attributes win among entries of the same write. Any
  other TTL change is a *revision*: a copy of the entry that is ordered right after it (see `gossip.store.revisions`).
  An equal TTL changes nothing.
- One TTL per counter: a counter has the TTL of its plain entry, the entry under its own key, and its per-node shards
  follow (see `gossip.store.pn_counter`). A counter without a live plain entry gets an *anchor*, a plain entry with the
  value 0. Nodes that create an anchor concurrently create the same entry.
- Last use stays: a cache entry keeps its last use, so that a flush or an eviction on another node still removes it. A
  value that becomes a cache entry counts as used now.
- Replaced expiry: a revision records when the revised entry would have expired, because a partitioned node may still
  have that entry. After a first TTL that time is never, so the key leaves a tombstone as a delete does.
"""

from collections.abc import Callable

from gossip.clock import MICROS
from gossip.store.entry import (
    MAX_REVISION,
    NEVER,
    RENEWAL_GRACE_MICROS,
    Entry,
    WriteId,
    encode_revision,
    expiry_of,
    flags_of,
    has_rebases,
    has_value,
    inherit_expiry,
    is_renewable,
    last_expiry,
    last_use,
    replace_last_use,
    revision_of,
    split_attributes,
)
from gossip.store.pn_counter import CounterShards
from gossip.store.revisions import ANCHOR_VALUE, anchor_base, next_revision
from gossip.store.table import Table

LEAD_MICROS = MICROS // 10
"""Microseconds by which a TTL change dates a counter shard ahead, if the shard's node runs release 0.5 or older.

A shard is one node's share of a counter. The lead exceeds the usual replication lag and clock skew. Such a node drops
its whole shard when the TTL change arrives. If it has just incremented, only a later timestamp gives it the shard back,
without these last increments.
"""


class BaseMissing(Exception):
    """A counter's TTL can't be changed yet, because its shards have arrived before the value that they add to."""


class TtlChanger:
    """Changes the attributes of stored values. Methods are called with the store's lock held."""

    def __init__(self, table: Table, shards: CounterShards) -> None:
        self._table = table
        self._shards = shards

    def plan(self, key: bytes, visible: Entry, change: Callable[[Entry], bytes], now: int) -> Entry | None:
        """Returns the entry that gives a key the attributes that `change` returns; None if the key has them already.

        `visible` is the entry that a client saw at the time `now`, or just after. Stores nothing. `now` is in
        microseconds since the Unix epoch. Raises BaseMissing if the key is a counter whose start value has not arrived
        yet.
        """
        current, _ = split_attributes(visible.attributes)
        wanted, _ = split_attributes(change(visible._replace(attributes=current)))
        plain = self._table.find(key)
        if plain and plain is visible:
            return None if wanted == current else self._change_plain(plain, wanted)

        base, shards = self._shards.live_shards(key, plain, now)
        unbound = [shard for shard in shards.values() if not shard.is_bound]
        if wanted == current and all(shard.expiry == expiry_of(wanted) for shard in unbound):
            return None
        if plain and plain.write_id == base.write_id and has_value(plain, now):
            if not unbound:
                return self._change_plain(plain, wanted)
            # Counter shards with their own expiry take on a new TTL only if the counter's entry gets a new revision
            # number (count of TTL changes). Partitioned nodes may still have these shards without an expiry.
            return self._revise(plain, wanted, shadowed_expiry=NEVER)
        # A counter shard that shares the TTL of the counter's start value proves that this value exists, so no entry
        # with the value 0 may stand in for it.
        if len(unbound) < len(shards):
            raise BaseMissing
        return self._anchor(base.write_id, wanted)

    def apply(self, key: bytes, entry: Entry) -> None:
        """Stores a key's entry with changed attributes, and replicates it with the counter shards that changed with it.

        Nodes of releases up to 0.5 need the shards, because they don't apply a TTL change to shards themselves.
        """
        table = self._table
        before = table.find_all(self._shards.keys_of(key))
        table.clock.observe(entry.stamp)
        table.set_and_replicate(key, entry)
        for shard_key, old in before:
            shard = table.find(shard_key)
            if shard is None or shard is old:
                continue
            if shard.value is not None and shard.stamp > old.stamp and not has_rebases(shard.attributes):
                shard = shard._replace(stamp=max(shard.stamp, table.clock.wall() + LEAD_MICROS))
                table.clock.observe(shard.stamp)
                table.set(shard_key, shard)
            table.recent.append(shard_key)
            table.outbox.add(shard_key)

    def _change_plain(self, plain: Entry, wanted: bytes) -> Entry:
        """Returns the unexpired entry `plain` with the `wanted` attributes, such that it wins merges against `plain`.

        Attributes that win the merge tie-break anyway, such as a later expiry, are simply replaced. Otherwise 1 is also
        added to the entry's node ID, which orders it right after `plain`.
        """
        old_expiry, expiry = expiry_of(plain.attributes), expiry_of(wanted)
        _, history = split_attributes(plain.attributes)
        changed = plain._replace(attributes=wanted + history)
        lives_as_long = 0 < old_expiry <= expiry or old_expiry == expiry
        wins = is_renewable(plain.attributes) and changed.attributes >= plain.attributes
        if lives_as_long and wins and last_use(changed) == last_use(plain):
            return changed
        shadowed_expiry = last_expiry(plain)
        # A partitioned node may still extend the TTL of the entry that this change replaces.
        if 0 < expiry < old_expiry:
            shadowed_expiry = max(shadowed_expiry, self._table.clock.wall() + RENEWAL_GRACE_MICROS)
        return self._revise(plain, wanted, shadowed_expiry)

    def _revise(self, plain: Entry, wanted: bytes, shadowed_expiry: int) -> Entry:
        """Returns a copy of the entry `plain` with the `wanted` attributes, which beats `plain` but no newer write.

        The copy records `shadowed_expiry`: until when a partitioned node may still have the replaced entry, in
        microseconds since the Unix epoch.
        """
        number = min(revision_of(plain.attributes) + 1, MAX_REVISION)
        entry = Entry(*next_revision(plain.write_id), value=plain.value, attributes=wanted + encode_revision(number))
        attributes = entry.attributes
        if flags_of(wanted) is not None:
            used = last_use(plain) or self._table.clock.issue()  # a value that becomes a cache entry is used now
            if last_use(entry) != used:
                attributes = replace_last_use(attributes, used)
        return entry._replace(attributes=inherit_expiry(attributes, plain, shadowed_expiry))

    def _anchor(self, base: WriteId, wanted: bytes) -> Entry:
        """Returns a placeholder entry with the value 0, which holds the `wanted` attributes (the TTL) of a counter.

        The counter began on a key without a value. `base` is the (timestamp, node ID) that its increments add to.
        """
        attributes = replace_last_use(wanted, self._table.clock.issue()) + encode_revision(1)
        attributes = inherit_expiry(attributes, old=None, expiry=NEVER)
        return Entry(*next_revision(anchor_base(base)), value=ANCHOR_VALUE, attributes=attributes)
