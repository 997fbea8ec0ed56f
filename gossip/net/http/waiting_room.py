"""Where the connections of an HTTP port wait without a thread: for their next request, and then for their turn.

This is the leader/followers pattern. One thread of the pool, the *leader*, polls the connections, and serves those with
input one after the other. If a request is `about_to_block`, it keeps that thread, and another one becomes the leader.
So a short request needs no switch between threads, and threads grow only with the requests that block.

- Requests start in the order in which the selector reports them. On Linux, that is the order of their arrival,
  except that a connection joins only once it is accepted, and that one from the previous poll keeps its place.
- A turn is one request, so a long pipeline delays no other connection.
- A request's latency begins at the poll that reports it. After a late poll, Linux is asked when the request arrived.
- The room reads and parses nothing. It gives no mutual exclusion: handlers must be thread-safe.
"""

import threading
import time
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

from gossip.clock import MonotonicSeconds
from gossip.net.blocking import call_before_blocking
from gossip.net.http.connection import Connection
from gossip.net.polling import MAX_SOCKETS, READ, SELECTOR_IS_THREAD_SAFE, Waker, new_selector
from gossip.net.thread_pool import ThreadPool
from gossip.net.wake_ups import send_wake_ups

_STUCK_SECONDS = 0.1
"""Seconds after which a request counts as blocking, although it hasn't said so."""

_LONG_QUEUE, _SLICE_SECONDS = 16, 0.0005
"""While over 16 connections are queued, the leader yields the GIL every 0.5 ms, so that peers get their acks."""

_LATE_SECONDS, _LATE_SECONDS_PER_EVENT = 0.002, 0.0002
"""A poll is late if the turns before it took over 2 ms, plus 0.2 ms for each connection that it reports. So asking for
the times of arrival adds about 1 percent to the leader's work at most."""

type Serve = Callable[[Any, Any], object]
"""Gets a connection and its address. Gives the connection its turn, and then passes it to `add` or to `remove`."""


