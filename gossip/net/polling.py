"""How a thread sleeps until one of many sockets is ready, and how other threads wake it."""

import select
import selectors
import socket
import sys

READ = selectors.EVENT_READ
WRITE: int = getattr(select, "EPOLLOUT", selectors.EVENT_WRITE)

MAX_SOCKETS = 512 if issubclass(selectors.DefaultSelector, selectors.SelectSelector) else sys.maxsize
"""Number of sockets that one selector can poll. Windows has only `select`, which raises ValueError for more."""

SELECTOR_IS_THREAD_SAFE = hasattr(select, "epoll")
"""Whether a poll that has begun follows when other threads register and unregister sockets."""


class _PortableSelector(selectors.DefaultSelector):
    """Replaces epoll on systems without it."""

    def poll(self, seconds: float | None) -> list[tuple[int, int]]:
        """Returns each ready file descriptor once, with its events. kqueue reports reading and writing apart."""
        ready: dict[int, int] = {}
        for key, events in self.select(seconds):
            ready[key.fd] = ready.get(key.fd, 0) | events
        return [*ready.items()]


def new_selector() -> _PortableSelector:
    """Returns an object like `select.epoll`. The wrapper in `selectors` costs as much CPU as the system call."""
    return getattr(select, "epoll", _PortableSelector)()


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
