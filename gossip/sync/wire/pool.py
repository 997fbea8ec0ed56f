"""HTTP connections to peers, which stay open between requests.

Connecting for each message takes both nodes several times as long as a small message itself. So a connection is kept
for the next one:

- It may end at any time, for example because the peer has restarted. So if a kept connection ends without an answer,
  the request is sent again on a new one. Receiving an entry twice does no harm.
- A peer closes connections that were idle for 5 s, and accepts 64. So this node closes its own sooner, and keeps only a
  few: if there are hundreds of peers, the next message probably goes to another one.
- A connection is kept for 10 s at most. So nodes soon use a new certificate, and soon reach another node if several
  share an address.

Time limits follow the distance to each peer, measured by how long connecting took. A request to a distant peer takes
several round trips, however quick the peer is.

This module reads the answers itself, because `http.client` takes several times as long. `http.client` also limits only
each wait for bytes, so a peer that sends one byte a second could block a thread for days. Here, one deadline covers the
whole answer.
"""

import errno
import re
import socket
import ssl
import threading
import time
from collections.abc import Callable
from typing import NamedTuple, TypeVar

from gossip.address import Address
from gossip.bounded import BoundedDict
from gossip.security.signing import SIGNATURE_HEADER
from gossip.sync.wire.codec import CODING
from gossip.sync.wire.http_heads import match_confirmation
from gossip.sync.wire.messages import CertificateExpired, PeerNotRunning, PeerSilent, PeerUnreachable, TlsFailed
from gossip.sync.wire.sockets import READ, WRITE, ready_sockets

T = TypeVar("T")
R = TypeVar("R")

IDLE_SECONDS = 4.0
"""How long an idle connection may be used again."""

MAX_AGE = 10.0
"""Seconds after which a connection is no longer kept."""

MAX_IDLE = 16
"""Idle connections that a node keeps. In a large cluster, about as many lead to each node."""

CONNECT_SECONDS = 0.25
"""How long to wait for a connection to a peer whose distance is unknown."""

CONNECT_ROUND_TRIPS = 3
"""The same for other peers. The kernel accepts connections at once, however busy the peer is. So an address that takes
longer probably belongs to a pod that has gone."""

MIN_CONNECT_SECONDS, MAX_CONNECT_SECONDS = 0.05, 0.6

REQUEST_ROUND_TRIPS = 10
"""Round trips of a request: one to connect, up to two for TLS, and seven to send 1 MiB, because TCP starts slowly."""

MAX_TRAVEL_SECONDS = 3.0
"""The longest time added to a request, because a faulty peer can accept connections as slowly as it likes."""

DISTANT_SECONDS = 0.02
"""Peers within one region are nearer than that."""

_MAX_ADDRESSES = 10_000
"""Addresses that are remembered. When there are more, all are forgotten."""

_MAX_HEAD_BYTES = 16 * 1024
_MAX_ERROR_BYTES = 300
"""How much is read of an error's text."""
_RECEIVE_BYTES = 16 * 1024

_STATUS_LINE = re.compile(r"HTTP/1\.([01]) ([0-9]{3})(?: .*)?")

_UNREACHABLE = (errno.EHOSTUNREACH, errno.ENETUNREACH, errno.EHOSTDOWN)
"""Errors of the network, which says that it can't bring packets to an address."""

ClientTls = Callable[[], ssl.SSLContext]
"""Returns the context for the next connection, because certificates change while a node runs."""


CONFIRMATION_HEADERS = {"accept-encoding": CODING}
"""What a usual confirmation says. All share this object, so that `Transport` knows them by it."""


class ConnectionEnded(Exception):
    """The peer closed the connection while it was idle, so it has not answered this request."""


class Answer(NamedTuple):
    status: int
    headers: dict[str, str]
    """Values by lower-case name. Don't change them, because answers share them."""
    body: bytes
    """Of an error, only the beginning."""


