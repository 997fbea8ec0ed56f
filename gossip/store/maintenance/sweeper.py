"""The sweeper: the background thread that expires values, frees memory, and promotes cache entries."""

import itertools
import logging
from collections.abc import Callable

from gossip.clock import MICROS, MonotonicSeconds
from gossip.container.allocator import release_free_memory
from gossip.observability import near_limit
from gossip.parsing.prefix_names import describe_prefixes
from gossip.store.store import Store
from gossip.threads import Daemon, Threads

log = logging.getLogger("gossipcar.sweeper")


class Sweeper(Daemon):
    """A thread that sweeps the store at each whole second, and runs promotion passes in between."""

    RELEASE_EVERY = 10
    """Number of sweeps between two attempts to return free memory to the operating system."""

    def __init__(
        self, store: Store, each_second: Callable[[], None], now: Callable[[], MonotonicSeconds], threads: Threads
    ) -> None:
        """Creates the thread without starting it. The thread calls `each_second` after each sweep."""
        self._each_second = each_second
        self._store = store
        self._now = now
        self._has_evicted = self._has_evicted_tags = self._drops_sessions = False
        super().__init__("sweep", self._run, threads=threads)

    def _run(self) -> None:
        sweeps = itertools.count(1)
        sweep_at, renew_at = self._next_second(), 0.0
        while not self._stopping.wait(max(0.0, min(sweep_at, renew_at) - self._now())):
            try:
                if self._now() >= renew_at:
                    renew_at = self._now() + 1
                    renew_at = self._now() + self._store.cache.promote_read_entries()
                if self._now() >= sweep_at:
                    sweep_at = self._next_second()
                    self._store.remove_expired()
                    self._each_second()
                    near_limit.log_new_uses()
                    self._log_first_evictions()
                    if next(sweeps) % self.RELEASE_EVERY == 0:
                        release_free_memory()
            except Exception:  # a bug may cost one round of expiry, but must not end the thread
                log.exception("removing expired keys failed")

    def _log_first_evictions(self) -> None:
        """Logs each kind of eviction only when it begins, because a full cache evicts all the time."""
        census, has_evicted = self._store.census, self._store.cache.evictions > 0
        problem = census.early_eviction_warning
        if problem and not self._drops_sessions:
            log.warning("the map is full, so it drops cached values and sessions", extra={"problem": problem})
        elif has_evicted and not self._has_evicted:
            first = describe_prefixes(prefix for prefix, _ in census.evicted.by_prefix())
            log.info("the map is full, so it evicts cached values", extra={"first": first})
        self._has_evicted, self._drops_sessions = has_evicted, bool(problem)
        if census.evicted_tags and not self._has_evicted_tags:
            self._has_evicted_tags = True
            log.warning("cache tags are evicted", extra={"problem": census.tag_warning})

    def _next_second(self) -> MonotonicSeconds:
        """Returns when the wall clock reaches its next whole second."""
        return self._now() + 1 - self._store.clock.wall() % MICROS / MICROS
