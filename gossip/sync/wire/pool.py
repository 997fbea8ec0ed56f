"""A pool of blocking HTTP connections to peers, for gossip rounds and probes. Pushes use other connections.

- Ended connections: a pooled connection may have ended, for example because the peer has restarted. If it ends without
  a response, the caller sends the request again on a new one. Receiving an entry twice does no harm.
- Few and short-lived: a peer closes idle connections after 5 s, so the pool closes them sooner. It reuses a connection
  for 10 s at most, so that a renewed certificate takes effect, and another node is reached if several share an address.
- One deadline: it covers the whole response. `http.client` limits only each single read, so a peer that sends one byte
  per second could block a thread for days.
"""

import socket
import ssl
import threading
import time
from collections.abc import Callable
from contextlib import closing
from typing import TypeVar

from gossip.net.body import receive_body
from gossip.parsing.address import Address
from gossip.sync.wire.dialer import Dialer
from gossip.sync.wire.http_heads import ResponseHead, body_length, parse_head
from gossip.sync.wire.messages import LARGE_MESSAGE_BYTES, SECONDS_PER_BYTE
from gossip.sync.wire.sockets import READ, WRITE, ready_sockets

T = TypeVar("T")
R = TypeVar("R")

IDLE_SECONDS = 4.0
"""Seconds for which a connection to a peer may be idle and still be reused."""

MAX_AGE = 10.0
"""Seconds from its opening after which a pooled connection is no longer reused."""

MAX_IDLE = 16
"""Maximum number of idle connections in the pool. In a large cluster, each node also holds about as many incoming
ones."""

RECEIVE_BYTES = 16 * 1024
"""Bytes that are read from a peer's socket at a time. It is the size of a TLS record, so TLS buffers nothing."""


class ConnectionEnded(Exception):
    """The peer closed a connection while it was idle, so the request has not reached the peer."""


class PeerConnection:
    """A connection to a peer, for one request at a time."""

    def __init__(self, address: Address, connected: socket.socket) -> None:
        """Wraps `connected`, a non-blocking socket that is already connected to the peer at `address`."""
        self.address = address
        self.is_reusable = True
        """Whether the last response was read completely, and the peer keeps the connection open."""
        self.was_idle = False
        """Whether the connection has been in the pool, so that the peer may have closed it."""
        self._opened = time.monotonic()
        self.keep_until = 0.0
        """Until when the pool may hand the connection out again, in seconds on the monotonic clock."""
        self._socket = connected
        self._deadline = 0.0
        """When the current response must be complete, in seconds on the monotonic clock."""

    def request(self, request: bytes, deadline: float, limit: int) -> tuple[ResponseHead, bytes]:
        """Sends a request to the peer, and returns the response's head and its body of up to `limit` bytes.

        Blocks until `deadline` (monotonic seconds) at the latest, plus the time for a large request or response.
        Raises ConnectionEnded if the peer had closed the idle connection, OSError, or ValueError if the response isn't
        valid.
        """
        self.is_reusable, self._deadline = False, deadline
        self._allow_time_for(len(request))
        try:
            unsent = memoryview(request)
            while unsent:
                unsent = unsent[self._call(self._socket.send, unsent, WRITE) :]
            received = self._receive()
        except OSError as error:
            if self.was_idle and not isinstance(error, TimeoutError):
                raise ConnectionEnded from error
            raise
        head, received = self._read_head(received)
        while head.status < 200:  # an interim response, such as 100 Continue
            head, received = self._read_head(received)
        length = body_length(head, limit)
        if head.status != 200:
            return head, self._read_error(received, length)
        self._allow_time_for(length)
        body = self._read_body(received, length)
        self.is_reusable = head.keeps_alive and len(received) <= length
        return head, body

    def begin_idling(self) -> None:
        """Notes that the connection enters the pool, and computes `keep_until`."""
        self.was_idle = True
        self.keep_until = min(time.monotonic() + IDLE_SECONDS, self._opened + MAX_AGE)

    def close(self) -> None:
        self._socket.close()

    def _allow_time_for(self, message_bytes: int) -> None:
        if message_bytes > LARGE_MESSAGE_BYTES:
            self._deadline += SECONDS_PER_BYTE * message_bytes

    def _call(self, method: Callable[[T], R], argument: T, event: int) -> R:
        """Calls a socket's `method` with `argument`. While it would block, waits for `event` (readable or writable)."""
        while True:
            try:
                return method(argument)
            except ssl.SSLWantReadError:
                event = READ
            except ssl.SSLWantWriteError:
                event = WRITE
            except BlockingIOError:
                pass
            left = self._deadline - time.monotonic()
            if left <= 0 or not ready_sockets((self._socket.fileno(),), event, left):
                raise TimeoutError("timed out")

    def _receive(self) -> bytes:
        received = self._call(self._socket.recv, RECEIVE_BYTES, READ)
        if not received:
            raise ConnectionError("the connection was closed")
        return received

    def _read_head(self, received: bytes) -> tuple[ResponseHead, bytes]:
        """Returns the HTTP response head that begins with the bytes received so far, and the bytes that have arrived
        after it."""
        while (head := parse_head(received)) is None:
            received += self._receive()
        return head, received[head.size :]

    def _read_body(self, received: bytes, length: int) -> bytes:
        """Returns a body of `length` bytes that begins with the bytes received so far."""
        if length <= len(received):
            return received[:length]
        return receive_body(received, length, self._receive_into)

    def _receive_into(self, missing: memoryview) -> int:
        count = self._call(self._socket.recv_into, missing, READ)
        if not count:
            raise OSError(f"it ends {len(missing)} bytes too early")
        return count

    def _read_error(self, received: bytes, length: int) -> bytes:
        """Returns the text of an error response; no bytes if the text doesn't arrive, since the status says enough."""
        try:
            return self._read_body(received, length)
        except (OSError, ValueError):
            return b""