class PeerConnection:
    """A connection to a peer, for one request at a time."""

    def __init__(self, address: Address, connected: socket.socket, seconds: float, travel_seconds: float) -> None:
        self.address = address
        self.seconds = seconds
        """How long the request may still take: sending it, and then receiving the answer."""
        self.travel_seconds = travel_seconds
        """How much of that messages may spend on their way."""
        self.is_ready = True
        """Whether another request may be sent."""
        self.was_idle = False
        """Whether it was kept for a while, so that the peer may have closed it."""
        self.in_use = threading.Lock()
        """Held from a request to its answer."""
        self.in_use.acquire()
        self.opened = time.monotonic()
        self.keep_until = 0.0
        """Until when it may be used again, once it is idle."""
        connected.setblocking(False)  # otherwise, Python makes a second system call for each
        self._socket = connected
        self.number = connected.fileno()
        """The file descriptor of the socket."""
        self._deadline = 0.0
        """When the request must be sent or the answer be complete, on the monotonic clock."""
        self._failure: OSError | None = None
        """Why it could not be sent."""
        self._buffer = b""

    def send(self, request: bytes) -> None:
        """Sends a request. If that fails, `receive` raises the error."""
        self.is_ready = False
        self._deadline = time.monotonic() + self.seconds
        try:
            sent = self._act(self._socket.send, request, WRITE)
            while sent < len(request):
                sent += self._act(self._socket.send, memoryview(request)[sent:], WRITE)
        except OSError as error:
            self._failure = error
        self.seconds = self._deadline - time.monotonic()

    def receive(self, limit: int) -> Answer:
        """Returns the answer to the request that was sent. Its body may have `limit` bytes.

        The time since then is not part of the time limit. Raises ConnectionEnded, OSError, or ValueError if the answer
        isn't valid.
        """
        self._deadline = time.monotonic() + self.seconds
        try:
            if self._failure:
                raise self._failure
            received = self._receive()
        except OSError as error:
            if self.was_idle and not isinstance(error, TimeoutError):
                raise ConnectionEnded from error
            raise
        if head := match_confirmation(received):
            body = received[head.end() :]
            if len(body) == int(head[1]):
                self.is_ready, headers = True, CONFIRMATION_HEADERS
                if head[2]:
                    headers = {**headers, SIGNATURE_HEADER.lower(): head[2].decode("latin-1")}
                return Answer(200, headers, body)
        self._buffer = received
        version, status, headers = self._read_head()
        while status < 200:  # it announces the answer
            version, status, headers = self._read_head()
        if status != 200:
            return Answer(status, headers, self._read_error(headers))
        body = self._read_body(_body_length(headers), limit)
        self.is_ready = version == "1" and not self._buffer and headers.get("connection", "").lower() != "close"
        return Answer(status, headers, body)

    def close(self) -> None:
        self._socket.close()

    def _act(self, act: Callable[[T], R], argument: T, event: int) -> R:
        """Calls a method of the socket, and again after each `event` for which it would have to wait."""
        while True:
            try:
                return act(argument)
            except ssl.SSLWantReadError:
                event = READ
            except ssl.SSLWantWriteError:
                event = WRITE
            except BlockingIOError:
                pass
            left = self._deadline - time.monotonic()
            if left <= 0 or not ready_sockets((self.number,), event, left):
                raise TimeoutError("timed out")

    def _receive(self) -> bytes:
        received = self._act(self._socket.recv, _RECEIVE_BYTES, READ)
        if not received:
            raise ConnectionError("the connection was closed")
        return received

    def _read_head(self) -> "_Head":
        while (end := self._buffer.find(b"\r\n\r\n")) < 0:
            if len(self._buffer) > _MAX_HEAD_BYTES:
                raise ValueError("its headers are too long")
            self._buffer += self._receive()
        head, self._buffer = self._buffer[:end], self._buffer[end + 4 :]
        return _parse_head(head)

    def _read_body(self, length: int, limit: int) -> bytes:
        if length > limit:
            raise ValueError(f"it is too long: {length} bytes (limit {limit})")
        if length <= len(self._buffer):
            body, self._buffer = self._buffer[:length], self._buffer[length:]
            return body
        whole, filled = bytearray(length), len(self._buffer)
        whole[:filled] = self._buffer
        self._buffer = b""
        view = memoryview(whole)
        while filled < length:
            count = self._act(self._socket.recv_into, view[filled:], READ)
            if not count:
                raise ValueError(f"it ends {length - filled} bytes too early")
            filled += count
        return bytes(whole)

    def _read_error(self, headers: dict[str, str]) -> bytes:
        """Returns the beginning of an error's text, or nothing if it doesn't arrive."""
        try:
            length = min(_body_length(headers), _MAX_ERROR_BYTES)
            return self._read_body(length, length)
        except (OSError, ValueError):
            return b""


_Head = tuple[str, int, dict[str, str]]
"""The minor version of HTTP, the status, and the headers by lower-case name."""


def _parse_head(head: bytes) -> _Head:
    line, *lines = head.decode("latin-1").split("\r\n")
    match = _STATUS_LINE.fullmatch(line)
    if not match:
        raise ValueError("it isn't HTTP/1.1")
    headers: dict[str, str] = {}
    for line in lines:
        name, _, value = line.partition(":")
        name = name.lower()
        headers[name] = f"{headers[name]},{value.strip()}" if name in headers else value.strip()
    return match[1], int(match[2]), headers


def _body_length(headers: dict[str, str]) -> int:
    length = headers.get("content-length", "")
    if not length.isdecimal() or "transfer-encoding" in headers:
        raise ValueError("its length is missing")
    return int(length)


class RoundTrips:
    """The shortest round trip to each peer. Safe to use from any thread."""

    def __init__(self) -> None:
        self._seconds: BoundedDict[Address, float] = BoundedDict(_MAX_ADDRESSES)

    def connected(self, address: Address, seconds: float) -> None:
        self._seconds[address] = min(seconds, self._seconds.get(address, seconds))

    def not_connected(self, address: Address) -> None:
        """Forgets the distance, which may have grown."""
        self._seconds.pop(address, None)

    def connect_timeout(self, address: Address) -> float:
        seconds = self._seconds.get(address)
        if seconds is None:
            return CONNECT_SECONDS
        return min(max(MIN_CONNECT_SECONDS, CONNECT_ROUND_TRIPS * seconds), MAX_CONNECT_SECONDS)

    def travel_seconds(self, address: Address) -> float:
        """Returns how much of a request's time messages may spend on their way."""
        return min(REQUEST_ROUND_TRIPS * self._seconds.get(address, 0.0), MAX_TRAVEL_SECONDS)

    def is_distant(self, address: Address) -> bool:
        return self._seconds.get(address, 0.0) >= DISTANT_SECONDS


