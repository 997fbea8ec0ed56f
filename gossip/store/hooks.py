"""The boundary of the core: the points at which features take part in the table, the merge and the diff.

The defaults add nothing, and so give a plain map in which the last write wins. `features.py` has the overrides for
TTLs, eviction, counters, blind deletes, lifts, listings and watchers.
"""

from gossip.clock import UnixMicros
from gossip.store.entries.entry import Entry

type Items = list[tuple[bytes, Entry]]
"""(key, entry) pairs."""


class Hooks:
    """The hooks of a table without features. They run with the table's lock held, unless they say otherwise."""

    # The table (`table.py`)

    def before_write(self, key: bytes) -> None:
        """Does the running passes' work for a key that is about to be written."""

    def on_change(self, key: bytes, old: Entry | None, new: Entry | None, growth: int) -> None:
        """Notes that a key's entry has changed, and has grown by `growth` bytes. None means no entry."""

    def after_change(self) -> None:
        """Does the follow-up work of changes, such as waking watchers. A writer calls it after releasing the lock."""

    def is_hidden(self, entry: Entry) -> bool:
        """Returns whether readers must skip an entry, because a running pass will remove it. Needs no lock."""
        return False

    def before_walk(self, subtree: int) -> None:
        """Brings the entries of a Merkle subtree up to date before they are listed. Runs without the lock."""

    # The merge (`merge.py`): `arrange` once if there are several entries, `before_batch` for each batch, and the others
    # for each entry. A hook adds a key to `changed` if the peer needs the key's merged entry back.

    def arrange(self, items: Items) -> tuple[Items, list[Items]]:
        """Returns the entries to merge first, and the batches to merge under `read_mutex`. Needs no lock."""
        return items, []

    def before_batch(self, items: Items, changed: list[bytes]) -> None:
        """Stores the local changes that the table lacks so far, and that a peer's `items` must compete with."""

    def prepare(self, key: bytes, entry: Entry, now: UnixMicros, changed: list[bytes]) -> Entry | None:
        """Returns a peer's entry as it competes with the stored one; None to ignore it. May change the stored one.

        An ignored entry is still acked. The peer must remove it by the same rule, or the two maps never agree.
        """
        return entry

    def combine(self, key: bytes, winner: Entry, loser: Entry, now: UnixMicros) -> Entry:
        """Returns `winner`, the newest of a key's two entries, or an entry that beats it and must replace both."""
        return winner

    def on_loss(self, key: bytes, entry: Entry, old: Entry, changed: list[bytes]) -> None:
        """May update the stored entry `old` from a peer's entry that has lost against it."""

    def on_win(
        self, key: bytes, entry: Entry, old: Entry | None, changed: list[bytes]
    ) -> tuple[Entry | None, UnixMicros]:
        """Returns the entry to store for a peer's entry that has beaten `old`, or None, and the latest time in it."""
        return entry, entry.stamp

    def is_accepted_when_full(self, key: bytes, entry: Entry) -> bool:
        """Returns whether a full table must accept a peer's entry."""
        return False

    def on_stored(self, key: bytes, entry: Entry, old: Entry | None, latest: UnixMicros, now: UnixMicros) -> None:
        """Notes that a peer's entry has replaced `old`. `latest` is the time that `on_win` has returned."""

    # The diff (`gossip/sync/round/diff.py`). These run without the lock.

    def is_pushed(self, key: bytes, entry: Entry) -> bool:
        """Returns False for an entry that only syncs deliver."""
        return True

    def bundle(self, key: bytes, entry: Entry) -> Items | None:
        """Returns the entries that must share a message with this one, itself included; None if it may go alone."""
        return None
