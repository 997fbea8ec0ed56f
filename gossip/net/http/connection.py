"""One HTTP client's connection: receives requests, sends responses, and ends without losing the last one."""

import math
import socket
import ssl
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple

from gossip.clock import MonotonicSeconds
from gossip.net.blocking import about_to_block
from gossip.net.errors import CLOSED
from gossip.net.http.reader import NOT_POLLED, PollEvent, Reader
from gossip.net.http.response import Response, StreamResponse, encode_head
from gossip.net.http.timed_socket import TimedSocket
from gossip.net.limits import COALESCE_BYTES, SMALL_BODY_BYTES, Limits, MemoryBudget

_TLS_HANDSHAKE = b"\x16"
"""The first byte of a TLS connection. No HTTP request begins with it."""

_AT_ONCE: MonotonicSeconds = -math.inf
"""The deadline of an operation that must not block."""


class ServerTls(NamedTuple):
    """A server's TLS configuration."""

    context: Callable[[], ssl.SSLContext]
    """Returns the TLS context for the next connection. Certificates may change while the node runs."""
    failed: Callable[[str, OSError], None]
    """Gets the client's IP address and the error of each failed TLS handshake, except after a close or a timeout."""
    is_optional: bool = False
    """Whether clients may also speak plain HTTP. A connection's first byte shows which protocol it has."""


