"""The event loop's readiness polling (epoll), for the listening socket and all connections not on a worker thread.

Invariant: only the event loop's thread uses a `Poller`, except for the thread-safe `hand_back`, `notify` and `wake`.
"""

import math
import socket
import threading
import time
from collections import deque
from collections.abc import Collection

from gossip.frontends.connection.polled import PolledConnection
from gossip.net.polling import READ, WRITE, Waker, new_selector
from gossip.net.wake_ups import wake_soon


class Poller:
    """Tells the event loop which connections are ready to be served, and when a new connection can be accepted."""

    def __init__(self, listener: socket.socket) -> None:
        self._returned: deque[PolledConnection] = deque()
        """Connections that worker threads have finished with, and that the event loop must register again."""
        self._notified: deque[PolledConnection] = deque()
        """Connections that have work to do without further input."""
        self._is_waiting = False
        """Whether the event loop is blocked in `wait`, so that `notify` must wake it."""
        self._next_deadline = math.inf
        """Lower bound of all connections' `deadline` values, in monotonic seconds. The next poll must end by then."""
        self._closed = False
        self._lock = threading.Lock()
        self._waker = Waker()
        self.wake = self._waker.wake
        self._waker_number = self._waker.fileno()
        self._listener = listener.fileno()
        self._pause_seconds: float | None = None
        """The timeout of the next poll while accepting is paused; otherwise None."""
        self._connections: dict[int, PolledConnection] = {}
        self._selector = new_selector()
        self._selector.register(self._waker.fileno(), READ)
        self._selector.register(self._listener, READ)

    @property
    def connections(self) -> Collection[PolledConnection]:
        """The registered connections, as a view that follows `add` and `remove`."""
        return self._connections.values()

    def wait(self, seconds: float) -> list[PolledConnection | None]:
        """Waits up to `seconds`, and returns the ready or notified connections. A None item means: call `accept`.

        Without connections, nothing can time out. The wait then has no limit, so that an idle node takes less CPU time.
        """
        limit = seconds if self._connections else None
        if self._pause_seconds is not None:
            limit = seconds = min(seconds, self._pause_seconds)
        if self._next_deadline < math.inf:
            self._notify_due()
            limit = min(seconds, max(0.0, self._next_deadline - time.monotonic()))
        self._is_waiting = True
        if self._notified:  # connections scheduled by `notify` already have work, so the poll must not block
            limit = 0
        events = self._selector.poll(limit)
        self._is_waiting = False
        if self._pause_seconds is not None:
            self._pause_seconds = None
            self._selector.register(self._listener, READ)
        ready = [self._connections.get(number) for number, _ in events if number != self._waker_number]
        if len(ready) < len(events):  # the wake-up socket is readable: a worker may have handed a connection back
            self._add_returned()
        if not self._notified:
            return ready
        notified = [self._notified.popleft() for _ in range(len(self._notified))]
        ready += [each for each in notified if self._connections.get(each.socket.fileno()) is each]
        return [*dict.fromkeys(ready)]  # removes duplicates: a connection can be both readable and passed to `notify`

    def notify(self, connection: PolledConnection) -> None:
        """Schedules a connection on the event loop even though its socket has no new input. Thread-safe."""
        self._notified.append(connection)
        if self._is_waiting:
            wake_soon(self.wake)

    def wake_at(self, deadline: float) -> None:
        """Makes the event loop's `wait` return by a connection's new `deadline`, in seconds on the monotonic clock."""
        self._next_deadline = min(self._next_deadline, deadline)

    def _notify_due(self) -> None:
        now = time.monotonic()
        if now >= self._next_deadline:
            connections = self._connections.values()
            self._notified += (each for each in connections if each.deadline <= now)
            self._next_deadline = min((each.deadline for each in connections if each.deadline > now), default=math.inf)

    def add(self, connection: PolledConnection) -> None:
        """Registers a connection, so that `wait` reports its socket events and its deadline."""
        number = connection.socket.fileno()
        self._connections[number] = connection
        self._selector.register(number, _events(connection))
        self.wake_at(connection.deadline)

    def update(self, connection: PolledConnection) -> None:
        """Re-registers a connection's socket for its current `waits_to_read` and `waits_to_write`."""
        self._selector.modify(connection.socket.fileno(), _events(connection))

    def remove(self, connection: PolledConnection) -> None:
        """Unregisters a connection. Does nothing if the connection is not registered."""
        number = connection.socket.fileno()
        if self._connections.pop(number, None):
            self._selector.unregister(number)

    def hand_back(self, connection: PolledConnection) -> bool:
        """Moves a connection from a worker thread back to the event loop. Thread-safe.

        Returns False if the poller is closed; the caller must then close the connection.
        """
        with self._lock:
            if self._closed:
                return False
            self._returned.append(connection)
        self.wake()
        return True

    def _add_returned(self) -> None:
        """Registers the connections that worker threads have handed back, and schedules any with pending work."""
        self._waker.clear()
        while self._returned:
            connection = self._returned.popleft()
            self.add(connection)
            if connection.has_work:
                self.notify(connection)

    def pause_accepting(self, seconds: float) -> None:
        """Leaves new clients in the listen backlog during the next `wait`, which then takes at most `seconds`."""
        self._pause_seconds = seconds
        self._selector.unregister(self._listener)

    def late(self) -> list[PolledConnection]:
        """Returns the connections whose current request has timed out."""
        return [each for each in self._connections.values() if each.is_timed_out]

    def close(self) -> list[PolledConnection]:
        """Closes the poller. Returns its remaining connections, which the caller must finish or close."""
        with self._lock:
            self._closed = True
        self._selector.close()
        self._waker.close()
        return [*self._connections.values(), *self._returned]


def _events(connection: PolledConnection) -> int:
    return (READ if connection.waits_to_read else 0) | (WRITE if connection.waits_to_write else 0)
