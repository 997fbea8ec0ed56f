"""Tracks which keys change while a watcher reads their values.

The change log can't tell that to a slow reader, because changes of other keys push the watched ones out.
"""

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field

from gossip.clock import UnixMicros
from gossip.store.entries.entry import Entry, write_of

MAX_TRACKED_BYTES = 8 * 2**20
"""Memory limit of all trackers together. Beyond it, trackers are dropped."""

_KEY_OVERHEAD = 250
"""Estimated bytes of memory that a tracked key takes besides its length."""

type Write = tuple[UnixMicros, int]
"""The timestamp and the origin of a write or delete."""


@dataclass(eq=False)
class Tracker:
    """The changed keys that one watcher has yet to read. `Trackers` fills it in."""

    includes: Callable[[bytes], bool]
    changed: OrderedDict[bytes, Write] = field(default_factory=OrderedDict)
    memory_bytes: int = 0


class Trackers:
    """The trackers of a store. Methods need the store's lock held."""

    def __init__(self) -> None:
        self.active: dict[Tracker, None] = {}
        """The trackers that have missed no change, oldest first."""
        self._bytes = 0

    @property
    def are_crowded(self) -> bool:
        """Whether the trackers take over half of their memory."""
        return self._bytes > MAX_TRACKED_BYTES / 2

    def add(self, tracker: Tracker) -> None:
        """Has a new tracker follow the changes from now on."""
        self.active[tracker] = None

    def drop(self, tracker: Tracker) -> None:
        """Ends a tracker, and frees its memory. A tracker may be dropped twice."""
        self.active.pop(tracker, None)
        tracker.changed.clear()
        self._grow(tracker, -tracker.memory_bytes)

    def note(self, key: bytes, entry: Entry) -> None:
        """Notes a change of a client's key."""
        for tracker in self.active:
            if tracker.includes(key):
                if key not in tracker.changed:
                    self._grow(tracker, _KEY_OVERHEAD + len(key))
                tracker.changed[key] = write_of(entry)
        while self._bytes > MAX_TRACKED_BYTES:
            self.drop(self._victim())

    def _victim(self) -> Tracker:
        """Returns the newest tracker that has at least half the average size.

        Older snapshots are closer to their end, and dropping a small tracker would free too little.
        """
        average = self._bytes / len(self.active)
        return next(tracker for tracker in reversed(self.active) if tracker.memory_bytes >= average / 2)

    def pop(self, tracker: Tracker) -> tuple[bytes, Write]:
        """Removes the key that has waited longest in a tracker. Returns it with its latest change."""
        key, write = tracker.changed.popitem(last=False)
        self._grow(tracker, -_KEY_OVERHEAD - len(key))
        return key, write

    def _grow(self, tracker: Tracker, size: int) -> None:
        tracker.memory_bytes += size
        self._bytes += size
