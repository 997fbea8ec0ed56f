"""A client's socket, plain or with TLS, whose operations block only until a deadline.

The socket itself is non-blocking. With `settimeout`, each send would poll first, and could block without
`about_to_block`.
"""

import math
import select
import socket
import ssl
import struct
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import suppress

from gossip.clock import MonotonicSeconds
from gossip.net.blocking import about_to_block
from gossip.net.chunks import join_small
from gossip.net.errors import ClientGone
from gossip.net.limits import COALESCE_BYTES, RECEIVE_BYTES, SMALL_BODY_BYTES
from gossip.net.send_buffer import SYSTEM_DEFAULT, limit_unsent_bytes

_WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)

_READ, _WRITE = getattr(select, "POLLIN", 1), getattr(select, "POLLOUT", 4)

_MAX_SLEEP_SECONDS = 0.5 if sys.platform == "win32" else 3600.0
"""The longest sleep between two looks at `_is_read_side_closed`. Only POSIX wakes a thread for a shutdown."""

_SILENT_MILLISECONDS = struct.Struct("52xI")
"""Linux's `struct tcp_info` up to `tcpi_last_data_recv`, the time since the socket last received bytes."""
_CLOCK_MONOTONIC_COARSE = 6
"""The ID of Linux's clock that has the resolution of `tcp_info`: one tick, which is 1 to 10 ms."""


class _PollBySelect:
    """Replaces `select.poll` on Windows, for one socket."""

    def register(self, number: int, event: int) -> None:
        self._sockets = [number] if event & _READ else [], [number] if event & _WRITE else []

    def poll(self, milliseconds: float) -> bool:
        return any(select.select(*self._sockets, [], milliseconds / 1000))


