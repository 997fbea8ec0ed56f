"""The log of changed keys that watchers read.

Invariants:

- No gaps: changes have consecutive sequence numbers, so a watcher can tell that it has fallen behind.
- Bounded: the log drops its oldest changes, and records nothing until the first client watches.
- Few wake-ups: changes of unwatched keys wake the watchers only once they fill an eighth of the log. So a watcher that
  is not asleep still moves on before its position leaves the log.
"""

import threading
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import islice

from gossip.clock import UnixMicros
from gossip.store.counters.pn_counter import client_key
from gossip.store.entries.entry import Entry, entry_size
from gossip.store.trackers import Tracker, Trackers, Write

MAX_CHANGES = 10_000
"""Maximum number of changes in the change log."""
MAX_CHANGE_BYTES = 8 * 1024 * 1024
"""Maximum bytes of keys, values and attributes in the change log, besides its latest large change."""
LARGE_CHANGE_BYTES = MAX_CHANGE_BYTES // 4
"""The latest change with more bytes than this doesn't count towards `MAX_CHANGE_BYTES`. Otherwise, one large value
would push the other changes out of the log, and all watchers would have to read the map again."""
_MAX_UNTAKEN_SHARE = 1 / 8


@dataclass(slots=True)
class Change:
    """A record that a key got a new entry: by a local write, by a merge, or because its value expired."""

    number: int
    """The sequence number of the change on this node, starting at 1."""
    key: bytes
    entry: Entry
    time: UnixMicros = field(default=0, compare=False)
    """When this node made the change. An expiry, an eviction and a TTL change keep the timestamp of the write."""


class Changes:
    """A bounded log of the store's latest changes. Safe to use from any thread, except for the `on_` methods."""

    def __init__(self, lock: threading.Lock, wall: Callable[[], UnixMicros]) -> None:
        """Creates an empty log that is guarded by `lock`, the store's lock. `wall` dates the changes."""
        self.recording = False
        """Whether changes are logged. False until the first client watches."""
        self.latest = 0
        """The sequence number of the latest change; 0 before the first change."""
        self._lock = lock
        self._wall = wall
        self._changes: deque[Change] = deque()
        self._trackers = Trackers()
        self._bytes = 0
        self._large_number = self._large_bytes = 0
        """The sequence number and the size of the latest large change; the size is 0 unless it is in the log."""
        self._wake: Callable[[], None] = lambda: None
        self._wake_wanted = False
        self._is_watched: Callable[[bytes], bool] = lambda _: True
        self._unwatched_until = 0
        """No change of a watched key lies between the last `take_watched_range` and this sequence number."""
        self._untaken_share = 0.0
        """The share of the log that the changes since the last `take_watched_range` fill."""

    def start(self, wake: Callable[[], None]) -> None:
        """Starts recording changes.

        `wake` wakes the watchers, and must not block. It is called only on request: once after each call of
        `take_watched_range`.
        """
        with self._lock:
            self.recording = True
            self._wake = wake

    def on_change(self, key: bytes, old: Entry | None, new: Entry | None) -> None:
        """Logs a key's new entry, unless only its attributes have changed. Call this with the store's lock held."""
        if not self.recording or new is None or not client_key(key):
            return
        if old is None or old.write_id != new.write_id or old.value != new.value:
            self._add(key, new)

    def on_drop(self, key: bytes, old: Entry) -> None:
        """Logs a delete after a value was removed without a tombstone. Call this with the store's lock held."""
        if self.recording and old.value is not None and client_key(key):
            self._add(key, old._replace(value=None))

    def _add(self, key: bytes, entry: Entry) -> None:
        if self._unwatched_until == self.latest and not self._is_watched(client_key(key)):
            self._unwatched_until += 1
        self.latest += 1
        self._changes.append(Change(self.latest, key, entry, self._wall()))
        if self._trackers.active:
            self._trackers.note(client_key(key), entry)
        size = entry_size(key, entry)
        self._bytes += size
        self._untaken_share += max(1 / MAX_CHANGES, size / MAX_CHANGE_BYTES)
        if size > LARGE_CHANGE_BYTES:
            self._large_number, self._large_bytes = self.latest, size
        while len(self._changes) > MAX_CHANGES or self._bytes - self._large_bytes > MAX_CHANGE_BYTES:
            dropped = self._changes.popleft()
            self._bytes -= entry_size(dropped.key, dropped.entry)
            if dropped.number == self._large_number:
                self._large_bytes = 0

    def take_watched_range(self, is_watched: Callable[[bytes], bool]) -> tuple[int, int]:
        """Returns (after, latest): each change of a watched key since the last call has a number in (after, latest].

        The next change of a key that `is_watched` wakes the watchers once. `is_watched` is called with the store's lock
        held.
        """
        with self._lock:
            after, self._unwatched_until = self._unwatched_until, self.latest
            self._wake_wanted, self._is_watched, self._untaken_share = self.recording, is_watched, 0.0
            return after, self.latest

    def watch_more(self, after: int) -> None:
        """Notes that further keys are watched. Changes after the sequence number `after` may concern them."""
        with self._lock:
            self._unwatched_until = min(self._unwatched_until, after)
        self.notify()

    def since(self, number: int, until: int, limit: int) -> list[Change] | None:
        """Returns up to `limit` changes with sequence numbers above `number` and up to `until`.

        Returns None if some of these changes are no longer in the log.
        """
        with self._lock:
            first = self.latest - len(self._changes)  # the log holds every change with a greater sequence number
            if not first <= number <= self.latest:
                return None
            return [self._changes[at - first] for at in range(number, min(until, number + limit, self.latest))]

    def has_all_after(self, number: int) -> bool:
        """Returns whether the log still holds each change with a sequence number above `number`."""
        return self.since(number, number, 0) is not None

    def track(self, includes: Callable[[bytes], bool]) -> Tracker:
        """Returns a tracker of the keys that `includes` accepts. It costs each write a call, until `untrack`."""
        tracker = Tracker(includes)
        with self._lock:
            self._trackers.add(tracker)
        return tracker

    def untrack(self, tracker: Tracker) -> None:
        """Undoes `track`."""
        with self._lock:
            self._trackers.drop(tracker)

    @property
    def tracker_count(self) -> int:
        """Number of active trackers."""
        return len(self._trackers.active)

    @property
    def trackers_are_crowded(self) -> bool:
        """Whether the active trackers take over half of their memory."""
        return self._trackers.are_crowded

    def is_tracking(self, tracker: Tracker) -> bool:
        """Returns False if the tracker has missed changes, because memory ran out."""
        return tracker in self._trackers.active

    def take_tracked(self, tracker: Tracker) -> tuple[int, Iterator[tuple[bytes, Write]]]:
        """Returns the latest sequence number, and an iterator that removes the tracker's keys up to that change."""

        def pop() -> tuple[bytes, Write] | None:
            with self._lock:
                return self._trackers.pop(tracker) if tracker.changed else None

        with self._lock:
            return self.latest, islice(iter(pop, None), len(tracker.changed))

    def notify(self) -> None:
        """Wakes the watchers, if they wait for a change and there is one. Call this without the store's lock."""
        if self._wake_wanted and (self._unwatched_until < self.latest or self._untaken_share > _MAX_UNTAKEN_SHARE):
            self._wake_wanted = False
            self._wake()