class Connection:
    """Belongs to the waiting room, a handler or the streamer. The server may `end` it from any thread."""

    def __init__(
        self, client: socket.socket, address: Any, limits: Limits, budget: MemoryBudget, is_overflow: bool = False
    ) -> None:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket = client
        self.number = client.fileno()
        self.address = address
        self.is_overflow = is_overflow
        """Whether the connection was accepted beyond the server's limit, so that it must end with its response."""
        self._limits = limits
        self._io = TimedSocket(client, limits.tls_seconds, limits_unsent=bool(limits.unsent_bytes))
        self.reader = Reader(self._io, limits, budget, self.client_ip)
        self._idle_since: MonotonicSeconds | None = None
        self._deadline: MonotonicSeconds = 0.0
        """When the wait for the handshake, for the next request or for the client's close ends."""
        self._poll_event = NOT_POLLED
        self.needs_handshake = isinstance(client, ssl.SSLSocket)
        self.has_failed = False
        """Whether the client has gone or is overdue, so that the connection must be closed."""
        self.is_unused = True
        self.has_last_response = False
        """Whether the client is told that the connection closes."""
        self.is_ending = False
        """Whether the server has called `end`."""
        self.lingering = False
        self.stream: StreamResponse | None = None
        """A streamed response, from when its handler is done until the streamer takes the connection."""

    @property
    def client_ip(self) -> str:
        # A dual-stack socket reports an IPv4 client as an IPv4-mapped IPv6 address.
        return str(self.address[0]).removeprefix("::ffff:")

    def begin_waiting(self) -> None:
        """Begins to wait for the client's next request; or, after the last response, for its close."""
        if self.has_last_response:
            self._begin_lingering()
            return
        self._poll_event = NOT_POLLED
        self._idle_since = now = time.monotonic()
        self._deadline = now + (self._limits.handshake_seconds if self.needs_handshake else self._limits.idle_seconds)

    def note_input(self, poll_event: PollEvent) -> None:
        """Notes that a poll has reported input. A first request may also have waited in the listen backlog."""
        self._poll_event = (poll_event[0], True) if self.is_unused else poll_event

    def has_buffered_request(self) -> bool:
        """Returns whether the next request has begun to arrive, and has left the socket's own buffer."""
        return not self.lingering and (self.reader.has_request() or self._io.has_decrypted_bytes)

    def is_overdue(self, now: MonotonicSeconds) -> bool:
        """Returns whether the wait for the client is over. Unless the client has sent something, `receive` raises."""
        return now >= self._deadline or now >= self._io.ends_at or self.is_ending

    def handshake(self, tls: ServerTls) -> None:
        """Performs the TLS handshake, unless TLS is optional and the client begins otherwise. Raises OSError.

        After a TLS error, the connection lingers, so that the client gets the alert.
        """
        self.needs_handshake = False
        if tls.is_optional and self._io.peek_first_byte(self._deadline) != _TLS_HANDSHAKE:
            self._io.drop_tls()
            self.socket = self._io.socket
            return
        about_to_block()
        try:
            self._io.handshake(self._deadline)
        except OSError as error:
            if not isinstance(error, (*CLOSED, TimeoutError)):  # either node may stop or hang during a handshake
                tls.failed(self.client_ip, error)
            if not isinstance(error, ssl.SSLError):
                raise
            self.expect_no_request()

    def await_input(self) -> None:
        """Blocks until the connection has input, or is overdue."""
        if not self.has_buffered_request():
            with suppress(OSError):
                self._io.await_input(self._deadline)

    def receive(self) -> bool:
        """Returns whether a request has begun to arrive. Doesn't block. Raises OSError if the connection is over."""
        if self.lingering and time.monotonic() >= self._deadline:
            raise TimeoutError
        try:
            if self.lingering:
                self._io.receive(_AT_ONCE)
                return False
            if not self.reader.has_request():
                self.reader.receive(_AT_ONCE, self._poll_event)
        except TimeoutError:  # there is no input
            if self.is_overdue(time.monotonic()):
                raise
            return False
        self._idle_since, self.is_unused = None, False
        return self.reader.has_request()

    def expect_no_request(self) -> None:
        """Notes that the current response is the last one."""
        self.has_last_response = True

    def begin_stream(self, stream: StreamResponse) -> None:
        """Notes that the streamer sends the current response, once the handler's thread has left the connection."""
        self.stream = stream

    def take_stream(self) -> StreamResponse | None:
        """Returns the response of `begin_stream` once; None if there is none."""
        stream, self.stream = self.stream, None
        return stream

    def send(self, data: bytes) -> None:
        """Sends bytes. Raises OSError, also if the client reads too slowly."""
        self._io.send(data, time.monotonic() + self._limits.request_seconds)

    def send_response(self, response: Response, connection: str = "", without_body: bool = False) -> None:
        """Sends a response. Raises OSError, also if the client reads too slowly.

        `connection` is the value of the Connection header, or empty for none. `without_body` is for a HEAD request.
        """
        body = response.body
        length = len(body[0]) if len(body) == 1 else sum(map(len, body))
        head = encode_head(response, length, connection)
        deadline = time.monotonic() + self._limits.request_seconds
        if without_body or length <= COALESCE_BYTES:
            self._io.send(head if without_body else b"".join((head, *body)), deadline)
            return
        if length > SMALL_BODY_BYTES:
            about_to_block()
        # Keep only as much of the memory budget as the response takes, because the client may read slowly.
        self.reader.release_memory(keep=length)
        self._io.send_chunks((head, *body), deadline)

    def send_last(self, response: Response) -> None:
        """Sends a small response to a new client, and then closes the sending side. Doesn't block."""
        with suppress(OSError):  # the client may have disconnected
            self.send_response(response, "close")
            self.socket.shutdown(socket.SHUT_WR)

    def _begin_lingering(self) -> None:
        """Closes the sending side. `receive` then discards input until the client closes, or for a few seconds.

        Closing a socket with unread bytes resets the connection, and the client might lose the response (RFC 9112,
        section 9.6).
        """
        if not self.lingering:
            self._deadline = time.monotonic() + self._limits.drain_seconds
            with suppress(OSError):  # the client may have disconnected
                self.socket.shutdown(socket.SHUT_WR)
            self.lingering = True

    def close(self) -> None:
        self._io.close()

    # What the server's own thread calls

    def end(self) -> None:
        """Makes the connection close, after the response to a request that has arrived already."""
        self.is_ending = True
        self._io.close_read_side()

    def measure_idle_seconds(self, now: MonotonicSeconds) -> float:
        """Returns for how long the connection has waited for a request; 0 if it is busy."""
        idle_since = self._idle_since
        return 0.0 if idle_since is None else now - idle_since

    def has_input(self) -> bool:
        """Returns whether the socket holds received bytes. Consumes none, and doesn't block."""
        return self._io.has_input()
