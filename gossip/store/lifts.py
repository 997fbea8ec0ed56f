"""The exceptions to "the last write wins": where that order would undo a log-out, a node lifts the right result.

`gossip.store.entries.lineage` has the rule, and `gossip.store.entries.revisions` says what a lift is.
"""

from collections import Counter
from collections.abc import Collection, Set

from gossip.clock import MICROS, UnixMicros
from gossip.store.entries.attributes import blind_mark_of, lineage_times_of
from gossip.store.entries.entry import Entry, write_of
from gossip.store.entries.lineage import join_lineages, lineage_of, may_be_session
from gossip.store.entries.revisions import may_be_anchor
from gossip.store.table import Table

RACE_MICROS = MICROS
"""A change that meets a delete this soon after the delete may only have raced with its push. It then wins if it is
later. Otherwise, a write right after a delete that has waited for no acks would be lost among healthy pods."""


class Lifts:
    """Combines two entries of a key. Methods need the store's lock held, unless they say otherwise."""

    def __init__(self, table: Table, counter_keys: Collection[bytes]) -> None:
        self._table = table
        self._counter_keys = counter_keys
        self._silent: Set[int | None] = frozenset()
        self._lately_silent: Set[int | None] = frozenset()
        """The IDs of the peers that were silent at one of the last two ticks."""
        self.counts = Counter(session=0)
        """Number of entries that this node has lifted, by rule."""

    def tick(self, silent_node_ids: Set[int | None]) -> None:
        """Notes which peers don't answer. Call this each second. Needs no lock."""
        self._lately_silent, self._silent = self._silent | silent_node_ids, silent_node_ids

    def combine(self, key: bytes, winner: Entry, loser: Entry, now: UnixMicros) -> Entry:
        """Does what `Hooks.combine` says."""
        if not self._needs_lineages(key, winner, loser):
            return winner
        joined = join_lineages(winner, loser)
        if joined.write_id == winner.write_id:
            return joined
        if self._is_race(winner, loser, now):
            return winner
        self.counts["session"] += 1
        return joined

    def _needs_lineages(self, key: bytes, winner: Entry, loser: Entry) -> bool:
        if not lineage_times_of(winner.attributes):
            # Such a winner can only learn of a cut, which it needs if a third pod still has the old session.
            may_know_cut = loser.value is None or lineage_times_of(loser.attributes)
            if not (may_know_cut and winner.value is not None and may_be_session(key, winner.attributes)):
                return False
        # Shards name their base by its position, and the store refuses an entry from the future.
        is_counter = key in self._counter_keys or may_be_anchor(winner)
        return not is_counter and winner.stamp <= self._table.max_time

    def _is_race(self, change: Entry, delete: Entry, now: UnixMicros) -> bool:
        """Returns whether a void `change` has only missed the push of a delete, among healthy pods."""
        birth, cut = lineage_of(change).birth, lineage_of(delete).cut
        if change.value is None or birth >= cut or now >= cut + RACE_MICROS:
            return False
        is_repeated_delete = birth < (blind_mark_of(delete.attributes) or 0)
        return not is_repeated_delete and self._lately_silent.isdisjoint(write_of(each)[1] for each in (change, delete))
