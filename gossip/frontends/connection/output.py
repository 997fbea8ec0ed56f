"""The send buffer of one connection, which writes replies to a non-blocking socket.

A reply is a sequence of chunks, so that a large value can be queued for many clients without being copied. A chunk may
be `Deferred`, so that a large hash is queued in the same way, and encoded only as its client reads.
"""

import socket
import threading
from collections import deque
from collections.abc import Iterable, Iterator, Sequence

from gossip.frontends.connection.memory import Account
from gossip.net.chunks import join_small
from gossip.net.limits import COALESCE_BYTES

SHARED_BYTES = 1024
"""A reply chunk of at least this many bytes is queued without a copy, because it may be a stored value that is queued
for many clients."""

_SEND_BYTES = 64 * 1024
"""Queued chunks are joined into socket writes of up to this many bytes."""


class Deferred:
    """A part of a reply that is encoded slice by slice, while it is sent. Its `len` is that of all slices together."""

    __slots__ = ("_length", "slices", "source")

    def __init__(self, source: bytes, slices: Iterator[bytes], length: int) -> None:
        """`slices` encodes `source`, which is all the memory that it holds. `length` must exceed `COALESCE_BYTES`."""
        self.source = source
        self.slices = slices
        self._length = length

    def __len__(self) -> int:
        return self._length


type Chunk = bytes | Deferred


def coalesce[C: Chunk](chunks: Iterable[C]) -> list[C | bytes]:
    """Returns a reply's chunks, with the adjacent ones below `SHARED_BYTES` joined."""
    return [*join_small(chunks, SHARED_BYTES)]


def with_sizes(chunks: Iterable[Chunk]) -> list[tuple[bytes, int]]:
    """Returns the object that each chunk keeps in memory, with its length, as a client's memory account takes them."""
    return [(held := chunk if isinstance(chunk, bytes) else chunk.source, len(held)) for chunk in chunks]


class Output:
    """A connection's unsent reply bytes.

    Bytes that the socket does not accept at the first try form the backlog, which counts as this client's memory.
    """

    def __init__(self, client: socket.socket, account: Account) -> None:
        self._socket = client
        self._account = account
        self._new: list[Chunk] = []
        self.new_bytes = 0
        """Bytes of the replies that were buffered since the last attempt to write to the socket (`send`)."""
        self._backlog: deque[Chunk] = deque()
        self._offset = 0
        """Number of bytes of the oldest queued reply chunk that the socket has accepted already."""
        self.backlog_bytes = 0
        """Number of bytes that the socket has not accepted yet, because its buffer was full."""
        self._lock = threading.Lock()
        """Guards the queue of unsent bytes, which another thread discards if it disconnects the client to free
        memory."""

    def add(self, chunks: Sequence[Chunk]) -> None:
        """Buffers reply chunks for the next `send`."""
        self._new += chunks
        for chunk in chunks:
            self.new_bytes += len(chunk)

    def send(self) -> bool:
        """Sends as many buffered bytes as the socket accepts. Returns whether any were sent. Raises OSError.

        Encodes at most one slice of a deferred chunk, so that the event loop serves other clients in between.
        """
        chunks, size = self._new, self.new_bytes
        self._new, self.new_bytes = [], 0
        sent = 0
        if size <= COALESCE_BYTES and not self._backlog:  # fast path: one small write, with no memory accounting
            data = b"".join(chunks)  # type: ignore[arg-type]  # a deferred chunk is longer
            sent = self._try_to_send(data) if data else 0
            if sent == size:
                return sent > 0
            chunks = [data[sent:]]
        joined = coalesce(chunks)
        with self._lock:
            is_first = not self._backlog
            self._account.hold(with_sizes(joined))
            self._backlog += joined
            self.backlog_bytes += size - sent
            has_sent = self._send_backlog() or sent > 0
            if has_sent or is_first:
                self._account.note_backlog(bool(self._backlog))
            return has_sent

    def _send_backlog(self) -> bool:
        before, may_encode = self.backlog_bytes, True
        while self._backlog:
            if isinstance(deferred := self._backlog[0], Deferred):
                if not may_encode and self.backlog_bytes:
                    break
                may_encode = not self._encode_slice(deferred)
                continue
            data = self._next_write()
            sent = self._try_to_send(data)
            self.backlog_bytes -= sent
            self._offset += sent
            done = []
            while self._backlog and isinstance(oldest := self._backlog[0], bytes) and self._offset >= len(oldest):
                done.append(self._backlog.popleft())
                self._offset -= len(oldest)
            self._account.release(with_sizes(done))
            if sent < len(data):
                break
        return self.backlog_bytes < before

    def _encode_slice(self, deferred: Deferred) -> bool:
        """Queues the next slice in front of the oldest chunk. If there is none, drops that chunk and returns False."""
        encoded = next(deferred.slices, None)
        if encoded is None:
            self._account.release(with_sizes([self._backlog.popleft()]))
            return False
        self._account.hold(with_sizes([encoded]))
        self._backlog.appendleft(encoded)
        return True

    def _next_write(self) -> bytes | memoryview:
        chunks: list[bytes | memoryview] = []
        size = 0
        for chunk in self._backlog:
            if isinstance(chunk, Deferred) or (chunks and size + len(chunk) > _SEND_BYTES):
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
