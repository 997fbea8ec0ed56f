"""The threads that serve connections. They are reused, because starting one takes longer than most requests.

The system may refuse a thread at any time: a pod has a limit on processes, which its containers can't read. A pool
at its own maximum acts as if the system had refused.

- No job is lost: a job that gets no thread waits for the next free one. The pool's last thread never ends.
- Spare threads: the clients' pool grows only while the system has room for further threads beside it. So peers, health
  checks and the stop still get theirs.
"""

import logging
import math
import queue
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from gossip.clock import MonotonicSeconds

_MAX_IDLE_THREADS = 32
_IDLE_SECONDS = 5.0

_LIMITED_SECONDS = 10.0
"""Seconds after a refused thread for which the pool counts as limited."""

log = logging.getLogger("gossipcar.serving")


class ThreadPool:
    """Runs each job on a thread of its own. Thread-safe."""

    def __init__(
        self, name: str, count_spare: Callable[[], int] = lambda: 0, max_threads: Callable[[], float] = lambda: math.inf
    ) -> None:
        """`count_spare` returns how many threads to leave to the rest of the process; the pool leaves no more than its
        own size. `max_threads` returns how many fit into memory."""
        self._name = name
        self._count_spare = count_spare
        self._max_threads = max_threads
        self._jobs: queue.SimpleQueue[Callable[[], object] | None] = queue.SimpleQueue()
        self._threads = 0
        self._free = 0
        """The number of idle threads. It is negative while jobs wait for a thread."""
        self.is_limited = False
        """Whether the system has lately refused a thread. `grow` resets it."""
        self._limited_until: MonotonicSeconds = -math.inf
        self._size_at_refusal = 0
        self._is_closed = False
        self._lock = threading.Lock()
        self._growing = threading.Lock()

    @property
    def is_exhausted(self) -> bool:
        """Whether a job waits, because the system has refused its thread."""
        return self._free < 0 and self.is_limited

    def start(self) -> None:
        """Starts the first thread, unless the pool has one. Raises RuntimeError if the system refuses it."""
        if not self._threads:
            self._start_thread()

    def submit(self, job: Callable[[], object]) -> None:
        """Has a thread call `job`, which must not raise."""
        with self._lock:
            self._free -= 1
            self._jobs.put(job)
        self.grow()

    def grow(self) -> None:
        """Starts threads for the jobs that wait, as far as the system allows."""
        self.is_limited = time.monotonic() < self._limited_until
        while self._free < 0 and self._growing.acquire(blocking=False):  # otherwise, its holder sees the job
            try:
                if not self._add_threads():
                    return
            finally:
                self._growing.release()

    def close(self) -> None:
        """Makes each thread end once it is idle."""
        with self._lock:
            self._is_closed = True
            while self._free > 0:
                self._free -= 1
                self._threads -= 1
                self._jobs.put(None)

    def _add_threads(self) -> bool:
        """Starts a batch of threads, so that they share one probe for the spare ones. Returns whether it has."""
        spare, room = min(self._threads, self._count_spare()), self._max_threads() - self._threads
        if spare and self.is_limited and self._threads >= self._size_at_refusal:
            return False  # each probe briefly occupies the spare threads
        if room < 1:
            self._note_refusal("raise the memory limit")
            return False
        try:
            with _holding_threads(spare):
                for _ in range(int(min(max(1, spare), _MAX_IDLE_THREADS, room))):
                    self._start_thread()
        except RuntimeError:
            self._note_refusal("raise the limit on threads (ulimit -u, or pids in a container)")
            return False
        return True

    def _note_refusal(self, remedy: str) -> None:
        """Notes that a thread was refused, and names the remedy."""
        self.is_limited, self._limited_until = True, time.monotonic() + _LIMITED_SECONDS
        self._size_at_refusal = self._threads
        extra = {"threads": threading.active_count(), "remedy": f"make the clients' pools smaller, or {remedy}"}
        log.warning("connections wait, because no more threads can start", extra=extra)

    def _start_thread(self) -> None:
        threading.Thread(target=self._work, name=self._name, daemon=True).start()
        with self._lock:
            self._threads += 1
            self._free += 1

    def _work(self) -> None:
        while job := self._next_job():
            job()
            del job  # an idle thread must not keep its last connection
            with self._lock:
                if self._free >= (0 if self._is_closed else _MAX_IDLE_THREADS):
                    self._threads -= 1
                    return
                self._free += 1

    def _next_job(self) -> Callable[[], object] | None:
        """Blocks until there is a job. Returns None if the calling thread must end instead."""
        while True:
            try:
                return self._jobs.get(timeout=_IDLE_SECONDS)
            except queue.Empty:
                with self._lock:
                    if self._free > 0 and self._threads > (0 if self._is_closed else 1):
                        self._free -= 1
                        self._threads -= 1
                        return None


@contextmanager
def _holding_threads(count: int) -> Iterator[None]:
    """Occupies `count` of the system's threads during the `with` block. Raises RuntimeError if it has fewer."""
    done, threads = threading.Event(), []
    try:
        for _ in range(count):
            thread = threading.Thread(target=done.wait, name="spare", daemon=True)
            thread.start()
            threads.append(thread)
        yield
    finally:
        done.set()
        for thread in threads:
            thread.join()
