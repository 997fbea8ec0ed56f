"""The outbox: the keys that were written on this node and have not been sent to peers yet.

Invariants:

- A key is added after its entry is stored, and removed before the replicator reads the entry. So the replicator sends
  the latest write, or the key is in the outbox again.
- The outbox is bounded. Anti-entropy delivers the writes that it drops.
"""

import threading
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import chain

BULK_KEYS = 100
"""This many keys, written together or queued together, are a bulk load. Other writes overtake a bulk load."""

BATCH_KEYS = 2_000
"""Keys that are sent to peers at a time. A peer merges them within some tens of milliseconds."""

MAX_FULL_BATCHES = 1_000
"""Batches that may be queued. They take 16 MB at most, besides keys that are no longer stored."""


class Outbox:
    """Queues keys in batches. The store calls `add` and `postpone` with its lock held; other methods take that lock."""

    def __init__(self, lock: threading.Lock) -> None:
        """`lock` is the store's."""
        self._lock = lock
        self._latest: dict[bytes, None] = {}
        """The batch to which keys are added, each key once."""
        self._full_batches: deque[list[bytes]] = deque(maxlen=MAX_FULL_BATCHES)
        """The earlier batches, oldest first. The oldest is dropped when there are too many."""
        self._claimed: dict[bytes, None] = {}
        """Keys whose writer is about to wait for acks. Its group commit sends them, so `take` leaves them out."""
        self._took_latest = False
        """Whether the last `take` returned the latest batch."""
        self._wake: Callable[[], None] | None = None

    def start(self, wake: Callable[[], None]) -> None:
        """Starts collecting keys. `wake` is called when a batch has got its first key, and must not block."""
        self._wake = wake

    def add(self, key: bytes) -> None:
        """Queues the key of an entry that has just been stored."""
        if self._wake is None:
            return
        keys = self._latest
        is_first = not keys
        keys[key] = None
        if len(keys) >= BATCH_KEYS:
            self._full_batches.append([*keys])
            self._latest = {}
        if is_first:
            self._wake()

    def postpone(self, keys: Collection[bytes]) -> None:
        """Lets other writes overtake these keys, which were just added as part of a bulk load."""
        postponed = [key for key in keys if key in self._latest]  # the others are in full batches already
        for key in postponed:
            del self._latest[key]
        if postponed:
            self._full_batches.append(postponed)

    def claim(self, keys: Collection[bytes]) -> None:
        """Keeps `take` from returning these keys. The caller must later `discard` or `release` them."""
        with self._lock:
            for key in keys:
                if key in self._latest:
                    del self._latest[key]
                    self._claimed[key] = None
            if len(keys) >= BULK_KEYS and self._full_batches:
                self._claim_from_full_batches({*keys})

    def _claim_from_full_batches(self, keys: set[bytes]) -> None:
        batches = [*self._full_batches]
        self._full_batches.clear()
        for batch in batches:
            self._claimed.update(dict.fromkeys(keys.intersection(batch)))
            if rest := [key for key in batch if key not in keys]:
                self._full_batches.append(rest)

    def release(self, keys: Iterable[bytes]) -> None:
        """Queues the claimed ones among these keys again."""
        with self._lock:
            for key in keys:
                if key in self._claimed:
                    del self._claimed[key]
                    self.add(key)

    def discard(self, keys: Collection[bytes]) -> None:
        """Removes keys, claimed or not, whose entries the caller is about to send to all peers."""
        with self._lock:
            for key in keys:
                self._claimed.pop(key, None)
                self._latest.pop(key, None)

    def requeue(self, keys: Collection[bytes]) -> None:
        """Queues keys again that were taken or discarded, but have not reached the peers."""
        if self._wake is None:
            return
        with self._lock:
            if len(self._latest) + len(keys) < BATCH_KEYS:
                self._latest = dict.fromkeys(keys) | self._latest
            else:
                self._full_batches.append([*keys])

    def take(self) -> list[bytes]:
        """Removes and returns a batch, which may be empty: in turn the latest batch and the newest full one.

        So other writes overtake a bulk load, even those that have got into its batches.
        """
        with self._lock:
            if self._full_batches and (self._took_latest or not self._latest):
                self._took_latest = False
                return self._full_batches.pop()
            keys, self._latest = [*self._latest], {}
            self._took_latest = True
            return keys

    def take_all(self) -> list[bytes]:
        """Removes and returns all keys, including claimed ones, oldest first."""
        with self._lock:
            batches = [*self._full_batches, self._claimed, self._latest]
            self._full_batches.clear()
            self._claimed, self._latest = {}, {}
        return [*chain(*batches)]

    @property
    def has_keys(self) -> bool:
        """Whether `take` would return any key."""
        return bool(self._latest or self._full_batches)

    @property
    def has_backlog(self) -> bool:
        """Whether full batches are queued, as during a bulk load."""
        return bool(self._full_batches)

    def __iter__(self) -> Iterator[bytes]:
        """Yields all keys that are queued now, latest batch first."""
        with self._lock:
            return chain([*self._latest], [*self._claimed], *reversed(self._full_batches))
