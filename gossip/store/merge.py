"""Merges what peers have written: of two entries for a key, the newest one stays (see `gossip.store.entry`).

Rule 1: all nodes come to the same entry, in whichever order the entries arrive, and however often.
Rule 2: what a node can't accept is refused, and counted by reason: entries from the future, large ones, and any if it
        is full. Everything else is merged.
Rule 3: if this node knows more about the past of a key than the peer, its entry says so afterwards, and the peer needs
        it.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from gossip.clock import MICROS
from gossip.metrics import ReplicationLag
from gossip.store.entry import (
    MAX_ATTRIBUTES_BYTES,
    MAX_KEY_BYTES,
    REVISED_SEED_TIME,
    SEED_TIME,
    Entry,
    absent_since,
    add_past,
    apply_expiry,
    has_revision,
    hides_too_early,
    last_expiry,
    last_use,
    newest,
    revision_of,
)
from gossip.store.pn_counter import INTERNAL, client_key
from gossip.store.table import Table

PEER_ALLOWANCE = 2
"""Entries of peers are accepted up to this multiple of the store's limits; writes of clients stop at the limits. Nodes
that filled up during a network partition could not get in sync otherwise."""

REFUSAL_REASONS = ("future", "large", "full")
"""Why an entry of a peer is refused: its time is too far ahead, its value is too large, or there is no room."""


def refusal_kind(reason: str) -> str:
    """The kind of fault that a refused entry counts as."""
    return f"entry refused, {reason}"


@dataclass
class MergeResult:
    """What became of a batch of entries from a peer."""

    applied: int = 0
    """Entries that were newer than the stored ones, and replaced them."""
    stale: int = 0
    """Entries that were stored already, or older than the stored ones."""
    refused: dict[str, int] = field(default_factory=dict)
    """Refused entries, counted by reason (see `REFUSAL_REASONS`)."""
    details: dict[str, str] = field(default_factory=dict)
    """For each reason, a sentence about the first entry refused for it."""
    changed: list[bytes] = field(default_factory=list, compare=False)
    """Keys that got another entry than the peer sent, because this node knew more. The peer needs these entries."""

    def refuse(self, reason: str, detail: str, count: int = 1) -> None:
        self.refused[reason] = self.refused.get(reason, 0) + count
        self.details.setdefault(reason, detail)

    def faults(self) -> Iterator[tuple[str, str, int]]:
        """Yields what to report for each reason: the kind of fault, a sentence, and the number of entries."""
        for reason, count in self.refused.items():
            yield refusal_kind(reason), self.details[reason], count

    def __iadd__(self, other: "MergeResult") -> "MergeResult":
        self.applied += other.applied
        self.stale += other.stale
        self.changed += other.changed
        for reason, count in other.refused.items():
            self.refuse(reason, other.details[reason], count)
        return self


def _needs_past(key: bytes, entry: Entry) -> bool:
    """Whether an entry notes the older expiry of its key. The plain entry of a number does so for its bound parts."""
    return key[0] != INTERNAL or not has_revision(entry.attributes)


def _is_ttl_change(key: bytes, entry: Entry, old: Entry | None) -> bool:
    """Whether an entry is a revision or a rebased part. Its stamp then doesn't say when it was sent."""
    revision = revision_of(entry.attributes)
    return revision > 0 and (key[0] != INTERNAL or old is None or revision != revision_of(old.attributes))


