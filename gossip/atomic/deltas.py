"""Commits that send deltas in place of large values (`gossip.sync.wire.delta`).

The *base* of a key is its entry from before the command, which the votes have shown the participants to have, too.

Invariants:

- Same entries: a participant rebuilds exactly the entries of the whole commit, and merges them as usual.
- All or none: a commit with deltas is one push. If one delta can't be applied, the participant stores none of the
  entries, and keeps the reservation. The coordinator then sends the whole commit (`round_trip.py`).
- Bounded: a participant rebuilds no more bytes for one commit than one value from a peer may have.
"""

import logging
from collections.abc import Iterable, Mapping, Sequence

from gossip.store.entries.entry import Entry, write_of
from gossip.store.store import Store
from gossip.sync.wire import codec
from gossip.sync.wire.delta import MIN_BASE_BYTES, BadDelta, apply_delta, is_result, make_delta
from gossip.sync.wire.messages import MAX_DELTA_ENTRIES, MESSAGE_BUDGET, DeltaCommit, EntryDelta

log = logging.getLogger("gossipcar.push")

type Entries = list[tuple[bytes, Entry]]


def find_bases(store: Store, keys: Iterable[bytes]) -> dict[bytes, Entry]:
    """Returns the stored entries of those keys for which a delta may pay. Call it before the keys are written."""
    bases, room = {}, store.limits.peer_value_bytes
    for key, entry in store.get_all_stored(keys):
        if entry.value and MIN_BASE_BYTES <= len(entry.value) <= room:
            bases[key] = entry
            room -= len(entry.value)
    return bases


def shared_bases(store: Store, theirs: Entries) -> set[bytes]:
    """Returns the keys of a peer's entries whose value this node has, too, and is long enough for a delta."""
    long = {key: write_of(entry) for key, entry in theirs if len(entry.value or b"") >= MIN_BASE_BYTES}
    return {key for key, own in store.get_all_stored(long) if own.value and write_of(own) == long[key]}


def shrink_commit(entries: Entries, bases: Mapping[bytes, Entry]) -> DeltaCommit | None:
    """Returns a commit's entries with deltas from their bases; None if no delta pays, or one push can't hold them."""
    if len(entries) > MAX_DELTA_ENTRIES:
        return None
    items, rebuilt_bytes = [], 0
    for key, entry in entries:
        base = bases.get(key)
        if base and base.value and entry.value and (delta := make_delta(base.value, entry.value)):
            items.append(EntryDelta(key, entry._replace(value=b""), write_of(base), delta))
            rebuilt_bytes += len(entry.value)
        else:
            items.append(EntryDelta(key, entry))
    return DeltaCommit(items, rebuilt_bytes) if rebuilt_bytes and codec.deltas_bytes(items) <= MESSAGE_BUDGET else None


def rebuild_commit(store: Store, commit: DeltaCommit) -> Entries | None:
    """Returns the entries of a commit with deltas, and stores nothing. Returns None if any delta can't be applied."""
    if commit.rebuilt_bytes > store.limits.peer_value_bytes:
        return None
    try:
        return _rebuild(store, commit.items, commit.rebuilt_bytes)
    except BadDelta as error:
        log.debug("delta refused, so the whole commit is needed", extra={"error": str(error)})
        return None


def _rebuild(store: Store, items: Sequence[EntryDelta], room: int) -> Entries:
    entries = []
    for key, entry, base, delta in items:
        if delta:
            stored = store.get_stored(key)
            if stored is None or stored.value is None:
                raise BadDelta("its base has gone")
            # This node has the value if only its TTL has changed, a sync was faster, or a link repeats the push.
            has_write = write_of(stored) == write_of(entry) and len(stored.value) <= room
            if has_write and is_result(len(stored.value), store.table.checksum_of(key, stored), delta):
                value = stored.value
            elif write_of(stored) == base:
                value = apply_delta(stored.value, delta, room)
            else:
                raise BadDelta("its base was overwritten")
            entry, room = entry._replace(value=value), room - len(value)
        entries.append((key, entry))
    return entries
