"""The interface between the event loop of `server.py` and a client's connection."""

import math
import socket
import time
from abc import ABC, abstractmethod
from typing import Any, Protocol

from gossip.clock import MonotonicSeconds
from gossip.net.limits import SMALL_BODY_BYTES, Limits, MemoryBudgets
from gossip.observability.metrics import RequestMetrics

TURN_SECONDS = 0.002
"""Seconds for which one connection's commands may run on the event loop before other connections are served."""


class Host(Protocol):
    """The part of a server that its connections use."""

    limits: Limits
    requests: RequestMetrics
    memory_budgets: MemoryBudgets
    stopping: bool

    def notify(self, connection: PolledConnection) -> None:
        """Schedules a connection on the event loop even though its socket has no new input. Thread-safe."""

    def update_events(self, connection: PolledConnection) -> None:
        """Makes the poller follow the connection's current `waits_to_read` and `waits_to_write`. Event loop only."""

    def wake_at(self, deadline: float) -> None:
        """Makes the event loop wake up by a connection's new `deadline` (monotonic seconds). Event loop only."""


class PolledConnection(ABC):
    """One client's connection, which answers requests in order.

    Only one thread uses a connection at a time: the event loop or a worker thread.
    """

    is_unused = False
    """Matters only to a server that queues clients (`gossip.net.capacity`)."""
    waits_to_read = True
    """Whether the event loop serves the connection when its socket is readable."""
    waits_to_write = False
    """Whether the event loop serves the connection when its socket is writable; set while output is unsent."""
    deadline = math.inf
    """Monotonic time, in seconds, at which the event loop serves the connection even without socket activity. Finite
    while a request waits with a timeout, for example for acks."""

    def __init__(self, client: socket.socket, address: Any, server: Host) -> None:
        client.setblocking(False)
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket = client
        self.address = address
        self.server = server
        self.idle_since: float | None = time.monotonic()
        """Monotonic time, in seconds, at which the connection became idle or began its lingering close. A command
        resets it to None, and the server's next sweep sets it again."""
        self.lingering = False
        """Whether the connection is in a lingering close: its final response is queued or sent, and further input is
        discarded."""

    @property
    @abstractmethod
    def is_busy(self) -> bool:
        """Whether the connection must not be evicted, for example because a command is in progress."""

    @property
    @abstractmethod
    def is_timed_out(self) -> bool:
        """Whether a request has timed out, so that the server must call `serve_ready` even without new input."""

    @property
    @abstractmethod
    def has_work(self) -> bool:
        """Whether `serve_ready` has something to do without further input."""

    @property
    def has_pending_replies(self) -> bool:
        """Whether replies are unsent or wait for acks, so that a stopping server must not just close the connection."""
        return self.waits_to_write or self.deadline < math.inf

    @abstractmethod
    def serve_ready(self) -> None:
        """Handles the received requests without blocking, and buffers their responses for `flush`.

        Runs on the event loop. Raises NeedsThread or OSError.
        """

    @abstractmethod
    def flush(self) -> bool:
        """Sends the buffered responses. Returns whether the connection stays open. Raises NeedsThread or OSError."""

    @abstractmethod
    def serve_blocking(self) -> bool:
        """Continues, on a worker thread, the request that would have blocked the event loop.

        Returns whether the connection stays open. Raises OSError.
        """

    @abstractmethod
    def _send_overloaded(self, message: str) -> None:
        """Queues the protocol's error for a client that should try again later, as the last reply."""

    def reject(self, message: str) -> None:
        """Refuses a new connection: sends a "try again later" error and begins a lingering close.

        Raises NeedsThread or OSError.
        """
        self.lingering = True
        self._send_overloaded(message)
        self.flush()
        self.linger()

    @property
    def is_slow_to_close(self) -> bool:
        """Whether `on_close` needs a worker thread."""
        return False

    @abstractmethod
    def on_close(self) -> None:
        """Releases the protocol's resources when the server closes the connection. May run on any thread."""

    def has_input(self) -> bool:
        """Returns whether the socket holds received bytes. Consumes none, and doesn't block."""
        try:
            return bool(self.socket.recv(1, socket.MSG_PEEK))
        except OSError:
            return False

    def measure_idle_seconds(self, now: MonotonicSeconds) -> float:
        """Returns for how long the connection has been idle or lingering. The first call after a command returns 0."""
        if self.is_busy and not self.lingering:
            return 0.0
        if self.idle_since is None:
            self.idle_since = now
        return now - self.idle_since

    def linger(self) -> None:
        """Begins a lingering close: shuts down the sending side, and lets the client finish sending.

        Closing a socket with unread bytes resets the connection, and the client might lose the response (RFC 9112,
        section 9.6).
        """
        self.lingering = True
        self.idle_since = time.monotonic()
        self.socket.shutdown(socket.SHUT_WR)

    def discard_input(self) -> bool:
        """Reads and discards input during a lingering close. Returns False once the client has closed its side."""
        try:
            received = self.socket.recv(SMALL_BODY_BYTES)
        except BlockingIOError:
            return True
        return bool(received)
