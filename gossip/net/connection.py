"""The interface between a server and a client's connection, whatever protocol it speaks."""

import math
import socket
import time
from abc import ABC, abstractmethod
from typing import Any, Protocol

from gossip.metrics import RequestMetrics
from gossip.net.limits import SMALL_BODY_BYTES, Limits, MemoryBudgets

RECEIVE_BYTES = 16 * 1024
"""Buffer size while waiting for a request. Most fit, and idle TLS connections keep one each."""


COPIED_BYTES = 16 * 1024
"""Small pieces are joined into writes of up to this size. Larger ones are sent as they are, without a copy: a thousand
clients may ask for the same value, and read nothing."""

TURN_SECONDS = 0.002
"""How long the requests of one connection may run on the event loop before other connections have their turn."""


class Host(Protocol):
    """The part of a server that its connections use."""

    limits: Limits
    requests: RequestMetrics
    memory_budgets: MemoryBudgets
    stopping: bool

    def notify(self, connection: "ClientConnection") -> None:
        """Has the event loop serve a connection although nothing was received. Thread-safe."""

    def update_events(self, connection: "ClientConnection") -> None:
        """Applies a change of `waits_to_read` or `waits_to_write`. Call this on the event loop."""

    def wake_at(self, deadline: float) -> None:
        """Applies a change of a connection's `deadline`. Call this on the event loop."""

    def serve_in_thread(self, connection: "ClientConnection") -> None:
        """Serves a connection, which the event loop must not have, on a worker thread. Thread-safe."""

    def close_connection(self, connection: "ClientConnection") -> None:
        """Closes a connection that the event loop does not have. Thread-safe."""


class ClientConnection(ABC):
    """Reads requests and answers them in order. Only one thread uses it at a time: the event loop or a worker."""

    waits_to_read = True
    waits_to_write = False
    """Whether the event loop serves the connection when its socket has input, and when it has room for output."""
    deadline = math.inf
    """When the event loop serves the connection at the latest, on the monotonic clock. A parked client has one."""

    def __init__(self, client: socket.socket, address: Any, server: Host) -> None:
        client.setblocking(False)
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket = client
        self.address = address
        self.server = server
        self.idle_since: float | None = time.monotonic()
        """When it became idle or began to linger, on the monotonic clock. None from a request until the next sweep."""
        self.lingering = False
        """Whether the last response was made. What still arrives is discarded."""

    @property
    @abstractmethod
    def is_busy(self) -> bool:
        """Whether the connection is in use although the client is silent, such as within a request."""

    @property
    @abstractmethod
    def is_late(self) -> bool:
        """Whether a time limit has passed, so that `serve_ready` must be called although nothing has arrived."""

    @property
    def has_work(self) -> bool:
        """Whether `serve_ready` has something to do without further input."""
        return False

    @property
    def owes_replies(self) -> bool:
        """Whether replies are unsent or wait for acks, so that a stopping server must not just close the connection."""
        return self.waits_to_write or self.deadline < math.inf

    @abstractmethod
    def serve_ready(self) -> None:
        """Answer what has arrived, on the event loop; `flush` sends it. Raises NeedsThread or OSError."""

    @abstractmethod
    def flush(self) -> bool:
        """Send the responses. Returns whether the connection stays open. Raises NeedsThread or OSError."""

    @abstractmethod
    def prepare_for_thread(self) -> None:
        """Call this before a worker thread serves the connection."""

    @abstractmethod
    def serve_blocking(self) -> bool:
        """Continue on a worker thread where the event loop would have blocked. Returns and raises as `flush`."""

    @abstractmethod
    def _send_overloaded(self, message: str) -> None:
        """Queues the protocol's error for a client that should try again later, as the last reply."""

    def reject(self, message: str) -> None:
        """Tells the client to try again later, before any request, and lingers. Raises NeedsThread or OSError."""
        self.lingering = True
        self._send_overloaded(message)
        self.flush()
        self.linger()

    def on_close(self) -> None:  # noqa: B027 - most have nothing to do
        """The connection is closed. Any thread may call this."""

    def linger(self) -> None:
        """Begin a lingering close: end our side, and let the client finish.

        Closing a socket with unread bytes resets the connection, and the client might lose the response (RFC 9112,
        section 9.6).
        """
        self.lingering = True
        self.idle_since = time.monotonic()
        self.socket.shutdown(socket.SHUT_WR)

    def discard_input(self) -> bool:
        """Discard what has arrived during a lingering close. Returns whether to go on."""
        try:
            received = self.socket.recv(SMALL_BODY_BYTES)
        except BlockingIOError:
            return True
        return bool(received)