class Merger:
    def __init__(self, table: Table) -> None:
        self._table = table
        self.replication_lag = ReplicationLag()

    def merge(self, items: Iterable[tuple[bytes, Entry]]) -> MergeResult:
        """Merges entries of other nodes. Takes the lock itself, in slices."""
        result = MergeResult()
        # The watermark says which tombstones are shed. A part of a counter may need the plain value that it adds to.
        watermark_key = self._table.expiry.tombstones.leftovers.watermark_key
        ordered = sorted(items, key=lambda item: item[0][0] == INTERNAL and (-1 if item[0] == watermark_key else 1))
        self._table.in_slices(ordered, lambda some: self._merge(some, result))
        return result

    def _merge(self, items: list[tuple[bytes, Entry]], result: MergeResult) -> None:
        table = self._table
        table.counts.write()  # as the entries of peers may begin another window
        now = table.clock.wall()
        latest_accepted, safe_length = now + table.limits.skew_micros, self._safe_length(len(items))
        for key, entry in items:
            if table.unsettled:
                table.settle([client_key(key)])
            if entry[2] is not None and (key[0] == INTERNAL or entry[0] == REVISED_SEED_TIME):
                self._drop_shed(client_key(key))
            old, latest = table.find(key), entry[0]
            if key[0] == INTERNAL:
                followed = table.counts.admit(key, entry, now)
                if followed is None:
                    result.stale += 1
                    continue
                if followed[:2] != entry[:2]:
                    result.changed.append(key)
                entry = followed
            if entry[2] is None or entry[3] or (old and old[0] >= latest):  # others are plain and newer
                admitted = self._admit(key, entry, old, now, result)
                if admitted is None:
                    result.stale += 1
                    continue
                entry, latest = admitted
            if (latest > latest_accepted or len(entry[2] or b"") > safe_length) and self._is_refused(
                key, entry, latest - now, result
            ):
                continue
            table.clock.observe(latest)
            table.set(key, entry)
            stamp = entry[0]
            is_new = stamp == latest and stamp != (old[0] if old else SEED_TIME)
            if is_new and not (entry[3] and _is_ttl_change(key, entry, old)):
                self.replication_lag.add(now - stamp)
            result.applied += 1

    def _drop_shed(self, name: bytes) -> None:
        """Drops a key's shed leftover ahead of the sweep, as it would supersede a counter that started without it."""
        table = self._table
        if table.expiry.tombstones.leftovers.has_shed:
            plain = table.find(name)
            if plain and plain.value is None and table.expiry.tombstones.is_shed_leftover(name, plain):
                table.drop(name, plain)

    def _is_restarted(self, key: bytes, tombstone: Entry, old: Entry | None) -> bool:
        """Whether the old entry is the anchor of a counter that was in use after this shed leftover came about."""
        if old is None or old.value is None or old.stamp != REVISED_SEED_TIME:
            return False
        tombstones = self._table.expiry.tombstones
        return tombstones.is_shed_leftover(key, tombstone) and last_use(old) > absent_since(tombstone)

    def _safe_length(self, count: int) -> int:
        """Up to this length, the values of so many entries can't be refused. So most entries need no closer look."""
        table = self._table
        if table.entries + count > PEER_ALLOWANCE * table.max_entries:
            return -1
        free = PEER_ALLOWANCE * table.max_bytes - table.total_bytes
        return min(table.limits.value_bytes, free // count - MAX_KEY_BYTES - MAX_ATTRIBUTES_BYTES)

    def _admit(
        self, key: bytes, entry: Entry, old: Entry | None, now: int, result: MergeResult
    ) -> tuple[Entry, int] | None:
        """Returns what a peer's entry becomes here, and the latest time in it; None if it doesn't replace the old one.

        The old one may then get the older expiry of the peer's entry.
        """
        table = self._table
        if entry.attributes or entry.value is None:
            entry = apply_expiry(entry, now)
            if entry.value is None and (
                hides_too_early(entry, old, now)
                or table.expiry.tombstones.is_forgotten(entry, now)
                or self._is_restarted(key, entry, old)
            ):
                return None
        if old is not None:
            if newest(entry, old) == old:
                if entry.attributes != old.attributes and _needs_past(key, old):
                    attributes = add_past(old.attributes, entry, last_expiry(entry))
                    if attributes != old.attributes:
                        table.set(key, old._replace(attributes=attributes))
                        result.changed.append(key)
                return None
            if entry.attributes and _needs_past(key, entry):
                attributes = add_past(entry.attributes, old, table.expiry.last(key, old))
                if attributes != entry.attributes:
                    result.changed.append(key)
                    entry = entry._replace(attributes=attributes)
        used = last_use(entry)
        admitted = table.cache.admit(key, entry, old) if used else entry
        return (admitted, max(entry.stamp, used)) if admitted else None

    def _is_refused(self, key: bytes, entry: Entry, lead: int, result: MergeResult) -> bool:
        """Whether an entry whose time is so many microseconds ahead can't be accepted. Then notes the reason."""
        table, length = self._table, len(entry.value or b"")
        if lead > table.limits.skew_micros:
            result.refuse(
                "future",
                f"its timestamp is {lead / MICROS:.0f} s ahead of this node's clock; check the clock of the node "
                f"{entry.origin:016x}",
            )
        elif length > table.limits.value_bytes:
            result.refuse(
                "large",
                f"its value is too long: {length} bytes (limit {table.limits.value_bytes}); set the same "
                "MAX_VALUE_BYTES on all nodes",
            )
        elif not (
            table.has_room(len(key) + length + len(entry.attributes), 1, PEER_ALLOWANCE)  # the quick look
            or table.has_room(*table.growth(key, entry.value, entry.attributes), PEER_ALLOWANCE)
        ):
            stored = f"{table.entries} entries of {table.total_bytes} bytes"
            result.refuse(
                "full", f"the store is full, with {stored}; delete keys, or raise MAX_STORE_BYTES on all nodes"
            )
        else:
            return False
        return True