def get(
    dialer: Dialer, address: Address, path: str, timeout: float, limit: int, headers: str = ""
) -> tuple[ResponseHead, bytes]:
    """Returns the head and up to `limit` bytes of the response to one GET. Raises PeerFault, OSError or ValueError.

    `headers` are further lines of the request, with their line ends.
    """
    request = f"GET {path} HTTP/1.1\r\nHost: {address}\r\n{headers}Connection: close\r\n\r\n".encode()
    with closing(PeerConnection(address, dialer.connect(address, timeout))) as connection:
        return connection.request(request, time.monotonic() + timeout, limit)


def get_plain(address: Address, path: str, timeout: float, limit: int, headers: str = "") -> tuple[ResponseHead, bytes]:
    """Returns the response to one `get` without TLS."""
    return get(Dialer(), address, path, timeout, limit, headers)


class ConnectionPool:
    """The idle connections that were used last. Safe to use from any thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._idle: list[PeerConnection] = []
        """The idle connections to peers, in the order in which they were returned to the pool."""

    def take(self, address: Address) -> PeerConnection | None:
        """Removes and returns an idle connection to a peer; None if there is none."""
        with self._lock:
            self._close_unusable()
            for connection in reversed(self._idle):
                if connection.address == address:
                    self._idle.remove(connection)
                    return connection
        return None

    def give_back(self, connection: PeerConnection) -> None:
        """Keeps a connection for a later request if it is reusable, and closes it otherwise."""
        if not connection.is_reusable:
            connection.close()
            return
        connection.begin_idling()
        with self._lock:
            self._idle.append(connection)
            self._close_unusable()

    def _close_unusable(self) -> None:
        now = time.monotonic()
        usable = [connection for connection in self._idle if connection.keep_until > now][-MAX_IDLE:]
        for connection in self._idle:
            if connection not in usable:
                connection.close()
        self._idle = usable
