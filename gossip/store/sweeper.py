"""Housekeeping for the store's memory: a thread that removes what has expired, and entries that the garbage collector
need not scan."""

import itertools
import logging
import threading
import time
from collections.abc import Callable
from contextlib import suppress

from gossip.clock import MICROS
from gossip.store.store import Store

log = logging.getLogger("gossipcar.sweeper")


class Sweeper:
    """A thread that calls `Store.remove_expired` at each whole second, when deadlines pass, and
    `LruEvictor.renew_used`."""

    RELEASE_EVERY = 10
    """Sweeps after which the process gives free memory back to the system."""

    def __init__(self, store: Store, each_second: Callable[[], None] = lambda: None) -> None:
        """`each_second` is called after each sweep."""
        self._each_second = each_second
        self._store = store
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="sweep", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        """Ends the thread soon, without waiting for it."""
        self._stopping.set()

    @property
    def alive(self) -> bool:
        return self._thread.is_alive()

    def _run(self) -> None:
        sweeps, has_evicted = itertools.count(1), False
        sweep_at, renew_at = self._next_second(), 0.0
        while not self._stopping.wait(max(0.0, min(sweep_at, renew_at) - time.monotonic())):
            try:
                if time.monotonic() >= renew_at:
                    renew_at = time.monotonic() + 1
                    renew_at = time.monotonic() + self._store.cache.renew_used()
                if time.monotonic() >= sweep_at:
                    sweep_at = self._next_second()
                    self._store.remove_expired()
                    self._each_second()
                    if self._store.cache.evictions and not has_evicted:
                        has_evicted = True  # once, because a cache goes on like that
                        log.warning("the map is full, so it drops cached values and sessions; see MAX_STORE_BYTES")
                    if next(sweeps) % self.RELEASE_EVERY == 0:
                        _release_free_memory()
            except Exception:  # our own mistake: it may cost a sweep, never the thread
                log.exception("removing expired keys failed")

    def _next_second(self) -> float:
        """When the next whole second of the wall clock begins, on the monotonic clock."""
        return time.monotonic() + 1 - self._store.clock.wall() % MICROS / MICROS


def _release_free_memory() -> None:
    """Returns freed memory to the system, which glibc would keep after a burst.

    This takes about 0.1 ms, and a little for each page. Other C libraries neither have nor need the call.
    """
    with suppress(ImportError, OSError, TypeError, AttributeError):
        import ctypes

        ctypes.CDLL(None).malloc_trim(ctypes.c_size_t(0))
