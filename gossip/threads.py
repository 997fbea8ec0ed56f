"""How a node's long-lived threads start and stop."""

import threading
import time
from collections.abc import Callable

JOIN_SECONDS = 0.5
"""Default wait for a thread that was told to end. An idle thread ends at once. One that waits for a hung peer or for
DNS ends when its request times out, which a stop doesn't wait for."""


class Daemon:
    """A part with one daemon thread, which runs until `stop`."""

    def __init__(self, name: str, run: Callable[[], None], interrupt: Callable[[], object] = lambda: None) -> None:
        """`run` works until `_stopping` is set. If it sleeps on anything else, `interrupt` must wake it."""
        self._stopping = threading.Event()
        self._interrupt = interrupt
        self._thread = threading.Thread(target=run, name=name, daemon=True)

    @property
    def alive(self) -> bool:
        """Whether the thread runs."""
        return self._thread.is_alive()

    def start(self) -> None:
        """Starts the thread."""
        self._thread.start()

    def stop(self, timeout: float = JOIN_SECONDS) -> None:
        """Ends the thread, and waits up to `timeout` seconds for it."""
        self._stopping.set()
        self._interrupt()
        join(self._thread, timeout)


def join(thread: threading.Thread | None, timeout: float) -> None:
    """Waits up to `timeout` seconds for a thread to end. Returns at once if it never started, or is the caller."""
    if thread and thread.is_alive() and thread is not threading.current_thread():
        thread.join(timeout)


def seconds_until(deadline: float) -> float:
    """Returns the timeout for a wait that must end by a time on the monotonic clock."""
    return max(0.0, deadline - time.monotonic())
