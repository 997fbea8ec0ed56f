"""The send buffer of one connection, which writes replies to a non-blocking socket.

A reply is a sequence of chunks, so that a large value can be queued for many clients without being copied.
"""

import socket
import threading
from collections import deque
from collections.abc import Iterable, Sequence

from gossip.frontends.connection.memory import Account
from gossip.net.connection import COALESCE_BYTES

SHARED_BYTES = 1024
"""A reply chunk of at least this many bytes is queued without a copy, because it may be a stored value that is queued
for many clients."""

_SEND_BYTES = 64 * 1024
"""Queued chunks are joined into socket writes of up to this many bytes."""


def coalesce(chunks: Iterable[bytes]) -> list[bytes]:
    """Joins adjacent small chunks, to save memory and system calls. Large chunks are returned without a copy."""
    joined: list[bytes] = []
    small: list[bytes] = []
    for chunk in chunks:
        if len(chunk) < SHARED_BYTES:
            small.append(chunk)
            continue
        if small:
            joined.append(b"".join(small))
            small.clear()
        joined.append(chunk)
    return [*joined, b"".join(small)] if small else joined


def with_sizes(chunks: Iterable[bytes]) -> list[tuple[bytes, int]]:
    """Returns (chunk, length in bytes) pairs, the form in which chunks are charged to a client's memory account."""
    return [(chunk, len(chunk)) for chunk in chunks]


class Output:
    """A connection's unsent reply bytes.

    Bytes that the socket does not accept at the first try form the backlog, which counts as this client's memory.
    """

    def __init__(self, client: socket.socket, account: Account) -> None:
        self._socket = client
        self._account = account
        self._new: list[bytes] = []
        self.new_bytes = 0
        """Bytes of the replies that were buffered since the last attempt to write to the socket (`send`)."""
        self._backlog: deque[bytes] = deque()
        self._offset = 0
        """Number of bytes of the oldest queued reply chunk that the socket has accepted already."""
        self.backlog_bytes = 0
        """Number of bytes that the socket has not accepted yet, because its buffer was full."""
        self._lock = threading.Lock()
        """Guards the queue of unsent bytes, which another thread discards if it disconnects the client to free
        memory."""

    def add(self, chunks: Sequence[bytes]) -> None:
        """Buffers reply chunks for the next `send`."""
        self._new += chunks
        for chunk in chunks:
            self.new_bytes += len(chunk)

    def send(self) -> bool:
        """Sends as many buffered bytes as the socket accepts. Returns whether any were sent. Raises OSError."""
        chunks, size = self._new, self.new_bytes
        self._new, self.new_bytes = [], 0
        sent = 0
        if size <= COALESCE_BYTES and not self._backlog:  # fast path: one small write, with no memory accounting
            data = b"".join(chunks)
            sent = self._try_to_send(data) if data else 0
            if sent == size:
                return sent > 0
            chunks = [data[sent:]]
        chunks = coalesce(chunks)
        with self._lock:
            self._account.hold(with_sizes(chunks))
            self._backlog += chunks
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
        chunks: list[bytes | memoryview] = []
        size = 0
        for chunk in self._backlog:
            if chunks and size + len(chunk) > _SEND_BYTES:
                break
            chunks.append(chunk if chunks else memoryview(chunk)[self._offset :])
            size += len(chunks[-1])
        return chunks[0] if len(chunks) == 1 else b"".join(chunks)

    def _try_to_send(self, data: bytes | memoryview) -> int:
        try:
            return self._socket.send(data)
        except BlockingIOError:
            return 0

    def discard(self) -> None:
        """Frees the unsent bytes of a connection that has ended. Thread-safe."""
        with self._lock:
            self._account.release(with_sizes(self._backlog))
            self._backlog.clear()
            self._offset = self.backlog_bytes = 0
