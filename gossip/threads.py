"""How a node's threads start, wait and stop."""

import queue
import threading
import time
from collections.abc import Callable

THREAD_STOP_SECONDS = 0.5
"""Default wait for a thread that was told to end. An idle thread ends at once. One that waits for a hung peer or for
DNS ends when its request times out, which a stop doesn't wait for."""


class Threads:
    """The operating system's threads, and the ways in which they block. The simulation has its own, in virtual time."""

    def new_thread(self, name: str, run: Callable[[], object]) -> threading.Thread:
        """Returns a daemon thread that has not started. Its `start` raises RuntimeError if the system refuses it."""
        return threading.Thread(target=run, name=name, daemon=True)

    def new_event(self) -> threading.Event:
        """Returns an event that is not set."""
        return threading.Event()

    def new_lock(self) -> threading.Lock:
        """Returns a lock whose holder may block."""
        return threading.Lock()

    def new_queue(self) -> queue.SimpleQueue[None]:
        """Returns an empty queue of wake-ups. A timed wait takes less CPU there than for an event."""
        return queue.SimpleQueue()

    def sleep(self, seconds: float) -> None:
        """Blocks the calling thread."""
        time.sleep(seconds)


SYSTEM_THREADS = Threads()


class Daemon:
    """A part with one daemon thread, which runs until `stop`."""

    def __init__(
        self,
        name: str,
        run: Callable[[], None],
        interrupt: Callable[[], object] = lambda: None,
        threads: Threads = SYSTEM_THREADS,
    ) -> None:
        """`run` works until `_stopping` is set. If it sleeps on anything else, `interrupt` must wake it."""
        self._stopping = threads.new_event()
        self._interrupt = interrupt
        self._thread = threads.new_thread(name, run)

    @property
    def alive(self) -> bool:
        """Whether the thread runs."""
        return self._thread.is_alive()

    def start(self) -> None:
        """Starts the thread."""
        self._thread.start()

    def stop(self, timeout: float = THREAD_STOP_SECONDS) -> None:
        """Ends the thread, and waits up to `timeout` seconds for it."""
        self._stopping.set()
        self._interrupt()
        join(self._thread, timeout)


def join(thread: threading.Thread | None, timeout: float) -> None:
    """Waits up to `timeout` seconds for a thread to end. Returns at once if it never started, or is the caller."""
    if thread and thread.is_alive() and thread is not threading.current_thread():
        thread.join(timeout)


def seconds_until(deadline: float, now: Callable[[], float]) -> float:
    """Returns the timeout for a wait that must end by a time on the monotonic clock `now`."""
    return max(0.0, deadline - now())
