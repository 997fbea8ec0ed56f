"""Lets the clients' short requests run one after the other, in the order of their arrival.

The GIL runs them one at a time anyway. But hundreds of threads that wait for the GIL waste CPU, and a peer's push or a
health check would have to compete with each of them. In the turnstile's queue, they sleep.
"""

import threading

from gossip.net.wake_ups import defer_wake_ups, defers_wake_ups

_TIMEOUT_PER_WAITER_SECONDS = 0.001
"""Seconds for which a request waits for each one ahead of it. So a slow request delays the others only briefly."""


class Turnstile:
    """A queue lock, in which each thread waits for its predecessor. Thread-safe.

    It orders requests for speed only: nothing may rely on it for exclusion.
    """

    def __init__(self) -> None:
        self.waiting = 0
        self._last = threading.Lock()
        """Held by the thread that has come last, until it leaves."""

    def enter(self) -> None:
        """Blocks until it is the calling thread's turn. Its next `send_wake_ups` leaves the turnstile."""
        if defers_wake_ups():  # it has entered already
            return
        own = threading.Lock()
        own.acquire()
        previous, self._last = self._last, own
        if previous.locked():
            self.waiting += 1
            previous.acquire(timeout=self.waiting * _TIMEOUT_PER_WAITER_SECONDS)
            self.waiting -= 1
        defer_wake_ups(own.release)