class WaitingRoom:
    """The waiting connections of one port, at all its addresses. Thread-safe."""

    def __init__(self, threads: ThreadPool) -> None:
        self.threads = threads
        self._lock = threading.Lock()
        self._idle: dict[int, tuple[Connection, Serve]] = {}
        """The connections that wait for input, by their file descriptors."""
        self._registered: set[int] = set()
        """The file descriptors in the selector. One stays there during its turn, which saves two system calls."""
        self._due: deque[tuple[Connection, Serve]] = deque()
        """The connections that need a turn which no poll would report. They join the queue at the next poll."""
        self._queue: deque[tuple[Connection, Serve]] = deque()
        """The connections that get a turn before the next poll."""
        self._turn: dict[int, Connection] = {}
        """During a turn, the ID of the leader's thread with its connection. The leader goes on only if it pops the
        entry itself, before `_replace` does."""
        self._seen_turn_at: MonotonicSeconds | None = None
        """When `replace_stuck_leader` first saw the current turn."""
        self._polled_at: MonotonicSeconds = 0.0
        self._is_open = self._is_closing = False

    def open(self) -> None:
        """Starts the first leader, unless the room is open. Raises RuntimeError if the system refuses a thread."""
        if not self._is_open:
            self.threads.start()
            self._selector, self._waker = new_selector(), Waker()
            self._selector.register(self._waker.fileno(), READ)
            self._is_open = True
            self.threads.submit(self._lead)

    def close_when_empty(self) -> None:
        """Makes the leader end after the last connection. Connections that were told to end get their turn now."""
        self.queue_overdue()
        with self._lock:
            if self._is_open:
                self._is_closing = True
                self._waker.wake()

    def add(self, connection: Connection, serve: Serve) -> None:
        """Calls `serve` once, on a thread of the pool, when the connection probably has input, or is overdue."""
        number = connection.number
        with self._lock:
            if not self._is_open or (number not in self._registered and len(self._registered) + 1 >= MAX_SOCKETS):
                self.threads.submit(partial(_wait_on_thread, connection, serve))
            elif connection.has_buffered_request() or connection.is_ending:
                self._due.append((connection, serve))
                if not self._turn:
                    self._waker.wake()
            else:
                if number not in self._registered:
                    self._register(number)
                self._idle[number] = connection, serve

    def remove(self, connection: Connection) -> None:
        """Stops polling a connection during its turn. Call this before its socket is closed."""
        with self._lock:
            self._unregister(connection.number)

    def queue_overdue(self) -> None:
        """Gives a turn to the connections whose wait is over, so that they close. Call this regularly."""
        now = time.monotonic()
        with self._lock:
            if overdue := [number for number, (connection, _) in self._idle.items() if connection.is_overdue(now)]:
                self._due.extend(map(self._idle.pop, overdue))
                self._waker.wake()

    def replace_stuck_leader(self) -> None:
        """Lets another thread lead if the current turn was already running at an earlier call. Call this regularly.

        Two calls must see the turn, so that a pause of the process doesn't count as a stuck request.
        """
        seen_at, now = self._seen_turn_at, time.monotonic()
        if seen_at is None:
            self._seen_turn_at = now
        elif now - seen_at >= _STUCK_SECONDS:
            for leader in self._turn.copy():
                self._replace(leader)

    def _replace(self, leader: int) -> None:
        """Lets another thread lead, if the thread `leader` still does. That thread goes on with its request."""
        if connection := self._turn.pop(leader, None):
            if not SELECTOR_IS_THREAD_SAFE:  # the socket must not close during the next leader's poll
                with self._lock:
                    if connection.number not in self._idle:
                        self._unregister(connection.number)
            self.threads.submit(self._lead)

    # The leader's thread

    def _lead(self) -> None:
        leader = threading.get_ident()
        call_before_blocking(partial(self._replace, leader))
        is_leading, yield_at = True, time.monotonic() + _SLICE_SECONDS
        try:
            while is_leading and (self._queue or self._fill_queue()):
                if len(self._queue) > _LONG_QUEUE and time.monotonic() >= yield_at:
                    send_wake_ups()
                    time.sleep(0)
                    yield_at = time.monotonic() + _SLICE_SECONDS
                connection, serve = self._queue.popleft()
                self._seen_turn_at, self._turn[leader] = None, connection
                try:
                    serve(connection, connection.address)
                finally:
                    is_leading = self._turn.pop(leader, None) is not None
        except Exception:
            if is_leading:  # a bug must not leave the port without a leader
                self.threads.submit(self._lead)
            raise

    def _fill_queue(self) -> bool:
        """Blocks until a connection is queued. Returns False if the room has closed instead."""
        send_wake_ups()
        while not self._queue:
            if self._is_closing and self._close_if_empty():
                return False
            busy_seconds = time.monotonic() - self._polled_at
            events = self._selector.poll(0 if self._due else None)
            self._polled_at = now = time.monotonic()
            poll_event = now, busy_seconds > _LATE_SECONDS + _LATE_SECONDS_PER_EVENT * len(events)
            with self._lock:
                self._queue, self._due = self._due, self._queue
                for number, _ in events:
                    if waiting := self._idle.pop(number, None):
                        waiting[0].note_input(poll_event)
                        self._queue.append(waiting)
                    elif number == self._waker.fileno():
                        self._waker.clear()
                    else:  # its turn goes on, and each poll would report it again
                        self._unregister(number)
        return True

    def _close_if_empty(self) -> bool:
        with self._lock:
            if not (self._idle or self._due):
                self._is_open = False
                self._registered.clear()
                self._selector.close()
                self._waker.close()
            return not self._is_open

    # With the lock held

    def _register(self, number: int) -> None:
        self._selector.register(number, READ)
        self._registered.add(number)
        if not SELECTOR_IS_THREAD_SAFE:
            self._waker.wake()

    def _unregister(self, number: int) -> None:
        if number in self._registered:
            self._registered.remove(number)
            self._selector.unregister(number)


def _wait_on_thread(connection: Connection, serve: Serve) -> None:
    """Stands in for a room that has closed, or whose selector is full, as on Windows."""
    connection.await_input()
    serve(connection, connection.address)
