"""The exceptions to "the last write wins": where that order would undo a log-out or lose a member, a node lifts the
right result.

In `gossip.store.entries`, `lineage.py` and `member_log.py` have the two rules, and `revisions.py` says what a lift is.
"""

from collections import Counter
from collections.abc import Collection, Set

from gossip.clock import MICROS, UnixMicros
from gossip.store.entries.attributes import MAX_ATTRIBUTES_BYTES, blind_mark_of, lineage_times_of, member_log_of
from gossip.store.entries.entry import Entry, write_of
from gossip.store.entries.lineage import join_lineages, lineage_of, may_be_session
from gossip.store.entries.revisions import may_be_anchor
from gossip.store.member_logs import MemberLogs
from gossip.store.table import Table

RACE_MICROS = MICROS
"""Microseconds after a delete in which a later write that meets it still wins, because the delete's push may have been
on its way. Otherwise, healthy pods would lose a write right after a delete that has waited for no acks."""


class Lifts:
    """Combines two entries of a key. Methods need the store's lock held, unless they say otherwise."""

    def __init__(self, table: Table, counter_keys: Collection[bytes], member_logs: MemberLogs) -> None:
        self._table = table
        self._member_logs = member_logs
        self._counter_keys = counter_keys
        self._silent: Set[int | None] = frozenset()
        self._lately_silent: Set[int | None] = frozenset()
        """The IDs of the peers that were silent at one of the last two ticks."""
        self.counts = Counter(session=0, collection=0)
        """Number of entries that this node has lifted, by rule."""

    def tick(self, silent_node_ids: Set[int | None]) -> None:
        """Notes which peers don't answer. Call this each second. Needs no lock."""
        self._lately_silent, self._silent = self._silent | silent_node_ids, silent_node_ids

    def combine(self, key: bytes, winner: Entry, loser: Entry, now: UnixMicros) -> Entry:
        """Returns `winner`, the newest of a key's two entries, or the entry that a rule puts in place of both."""
        result = join_lineages(winner, loser) if _is_session(key, winner, loser) else winner
        has_log = member_log_of(result.attributes)
        if (result is winner and not has_log) or self._must_stay(key, winner):
            return winner
        has_lost_by_lineage = result.origin != winner.origin
        if has_lost_by_lineage and self._is_race(winner, loser, now):
            return winner
        if has_log:
            result = self._member_logs.combine(key, result, winner if has_lost_by_lineage else loser, now)
        if len(result.attributes) > MAX_ATTRIBUTES_BYTES:  # only a faulty peer's attributes are so long
            return winner
        if result.origin != winner.origin:
            self.counts["session" if has_lost_by_lineage else "collection"] += 1
        return result

    def _must_stay(self, key: bytes, winner: Entry) -> bool:
        # Shards name their base by its position, and the store refuses an entry from the future.
        return key in self._counter_keys or may_be_anchor(winner) or winner.stamp > self._table.max_time

    def _is_race(self, change: Entry, delete: Entry, now: UnixMicros) -> bool:
        """Returns whether a void `change` has only missed the push of a delete, among healthy pods."""
        birth, cut = lineage_of(change).birth, lineage_of(delete).cut
        if change.value is None or birth >= cut or now >= cut + RACE_MICROS:
            return False
        is_repeated_delete = birth < (blind_mark_of(delete.attributes) or 0)
        return not is_repeated_delete and self._lately_silent.isdisjoint(write_of(each)[1] for each in (change, delete))


def _is_session(key: bytes, winner: Entry, loser: Entry) -> bool:
    """Returns whether `join_lineages` applies to a key's two entries."""
    if lineage_times_of(winner.attributes):
        return True
    # Another winner can only learn of a cut, which it needs if a third pod still has the old session.
    may_know_cut = loser.value is None or lineage_times_of(loser.attributes) is not None
    return may_know_cut and winner.value is not None and may_be_session(key, winner.attributes)
