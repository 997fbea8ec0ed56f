"""The replies of one connection on their way to its socket, which never blocks."""

import socket
import threading
from collections import deque
from collections.abc import Iterable, Sequence

from gossip.command_port.memory import Account
from gossip.net.connection import COPIED_BYTES

SHARED_BYTES = 1024
"""A piece of this size is queued without a copy, because it may be a value that many clients wait for."""

_SEND_BYTES = 64 * 1024
"""Queued pieces are joined into writes of up to this size."""


def coalesce(pieces: Iterable[bytes]) -> list[bytes]:
    """Returns the same bytes with each run of small pieces joined, so that they take less memory and fewer calls."""
    joined: list[bytes] = []
    small: list[bytes] = []
    for piece in pieces:
        if len(piece) < SHARED_BYTES:
            small.append(piece)
            continue
        if small:
            joined.append(b"".join(small))
            small.clear()
        joined.append(piece)
    return [*joined, b"".join(small)] if small else joined


def with_sizes(pieces: Iterable[bytes]) -> list[tuple[bytes, int]]:
    """Returns pieces as an `Account` holds them."""
    return [(piece, len(piece)) for piece in pieces]


class Output:
    """Unsent replies. Those that the socket has not taken at the first try are charged to the client's account."""

    def __init__(self, client: socket.socket, account: Account) -> None:
        self._socket = client
        self._account = account
        self._new: list[bytes] = []
        self.new_bytes = 0
        """Size of what was added since the last `send`."""
        self._backlog: deque[bytes] = deque()
        self._offset = 0
        """How much of the backlog's first piece was sent."""
        self.backlog_bytes = 0
        """Size of what the socket has not taken."""
        self._lock = threading.Lock()
        """Guards the backlog, which another thread discards if it evicts the client."""

    def add(self, pieces: Sequence[bytes]) -> None:
        self._new += pieces
        for piece in pieces:
            self.new_bytes += len(piece)

    def send(self) -> bool:
        """Sends as much as the socket takes, and returns whether it took anything. Raises OSError."""
        pieces, size = self._new, self.new_bytes
        self._new, self.new_bytes = [], 0
        sent = 0
        if size <= COPIED_BYTES and not self._backlog:  # the usual case
            data = b"".join(pieces)
            sent = self._try_to_send(data) if data else 0
            if sent == size:
                return sent > 0
            pieces = [data[sent:]]
        pieces = coalesce(pieces)
        with self._lock:
            self._account.hold(with_sizes(pieces))
            self._backlog += pieces
            self.backlog_bytes += size - sent
            return self._send_backlog() or sent > 0

    def _send_backlog(self) -> bool:
        before = self.backlog_bytes
        while self._backlog:
            data = self._next_write()
            sent = self._try_to_send(data)
            self.backlog_bytes -= sent
            self._offset += sent
            done = []
            while self._backlog and self._offset >= len(self._backlog[0]):
                done.append(self._backlog.popleft())
                self._offset -= len(done[-1])
            self._account.release(with_sizes(done))
            if sent < len(data):
                break
        return self.backlog_bytes < before

    def _next_write(self) -> bytes | memoryview:
        pieces: list[bytes | memoryview] = []
        size = 0
        for piece in self._backlog:
            if pieces and size + len(piece) > _SEND_BYTES:
                break
            pieces.append(piece if pieces else memoryview(piece)[self._offset :])
            size += len(pieces[-1])
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    def _try_to_send(self, data: bytes | memoryview) -> int:
        try:
            return self._socket.send(data)
        except BlockingIOError:
            return 0

    def discard(self) -> None:
        """Frees the backlog of a connection that has ended. Any thread may call this."""
        with self._lock:
            self._account.release(with_sizes(self._backlog))
            self._backlog.clear()
            self._offset = self.backlog_bytes = 0
