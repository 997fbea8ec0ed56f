"""Changes the TTL of a value, or another of its attributes, without writing the value again.

A write would get a new stamp, and so undo a delete, a write or an increment that another node has just made.

Rule 1: a TTL change never takes a new stamp, and never changes the value.
Rule 2: a later expiry is changed in place, because greater attributes win among entries of the same write. Any other
        TTL change is a revision (see `gossip.store.revisions`). An equal TTL changes nothing.
Rule 3: a counter has one TTL, that of its plain entry, and its parts follow (see `gossip.store.pn_counter`). A counter
        without a live plain entry gets an anchor. Nodes that make one at the same time make the same.
Rule 4: a cache entry keeps its last use, so that a flush or an eviction at another node still removes it. A value
        that becomes a cache entry counts as used now.
Rule 5: a revision notes when the revised entry would have expired, because a disconnected node may still have that
        entry. After a first TTL this is never, so the key leaves a tombstone as a delete does.

The functions are called with the store's lock held.
"""

from collections.abc import Callable

from gossip.clock import MICROS
from gossip.store.entry import (
    MAX_REVISION,
    NEVER,
    RENEWAL_MICROS,
    Entry,
    WriteId,
    add_past,
    encode_revision,
    expiry_of,
    flags_of,
    has_rebases,
    has_value,
    is_renewable,
    last_expiry,
    last_use,
    renew_use,
    revision_of,
    split_history,
)
from gossip.store.revisions import ANCHOR_VALUE, anchor_base, next_revision
from gossip.store.table import Table

LEAD_MICROS = MICROS // 10
"""How far ahead of the wall clock the rebased part of a node of an earlier release is stamped: more than the usual
replication lag and clock skew. That node drops its whole part when the revision arrives. If it has just incremented,
only a later stamp gives the part back, without these last increments."""


class BaseMissing(Exception):
    """Parts of a counter have arrived before the value that they add to. An anchor would replace that value."""


def plan_change(table: Table, key: bytes, visible: Entry, change: Callable[[Entry], bytes], now: int) -> Entry | None:
    """Returns the plain entry that gives a key the attributes that `change` returns; None if it has them already.

    `visible` is the entry that a reader saw at `now`, or just after. Raises BaseMissing.
    """
    current = split_history(visible.attributes)[0]
    wanted = split_history(change(visible._replace(attributes=current)))[0]
    plain = table.find(key)
    if plain and plain is visible:
        return None if wanted == current else _change_plain(table, plain, wanted)

    base, parts = table.counts.parts.counting(key, plain, now)
    unbound = [part for part in parts.values() if not part.is_bound]
    if wanted == current and all(part.expiry == expiry_of(wanted) for part in unbound):
        return None
    if plain and plain[:2] == base[:2] and has_value(plain, now):
        # Only a revision binds parts. Nodes that are disconnected may have such parts without an expiry.
        return _revise(table, plain, wanted, NEVER) if unbound else _change_plain(table, plain, wanted)
    if len(unbound) < len(parts):
        raise BaseMissing
    return _anchor(table, base[:2], wanted)


def store_change(table: Table, key: bytes, entry: Entry) -> None:
    """Stores the entry that `plan_change` has returned, and replicates it with the parts that have followed it.

    Nodes of earlier releases need these parts, because they don't make parts follow.
    """
    before = table.find_all(table.counts.parts.keys_of(key))
    table.clock.observe(entry.stamp)
    table.send(key, entry)
    for part_key, old in before:
        part = table.find(part_key)
        if part is None or part is old:
            continue
        if part.value is not None and part.stamp > old.stamp and not has_rebases(part.attributes):
            part = part._replace(stamp=max(part.stamp, table.clock.wall() + LEAD_MICROS))
            table.clock.observe(part.stamp)
            table.set(part_key, part)
        table.recent.append(part_key)
        table.outbox.add(part_key)


def _change_plain(table: Table, plain: Entry, wanted: bytes) -> Entry:
    """The live plain entry with other attributes: changed in place if these win as they are, else revised (Rule 2)."""
    old_expiry, expiry = expiry_of(plain.attributes), expiry_of(wanted)
    changed = plain._replace(attributes=wanted + split_history(plain.attributes)[1])
    lives_as_long = 0 < old_expiry <= expiry or old_expiry == expiry
    wins = is_renewable(plain.attributes) and changed.attributes >= plain.attributes
    if lives_as_long and wins and last_use(changed) == last_use(plain):
        return changed
    older_expiry = last_expiry(plain)
    if 0 < expiry < old_expiry:  # a disconnected node may renew the revised entry
        older_expiry = max(older_expiry, table.clock.wall() + RENEWAL_MICROS)
    return _revise(table, plain, wanted, older_expiry)


def _revise(table: Table, plain: Entry, wanted: bytes, older_expiry: int) -> Entry:
    """The next revision of a live plain entry."""
    number = min(revision_of(plain.attributes) + 1, MAX_REVISION)
    entry = Entry(*next_revision(plain[:2]), plain.value, wanted + encode_revision(number))
    attributes = entry.attributes
    if flags_of(wanted) is not None:
        used = last_use(plain) or table.clock.issue()  # Rule 4
        if last_use(entry) != used:
            attributes = renew_use(attributes, used)
    return entry._replace(attributes=add_past(attributes, plain, older_expiry))


def _anchor(table: Table, base: WriteId, wanted: bytes) -> Entry:
    """The plain entry for a counter whose parts add to this base, which has no value (Rule 3)."""
    attributes = renew_use(wanted, table.clock.issue()) + encode_revision(1)
    return Entry(*next_revision(anchor_base(base)), ANCHOR_VALUE, add_past(attributes, None, NEVER))