class ConnectionPool:
    """Connects to peers, and keeps the connections that were used last. Safe to use from any thread."""

    def __init__(self, tls: ClientTls | None = None) -> None:
        self.round_trips = RoundTrips()
        self._tls = tls
        self._lock = threading.Lock()
        """Held to change what is kept."""
        self._kept: dict[Address, tuple[PeerConnection, ...]] = {}

    def take(self, address: Address, timeout: float) -> PeerConnection | None:
        """Returns an idle connection, or None if there is none. The timeout is for the next request."""
        for connection in self._kept.get(address, ()):
            if connection.in_use.acquire(blocking=False):
                if connection.keep_until > time.monotonic():
                    connection.seconds = timeout + connection.travel_seconds
                    return connection
                self._close(connection)
        return None

    def give_back(self, connection: PeerConnection) -> None:
        """Keeps a connection for the next request, or closes it."""
        connection.keep_until = min(time.monotonic() + IDLE_SECONDS, connection.opened + MAX_AGE)
        if not connection.is_ready:
            self._close(connection)
            return
        if not connection.was_idle:
            connection.was_idle = True
            self._keep(connection)
        connection.in_use.release()

    def close_ended(self) -> None:
        """Closes idle connections that peers have ended: nothing else arrives on these."""
        idle = {}
        for connections in [*self._kept.values()]:
            for connection in connections:
                if connection.in_use.acquire(blocking=False):
                    idle[connection.number] = connection
        for number in ready_sockets(idle, READ, 0):
            self._close(idle.pop(number))
        for connection in idle.values():
            connection.in_use.release()

    def _keep(self, connection: PeerConnection) -> None:
        """Keeps a new connection, instead of old ones."""
        with self._lock:
            self._kept[connection.address] = (*self._kept.get(connection.address, ()), connection)
            kept = [each for connections in self._kept.values() for each in connections if each is not connection]
        kept.sort(key=lambda each: each.keep_until)
        now = time.monotonic()
        for number, other in enumerate(kept):
            is_surplus = number <= len(kept) - MAX_IDLE
            if (is_surplus or other.keep_until <= now) and other.in_use.acquire(blocking=False):
                self._close(other)

    def _close(self, connection: PeerConnection) -> None:
        """Closes a connection that this thread uses."""
        with self._lock:
            others = tuple(each for each in self._kept.get(connection.address, ()) if each is not connection)
            self._kept[connection.address] = others
            if not others:
                del self._kept[connection.address]
        connection.close()

    def connect(self, address: Address, timeout: float, quick: bool) -> PeerConnection:
        """Returns a new connection. The timeout is for connecting and the first request together.

        With `quick`, it gives up sooner if nothing answers. Raises PeerUnreachable or TlsFailed.
        """
        began = time.monotonic()
        connect_timeout = min(timeout, self.round_trips.connect_timeout(address)) if quick else timeout
        try:
            connected = socket.create_connection(address, connect_timeout)
        except (OSError, UnicodeError) as error:
            fault = _fault_of(error)
            if fault is PeerSilent:
                self.round_trips.not_connected(address)
            raise fault(f"{address} is not reachable: {error}") from None
        self.round_trips.connected(address, time.monotonic() - began)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        travel_seconds = self.round_trips.travel_seconds(address)
        deadline = began + timeout + travel_seconds
        if self._tls:
            connected.settimeout(max(0.001, deadline - time.monotonic()))
            try:
                connected = self._tls().wrap_socket(connected)
            except ssl.SSLError as error:
                raise tls_fault(address, error) from None
            except OSError as error:
                raise PeerUnreachable(f"{address} is not reachable: {error}") from None
        return PeerConnection(address, connected, deadline - time.monotonic(), travel_seconds)


def _fault_of(error: OSError | UnicodeError) -> type[PeerUnreachable]:
    """Returns what it means that no connection could be made. A peer that is only busy accepts it."""
    if isinstance(error, ConnectionRefusedError):
        return PeerNotRunning
    is_silent = isinstance(error, TimeoutError) or (isinstance(error, OSError) and error.errno in _UNREACHABLE)
    return PeerSilent if is_silent else PeerUnreachable


def tls_fault(address: Address, error: ssl.SSLError) -> TlsFailed:
    """Returns what a TLS error says about the certificates of both nodes."""
    if "alert certificate expired" in str(error):  # sent by the peer, so it is about this node's certificate
        return CertificateExpired(
            f"{address} says that this node's certificate has expired: renew PEER_TLS_CERT ({error})"
        )
    if "certificate has expired" in str(error):
        return CertificateExpired(f"the certificate of {address} has expired: renew PEER_TLS_CERT there ({error})")
    return TlsFailed(f"TLS with {address} failed: {error}")
