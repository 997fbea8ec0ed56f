"""Threads for jobs that may block. They are reused, because starting one takes longer than most requests.

The system may refuse a thread at any time: a pod has a limit on processes, which its containers can't read.

- No job is lost: a job that gets no thread waits for the next free one.
- A pool always has a few threads, so it goes on when others have taken all further threads.
"""

import logging
import math
import threading
from collections import deque
from collections.abc import Callable
from queue import Empty, SimpleQueue

from gossip.net.wake_ups import send_wake_ups

_IDLE_SECONDS = 2.0
"""Seconds without a job after which a thread ends, unless the pool is at its minimum."""

type _Job = Callable[[], object]
_Inbox = SimpleQueue[_Job | None]
"""Where an idle thread waits for a job. None ends the thread."""

log = logging.getLogger("gossipcar.serving")


class ThreadPool:
    """Runs each job on a thread of its own. Thread-safe."""

    def __init__(self, name: str, min_threads: int = 2, max_threads: Callable[[], float] = lambda: math.inf) -> None:
        """`max_threads` returns how many threads fit into memory. A waiting room's leader takes one of the threads."""
        self._name = name
        self._min_threads = min_threads
        self._max_threads = max_threads
        self._lock = threading.Lock()
        self._backlog: deque[_Job] = deque()
        """The jobs that wait for a thread."""
        self._idle: list[_Inbox] = []
        """A stack, so that a light load uses the same few threads, and lets the others end."""
        self._size = 0
        self._is_closed = False

    def start(self) -> None:
        """Starts the threads that the pool always has. Raises RuntimeError if the system refuses one."""
        with self._lock:
            while self._size < self._min_threads:
                inbox = _Inbox()
                threading.Thread(target=self._work, args=(inbox,), name=self._name, daemon=True).start()
                self._size += 1
                self._idle.append(inbox)

    def submit(self, job: _Job) -> None:
        """Has a thread call `job`. Starts at most one thread."""
        with self._lock:
            if self._idle:
                self._idle.pop().put(job)
                return
            self._backlog.append(job)
        self.grow()

    def grow(self) -> None:
        """Starts a thread for the oldest waiting job, if the limits allow it by now."""
        with self._lock:
            if not self._backlog:
                return
            if fits_into_memory := self._size + 1 <= self._max_threads():
                self._size += 1
        if not fits_into_memory:
            _warn("the memory limit")
            return
        try:  # without the lock, because this waits until the thread runs
            threading.Thread(target=self._join_pool, name=self._name, daemon=True).start()
        except RuntimeError:
            with self._lock:
                self._size -= 1
            _warn("the limit on threads (ulimit -u, or pids in a container)")

    def close(self) -> None:
        """Makes each thread end once it is idle."""
        with self._lock:
            self._is_closed = True
            while self._idle:
                self._size -= 1
                self._idle.pop().put(None)

    # The pool's threads

    def _join_pool(self) -> None:
        inbox = _Inbox()
        self._ask_for_job(inbox)
        self._work(inbox)

    def _work(self, inbox: _Inbox) -> None:
        while job := self._await_job(inbox):
            try:
                job()
            except Exception:  # a bug must not cost the pool a thread
                log.exception("connection failed")
            send_wake_ups()
            del job  # an idle thread must not keep its last connection
            self._ask_for_job(inbox)

    def _ask_for_job(self, inbox: _Inbox) -> None:
        with self._lock:
            if self._backlog:
                inbox.put(self._backlog.popleft())
            elif self._is_closed:
                self._size -= 1
                inbox.put(None)
            else:
                self._idle.append(inbox)

    def _await_job(self, inbox: _Inbox) -> _Job | None:
        """Blocks until there is a job. Returns None if the calling thread must end instead."""
        try:
            return inbox.get(timeout=_IDLE_SECONDS if self._size > self._min_threads else None)
        except Empty:
            with self._lock:
                if self._size > self._min_threads and inbox in self._idle:
                    self._idle.remove(inbox)
                    self._size -= 1
                    return None
            return inbox.get()


def _warn(limit: str) -> None:
    extra = {"threads": threading.active_count(), "remedy": f"make the clients' pools smaller, or raise {limit}"}
    log.warning("connections wait, because no more threads can start", extra=extra)
