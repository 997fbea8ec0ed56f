"""The change log, from which watchers read. It is bounded, and records nothing until the first client watches."""

import threading
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from gossip.store.entry import Entry, entry_size

MAX_CHANGES = 10_000
MAX_CHANGE_BYTES = 8 * 1024 * 1024
"""The log keeps this many changes, with keys and values of this many bytes; the latest one in any case."""


class Change(NamedTuple):
    """A key got another entry: by a write here, by a merge, or because its value expired."""

    number: int
    key: bytes
    entry: Entry


class Changes:
    """The latest changes, numbered without gaps. Safe to use from any thread, except `add`."""

    def __init__(self, lock: threading.Lock) -> None:
        """`lock` is the store's."""
        self.recording = False
        """Whether changes are recorded. False until a client watches for the first time."""
        self.latest = 0
        """The number of the last change; 0 before the first."""
        self._lock = lock
        self._changes: deque[Change] = deque()
        self._bytes = 0
        self._wake: Callable[[], None] = lambda: None
        self._wake_wanted = False
        self._unannounced = False
        """Whether there are changes since `wake` was last called."""

    def start(self, wake: Callable[[], None]) -> None:
        """Starts recording. `wake` is called as `wake_after_latest` describes, and must not block."""
        with self._lock:
            self.recording = True
            self._wake = wake

    def add(self, key: bytes, entry: Entry) -> None:
        """Records a change. Call it with the lock held, and only while recording."""
        self.latest += 1
        self._changes.append(Change(self.latest, key, entry))
        self._bytes += entry_size(key, entry)
        while len(self._changes) > MAX_CHANGES or (self._bytes > MAX_CHANGE_BYTES and len(self._changes) > 1):
            dropped = self._changes.popleft()
            self._bytes -= entry_size(dropped.key, dropped.entry)
        self._unannounced = True

    def reset(self) -> None:
        """Forgets all changes, so that watchers must read the map again."""
        with self._lock:
            self.latest += 1
            self._changes.clear()
            self._bytes = 0
            self._unannounced = True
        self.notify()

    def wake_after_latest(self) -> int:
        """Returns the number of the last change, and asks for one call of `wake` once there is another."""
        with self._lock:
            self._wake_wanted, self._unannounced = self.recording, False
            return self.latest

    def since(self, number: int, until: int, limit: int) -> list[Change] | None:
        """Returns up to `limit` changes after `number`, up to `until`; None if some are no longer in the log."""
        with self._lock:
            first = self.latest - len(self._changes)  # all changes after this number are in the log
            if not first <= number <= self.latest:
                return None
            return [self._changes[at - first] for at in range(number, min(until, number + limit, self.latest))]

    def notify(self) -> None:
        """Calls `wake` if it is due. Call this without the lock, after every change."""
        if self._unannounced and self._wake_wanted:
            self._unannounced = self._wake_wanted = False
            self._wake()
