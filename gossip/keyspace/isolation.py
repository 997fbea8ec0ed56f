"""Transaction isolation on one node: no client sees a partly applied transaction of another client.

Invariants:

- Mutex first: each keyspace operation holds `KeyLocks.mutex`, and calls `wait_for` with its keys before it runs.
- Short transactions hold the mutex from their first operation to their last.
- Long transactions lock their keys instead of holding the mutex, so that clients of other keys are not blocked.
- Reads pass long reads: a short read doesn't wait for a long transaction that only reads, such as a huge MGET.
- No deadlock: a long transaction locks all its keys in one step.

A peer's commit is merged under the mutex (`gossip.atomic.participant`), but ignores the locks of long transactions.
So is a counter's anchor with its shards. Other writes of peers are merged entry by entry.
"""

import threading
import time
from collections.abc import Collection, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext

type Keys = Collection[bytes] | None
"""The keys of an operation; None stands for all keys."""

_ANNOUNCEMENT_SECONDS = 0.0005
"""Seconds between announcing a transaction that runs on a worker thread (in `KeyLocks.long_transactions`) and locking
its keys. An event loop that checked just before the announcement may be starting a command on these keys. The delay
lets it finish, instead of blocking until the transaction ends."""


class KeyLocks:
    """The locks that isolate transactions on one node's keyspace. Thread-safe."""

    def __init__(self, mutex: threading.RLock) -> None:
        """`mutex` is the store's `read_mutex`, unless these locks serve one private keyspace."""
        self.mutex = mutex
        self.long_transactions: set[int] = set()
        """IDs of the threads that run a long transaction, or are about to. While the set is not empty, any keyspace
        operation may block, so event loops pass their clients to worker threads."""
        self._locked: dict[int, frozenset[bytes] | None] = {}
        """The keys that each long-running transaction has locked for itself, by thread ID; None stands for all keys."""
        self._read_only: set[int] = set()
        """IDs of the threads in `_locked` that only read their keys."""
        self._released = threading.Condition(self.mutex)
        self._listing_lock = threading.Lock()

    def wait_for(self, keys: Keys, seconds: float | None = None) -> None:
        """Blocks until no other thread's transaction has locked any of `keys` (None for all), or `seconds` pass.

        The caller must hold `mutex`, the lock around each operation on the map.
        """
        if self._locked and threading.get_ident() not in self._locked:
            self._released.wait_for(lambda: self._are_unlocked(keys), seconds)

    def wait_to_read(self, keys: Keys) -> None:
        """Blocks until no other thread's transaction may be writing any of `keys`. The caller must hold `mutex`."""
        if self._locked and threading.get_ident() not in self._locked:
            self._released.wait_for(lambda: self._are_unlocked(keys, ignored=self._read_only))

    def _are_unlocked(self, keys: Keys, ignored: Collection[int] = ()) -> bool:
        return all(
            keys is not None and locked is not None and locked.isdisjoint(keys)
            for thread, locked in self._locked.items()
            if thread not in ignored
        )

    def listing_lock(self) -> AbstractContextManager[object]:
        """Returns a lock that lets one key listing (KEYS) run at a time, because each may take tens of megabytes.

        Within a long transaction, returns a no-op: the listing that holds the lock may be waiting for that transaction.
        """
        return nullcontext() if threading.get_ident() in self.long_transactions else self._listing_lock

    @contextmanager
    def lock(self, keys: Keys) -> Iterator[None]:
        """Isolates a short transaction: blocks all other clients' operations on the map during the `with` block.

        First waits until no long-running transaction has locked any of `keys`; None stands for all keys.
        """
        with self.mutex:
            self.wait_for(keys)
            yield

    @contextmanager
    def lock_long(self, keys: Keys, is_read_only: bool = False) -> Iterator[None]:
        """Isolates a long transaction: other threads wait for these keys until the `with` block ends.

        With `is_read_only`, short reads don't wait. Blocks, so it must not be called on an event loop.
        """
        thread = threading.get_ident()
        # This thread is already inside a `lock_long` block, which has locked the keys.
        if thread in self._locked:
            yield
            return
        own = None if keys is None else frozenset(keys)
        with self.announced():
            try:
                with self.lock(own):
                    self._locked[thread] = own
                    if is_read_only:
                        self._read_only.add(thread)
                yield
            finally:
                with self.mutex:
                    self._locked.pop(thread, None)
                    self._read_only.discard(thread)
                    self._released.notify_all()

    @contextmanager
    def announced(self) -> Iterator[None]:
        """Lists this thread in `long_transactions`, so that `lock_long` needs no delay in the `with` block. Blocks."""
        thread = threading.get_ident()
        if thread in self.long_transactions:
            yield
            return
        self.long_transactions.add(thread)
        try:
            time.sleep(_ANNOUNCEMENT_SECONDS)
            yield
        finally:
            self.long_transactions.discard(thread)