class TimedSocket:
    """Each operation raises TimeoutError at its `deadline`, and OSError if the connection fails."""

    def __init__(self, client: socket.socket, tls_seconds: float = math.inf, limits_unsent: bool = False) -> None:
        """A TLS socket receives nothing after `tls_seconds`, because certificates are only checked in the handshake.

        `limits_unsent` says whether the socket has the limit of `gossip.net.send_buffer`.
        """
        client.setblocking(False)
        self.socket = client
        self._limits_unsent = limits_unsent
        self._is_read_side_closed = False
        self._tls = client if isinstance(client, ssl.SSLSocket) else None
        self.ends_at: MonotonicSeconds = time.monotonic() + tls_seconds if self._tls else math.inf
        self._closing = threading.Lock()
        """Keeps a shutdown from hitting another socket, which has got the file descriptor after `close`."""

    @property
    def has_tls(self) -> bool:
        return self._tls is not None

    @property
    def has_decrypted_bytes(self) -> bool:
        """Whether TLS holds received bytes, which no poll reports."""
        return self._tls is not None and self._tls.pending() > 0

    def receive(self, deadline: MonotonicSeconds) -> bytes:
        """Returns the next bytes. Raises ClientGone if the client has closed its side."""
        if self._tls:
            self._check_lifetime()
        while True:
            try:
                if received := self.socket.recv(RECEIVE_BYTES):
                    return received
                raise ClientGone
            except _WOULD_BLOCK as error:
                self._await(_awaited(error, _READ), deadline)

    def receive_into(self, buffer: memoryview, deadline: MonotonicSeconds) -> int:
        """Puts the next bytes into `buffer`, and returns their number. Raises ClientGone as `receive` does."""
        self._check_lifetime()
        while True:
            try:
                if count := self.socket.recv_into(buffer):
                    return count
                raise ClientGone
            except _WOULD_BLOCK as error:
                self._await(_awaited(error, _READ), deadline)

    def send(self, data: bytes | memoryview, deadline: MonotonicSeconds) -> None:
        """Sends all of `data`."""
        while True:
            try:
                if (sent := self.socket.send(data)) == len(data):
                    return
                data = memoryview(data)[sent:]
            except _WOULD_BLOCK as error:
                if self._limits_unsent:
                    self._await_room_or_pipeline(deadline)
                else:
                    self._await(_awaited(error, _WRITE), deadline)

    def send_chunks(self, chunks: Sequence[bytes], deadline: MonotonicSeconds) -> None:
        """Sends all chunks. Small ones share a write, and large ones are not copied."""
        for data in join_small(chunks, COALESCE_BYTES, max_bytes=SMALL_BODY_BYTES):
            self.send(data, deadline)

    def peek_first_byte(self, deadline: MonotonicSeconds) -> bytes:
        """Returns the first byte of a new connection without consuming it; nothing if the client has closed."""
        while True:
            try:
                return self._peek()
            except BlockingIOError:
                self._await(_READ, deadline)

    def drop_tls(self) -> None:
        """Turns a TLS socket into a plain one with the same file descriptor. Call this in place of `handshake`."""
        with self._closing:
            plain = socket.socket(fileno=self.socket.detach())
            plain.setblocking(False)
            self.socket = plain
        self._tls, self.ends_at = None, math.inf

    def handshake(self, deadline: MonotonicSeconds) -> None:
        """Performs the server's side of the TLS handshake."""
        assert self._tls
        while True:
            try:
                return self._tls.do_handshake()
            except _WOULD_BLOCK as error:
                self._await(_awaited(error, _READ), deadline)

    def await_input(self, deadline: MonotonicSeconds) -> None:
        """Blocks until the socket is readable."""
        self._await(_READ, deadline)

    def has_input(self) -> bool:
        """Returns whether the socket holds received bytes. Consumes none, and doesn't block. Thread-safe."""
        try:
            return bool(self._peek())
        except OSError:
            return False

    def last_arrival(self) -> MonotonicSeconds:
        """Returns a time by which the client's latest bytes had arrived. Only Linux knows an earlier one than now."""
        seconds = 0.0
        if sys.platform == "linux" and hasattr(socket, "TCP_INFO"):
            with suppress(OSError, struct.error):  # a sandbox may imitate Linux only in part
                info = self.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _SILENT_MILLISECONDS.size)
                seconds = _SILENT_MILLISECONDS.unpack(info)[0] / 1000 - time.clock_getres(_CLOCK_MONOTONIC_COARSE)
        return time.monotonic() - max(0.0, seconds)

    def close_read_side(self) -> None:
        """Ends each wait for the client's bytes. On Linux, those that have arrived stay readable. Thread-safe."""
        self._is_read_side_closed = True
        with self._closing, suppress(OSError):  # the client may have disconnected
            socket.socket.shutdown(self.socket, socket.SHUT_RD)  # `SSLSocket.shutdown` would also turn off encryption

    def close(self) -> None:
        with self._closing:
            self.socket.close()

    def _peek(self) -> bytes:
        return socket.socket.recv(self.socket, 1, socket.MSG_PEEK)  # `SSLSocket.recv` can't peek

    def _await_room_or_pipeline(self, deadline: MonotonicSeconds) -> None:
        """Blocks until the socket is writable, or lifts its limit on unsent bytes for a client that pipelines.

        Such a client reads only when it has sent all requests, so each side would wait for the other. Any unread
        input counts, because the last few bytes of a large packet can keep the receive window closed.
        """
        self._await(_READ | _WRITE, deadline)
        if self.has_input():
            limit_unsent_bytes(self.socket, SYSTEM_DEFAULT)
            self._limits_unsent = False
        else:
            self._await(_WRITE, deadline)  # a socket whose read side is closed stays readable, without any input

    def _check_lifetime(self) -> None:
        if time.monotonic() >= self.ends_at:
            raise ClientGone

    def _await(self, event: int, deadline: MonotonicSeconds) -> None:
        poll = getattr(select, "poll", _PollBySelect)()
        poll.register(self.socket.fileno(), event)
        until = min(deadline, self.ends_at) if event == _READ else deadline
        while (seconds := until - time.monotonic()) > 0 and not (self._is_read_side_closed and event == _READ):
            about_to_block()
            if poll.poll(1000 * min(seconds, _MAX_SLEEP_SECONDS)):
                return
        raise TimeoutError("timed out") if time.monotonic() >= deadline else ClientGone


def _awaited(error: OSError, event: int) -> int:
    """Returns the event for which an operation must wait: its own `event`, unless TLS needs the other one."""
    if isinstance(error, ssl.SSLError):
        return _READ if isinstance(error, ssl.SSLWantReadError) else _WRITE
    return event
