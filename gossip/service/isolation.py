"""Isolation between the clients of one node: no client sees a part of another client's transaction.

Invariants:

- Each operation on the keyspace runs with `mutex` held, after `wait_for` its keys.
- A short transaction holds the mutex from its first operation to its last.
- A long transaction reserves its keys instead, so that clients of other keys go on. It reserves all of them in one
  step, so two transactions can't deadlock.

Writes that arrive from peers are not isolated: they are merged entry by entry.
"""

import threading
import time
from collections.abc import Collection, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext

Keys = Collection[bytes] | None
"""The keys of an operation; None stands for all keys."""

_YIELD_SECONDS = 0.0005
"""Pause between announcing a reservation and enforcing it. An event loop that has just seen none finishes its command
in this time, instead of waiting for the whole transaction."""


class KeyLocks:
    """The locks of one node's keyspace. Safe to use from any thread."""

    def __init__(self) -> None:
        self.mutex = threading.RLock()
        self.long_transactions: set[int] = set()
        """Threads that run a long transaction, or are about to. While there are any, an operation may have to wait, so
        event loops pass their clients to worker threads."""
        self._reserved: dict[int, frozenset[bytes] | None] = {}
        """The reserved keys, by thread."""
        self._released = threading.Condition(self.mutex)
        self._listing = threading.Lock()

    def wait_for(self, keys: Keys, seconds: float | None = None) -> None:
        """Waits until no other thread has reserved any of these keys. Call it with the mutex held."""
        if threading.get_ident() not in self._reserved:
            self._released.wait_for(lambda: self._are_free(keys), seconds)

    def _are_free(self, keys: Keys) -> bool:
        return all(
            keys is not None and reserved is not None and reserved.isdisjoint(keys)
            for reserved in self._reserved.values()
        )

    def take_turns(self) -> AbstractContextManager[object]:
        """Lets one listing run at a time, because each may take tens of megabytes.

        A transaction doesn't wait for its turn: the listing that has the turn may be waiting for the transaction.
        """
        return nullcontext() if threading.get_ident() in self.long_transactions else self._listing

    @contextmanager
    def lock(self, keys: Keys) -> Iterator[None]:
        """Isolates a short transaction on these keys."""
        with self.mutex:
            self.wait_for(keys)
            yield

    @contextmanager
    def reserve(self, keys: Keys) -> Iterator[None]:
        """Isolates a long transaction on these keys. Blocks, so don't call it on an event loop."""
        thread = threading.get_ident()
        if thread in self.long_transactions:  # an enclosing transaction includes this one
            yield
            return
        own = None if keys is None else frozenset(keys)
        self.long_transactions.add(thread)
        try:
            time.sleep(_YIELD_SECONDS)
            with self.lock(own):
                self._reserved[thread] = own
            yield
        finally:
            with self.mutex:
                self._reserved.pop(thread, None)
                self.long_transactions.discard(thread)
                self._released.notify_all()
