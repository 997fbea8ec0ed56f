"""Merges the entries of peers into the table: of two entries for a key, the last write wins.

A delete is a write, too: its entry is a *tombstone*, which has no value. Features take part through `Hooks`. Without
them, `newest` alone decides between a peer's entry and the stored one.

Invariants:

- Convergence: unless they refuse it, all nodes end up with the same entry for a key, in whichever order and however
  often entries arrive.
- Causality: a merge advances the node's clock past each entry that it stores. So the node's next write wins over that
  entry, even if the other node's wall clock is ahead.
- Counted refusals: an entry is refused only if its timestamp is too far in the future, its value is too large, or the
  store is full. Refusals are counted by reason. An entry that a hook drops, such as an evicted one, is no refusal.
"""

import time
from collections.abc import Iterator
from dataclasses import dataclass, field

from gossip.clock import MICROS, UnixMicros
from gossip.store.entries.entry import Entry
from gossip.store.hooks import Items
from gossip.store.table import PEER_ALLOWANCE, Table

REFUSAL_REASONS = ("future", "large", "full")
"""Why a peer's entry is refused: its timestamp is too far ahead, its value is too large, or the store is full."""


def newest(a: Entry, b: Entry) -> Entry:
    """Returns the winner of two entries for one key; `a` if the two are equal.

    The later timestamp wins, then the greater ID of the writing node, and then the greater content. This order is
    total, so merging is commutative, associative and idempotent: the order of delivery doesn't matter.
    """
    if a.stamp != b.stamp:
        return a if a.stamp > b.stamp else b
    if a.origin != b.origin:
        return a if a.origin > b.origin else b
    return a if _content(a) >= _content(b) else b


def _content(entry: Entry) -> tuple[bool, bytes, bytes]:
    """Returns the tie-breaker for entries with equal stamp and origin. A value beats a tombstone."""
    return (entry.value is not None, entry.value or b"", entry.attributes)


def refusal_kind(reason: str) -> str:
    """Returns the label under which a peer's entries that were refused for this reason are logged and counted."""
    return f"entry refused, {reason}"


@dataclass(slots=True)
class MergeResult:
    """The outcome of merging a batch of entries from a peer."""

    applied: int = 0
    """Number of entries that were stored."""
    ignored: int = 0
    """Number of entries that were already stored, were older than the stored entries, or that a hook has dropped."""
    refused: dict[str, int] = field(default_factory=dict)
    """Number of refused entries by reason: "future" (timestamp), "large" (value) or "full" (store)."""
    details: dict[str, str] = field(default_factory=dict)
    """For each refusal reason, a log message about the first entry that was refused for it."""
    changed: list[bytes] = field(default_factory=list, compare=False)
    """Keys whose merged entry differs from the entry that the peer sent. The peer needs the merged entries."""

    def refuse(self, reason: str, detail: str, count: int = 1) -> None:
        """Counts refused entries, and keeps the log message `detail` if it is the first for this reason."""
        self.refused[reason] = self.refused.get(reason, 0) + count
        self.details.setdefault(reason, detail)

    def faults(self) -> Iterator[tuple[str, str, int]]:
        """Yields (log and metric label, log message, number of entries) per reason for refusing a peer's entries."""
        for reason, count in self.refused.items():
            yield refusal_kind(reason), self.details[reason], count

    def __iadd__(self, other: MergeResult) -> MergeResult:
        self.applied += other.applied
        self.ignored += other.ignored
        self.changed += other.changed
        for reason, count in other.refused.items():
            self.refuse(reason, other.details[reason], count)
        return self


class Merger:
    """Merges entries of peers into a table. Methods need the table's lock held, unless they say otherwise."""

    def __init__(self, table: Table) -> None:
        self._table = table

    def merge(self, items: Items) -> MergeResult:
        """Merges (key, entry) pairs of other nodes, and returns the outcome. Takes the lock itself, in batches."""
        table, result = self._table, MergeResult()
        if len(items) == 1:  # most pushes; they need no order and no batches
            with table.lock:
                self._merge_batch(items, result)
            table.hooks.after_change()
            return result
        items, isolated = table.hooks.arrange(items)
        table.in_batches(items, lambda batch: self._merge_batch(batch, result))
        for batch in isolated:
            with table.read_mutex, table.lock:
                self._merge_batch(batch, result)
            table.hooks.after_change()
            if batch is not isolated[-1]:
                time.sleep(0)  # lets waiting threads take the locks
        return result

    def _merge_batch(self, items: Items, result: MergeResult) -> None:
        table, hooks = self._table, self._table.hooks
        hooks.before_batch(items, result.changed)
        now = table.clock.wall()
        for key, sent in items:
            entry = hooks.prepare(key, sent, now, result.changed)
            old = table.find(key)
            if entry is None:
                result.ignored += 1
            elif old is None or (winner := self.join(key, old, entry, now)) is entry:
                self._store(key, entry, old, now, result)
            elif winner is old:
                hooks.on_loss(key, entry, old, result.changed)
                result.ignored += 1
            else:  # no peer has this entry yet
                self._store(key, winner, old, now, result)
                result.changed.append(key)
                table.outbox.add(key)

    def join(self, key: bytes, old: Entry, new: Entry, now: UnixMicros) -> Entry:
        """Returns the entry that replaces two entries of a key: the newest, unless a hook makes another one of both."""
        winner = newest(old, new)
        return self._table.hooks.combine(key, winner, new if winner is old else old, now)

    def _store(self, key: bytes, entry: Entry, old: Entry | None, now: UnixMicros, result: MergeResult) -> None:
        """Replaces `old` by a peer's newer entry, unless a hook drops that entry, or it must be refused."""
        table = self._table
        winner, latest = table.hooks.on_win(key, entry, old, result.changed)
        if winner is None:
            result.ignored += 1
        elif refusal := self._refusal(key, winner, latest - now):
            result.refuse(*refusal)
        else:
            table.clock.observe(latest)
            table.set(key, winner)
            result.applied += 1
            table.hooks.on_stored(key, winner, old, latest, now)

    def _refusal(self, key: bytes, entry: Entry, lead: int) -> tuple[str, str] | None:
        """Returns (reason, log message) if a peer's entry must be refused, because it is too large, too far in the
        future, or the store is full; otherwise None.

        `lead` is the number of microseconds by which the entry is ahead of this node's wall clock.
        """
        table, length = self._table, len(entry.value or b"")
        if lead > table.limits.skew_micros:
            return (
                "future",
                f"its timestamp is {lead / MICROS:.0f} s ahead of this node's clock; check the clock of the node "
                f"{entry.origin:016x}",
            )
        if length > table.limits.peer_value_bytes:
            return (
                "large",
                f"its value is too long: {length} bytes (limit {table.limits.peer_value_bytes}); no release allows "
                "that, so check who can reach the peer port",
            )
        fits_as_new_key = table.fits(len(key) + length + len(entry.attributes), 1, PEER_ALLOWANCE)
        if fits_as_new_key or table.fits(*table.growth(key, entry.value, entry.attributes), PEER_ALLOWANCE):
            return None
        if table.hooks.is_accepted_when_full(key, entry):
            return None
        stored = f"{table.entries} entries of {table.total_bytes} bytes"
        return "full", f"the store is full, with {stored}; delete keys, or raise MAX_STORE_BYTES on all nodes"
