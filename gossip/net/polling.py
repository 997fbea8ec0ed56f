"""How the thread of an event loop sleeps until a socket is ready, and how other threads wake it.

Invariant: an event loop sends its wake-ups for other threads when its turn ends (`wake_after_turn`). A thread that was
woken earlier would compete for the GIL, find only a part of its work, and have to be woken again.
"""

import select
import selectors
import socket
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

_HAS_EPOLL = hasattr(select, "epoll")
READ = selectors.EVENT_READ
WRITE = select.EPOLLOUT if _HAS_EPOLL else selectors.EVENT_WRITE

MAX_SOCKETS = 512 if issubclass(selectors.DefaultSelector, selectors.SelectSelector) else sys.maxsize
"""Number of sockets that one selector can poll. Windows has only `select`, which raises ValueError for more."""


class _PortableSelector(selectors.DefaultSelector):
    """Replaces epoll on systems without it."""

    def poll(self, seconds: float | None) -> list[tuple[int, int]]:
        return [(key.fd, events) for key, events in self.select(seconds)]


def new_selector() -> "select.epoll | _PortableSelector":
    """Returns an object like `select.epoll`. The wrapper in `selectors` costs as much CPU as the system call."""
    return select.epoll() if _HAS_EPOLL else _PortableSelector()


class Waker:
    """A socket pair with which any thread can interrupt another thread's `poll` (the self-pipe trick)."""

    def __init__(self) -> None:
        self._sender, self._receiver = socket.socketpair()
        self._sender.setblocking(False)
        self._receiver.setblocking(False)

    def fileno(self) -> int:
        """Returns the descriptor to poll, which becomes readable after `wake`."""
        return self._receiver.fileno()

    def wake(self) -> None:
        """Makes the polling thread's current or next poll return. Does not block."""
        try:
            self._sender.send(b"\0")
        except OSError:
            pass  # if the wake-up socket is full, the poll returns anyway; if it is closed, no thread polls

    def clear(self) -> None:
        """Consumes pending wake-ups, so that the next poll blocks again."""
        try:
            self._receiver.recv(4096)
        except BlockingIOError:
            pass

    def close(self) -> None:
        self._sender.close()
        self._receiver.close()


class _ThreadState(threading.local):
    wake_ups: dict[Callable[[], object], None] | None = None
    """The set of the wake-ups that the current turn has asked for; None on a thread that has no turns."""


_thread = _ThreadState()


def wake_after_turn(wake: Callable[[], object]) -> None:
    """Calls `wake` once when the turn of the calling event loop ends. Any other thread calls it now."""
    if (wake_ups := _thread.wake_ups) is None:
        wake()
    else:
        wake_ups[wake] = None


@contextmanager
def taking_turns() -> Iterator[Callable[[], None]]:
    """Makes the calling thread an event loop. Yields the function that ends a turn; call it before each sleep."""
    wake_ups: dict[Callable[[], object], None] = {}

    def end_turn() -> None:
        while wake_ups:
            wake_ups.popitem()[0]()

    _thread.wake_ups = wake_ups
    try:
        yield end_turn
    finally:
        _thread.wake_ups = None
        end_turn()
