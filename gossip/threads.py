"""The wait with which a `stop` method lets its thread end."""

import threading
import time

JOIN_SECONDS = 0.5
"""Default wait for a thread that was told to end. An idle thread ends at once. One that waits for a hung peer or for
DNS ends when its request times out, which a stop doesn't wait for."""


def join(thread: threading.Thread | None, timeout: float) -> None:
    """Waits up to `timeout` seconds for a thread to end. Returns at once if it never started, or is the caller."""
    if thread and thread.is_alive() and thread is not threading.current_thread():
        thread.join(timeout)


def seconds_until(deadline: float) -> float:
    """Returns the timeout for a wait that must end by a time on the monotonic clock."""
    return max(0.0, deadline - time.monotonic())
