"""The socket that `http.client` gets for one request to a peer. It adds the bounds that `http.client` lacks.

- One deadline: a socket's timeout limits only each single read, so a peer that sends one byte per second could block a
  thread for days.
- A short, whole head: `http.client` accepts 6 MiB of headers, and takes a closed connection for their end.
"""

import io
import socket
import ssl
import time
from collections.abc import Callable
from typing import Any, override

from gossip.clock import MonotonicSeconds
from gossip.sync.wire.http_heads import check_partial_head
from gossip.sync.wire.messages import LARGE_MESSAGE_BYTES, SECONDS_PER_BYTE

WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)


class _Stream(io.RawIOBase):
    """Sends and receives until a deadline, and then raises TimeoutError."""

    def __init__(self, connected: socket.socket, deadline: MonotonicSeconds) -> None:
        self._socket = connected
        self._deadline = deadline
        self._received_bytes = 0
        self._head: bytearray | None = bytearray()
        """The bytes received so far; None once the head is complete."""

    def send(self, request: bytes) -> None:
        self._allow_time_for(len(request))
        unsent = memoryview(request)
        while unsent:  # with TLS, `sendall` would restart the timeout for each record
            unsent = unsent[self._in_time(self._socket.send, unsent) :]

    def begin_body(self, length: int) -> None:
        self._head = None
        self._allow_time_for(length)

    @override
    def readable(self) -> bool:
        return True

    @override
    def tell(self) -> int:
        return self._received_bytes

    @override
    def readinto(self, buffer: Any) -> int:
        if self._head is not None:
            check_partial_head(self._head)
        count = self._in_time(self._socket.recv_into, buffer)
        self._received_bytes += count
        if self._head is not None:
            if not count:
                raise ConnectionError("the connection was closed")
            self._head += buffer[:count]
        return count

    def _allow_time_for(self, message_bytes: int) -> None:
        if message_bytes > LARGE_MESSAGE_BYTES:
            self._deadline += SECONDS_PER_BYTE * message_bytes

    def _in_time(self, transfer: Callable[[memoryview], int], buffer: memoryview) -> int:
        # Bytes that need no wait pass after the deadline, too: a pause of this process is not the peer's fault.
        self._socket.settimeout(max(0.0, self._deadline - time.monotonic()))
        try:
            return transfer(buffer)
        except (TimeoutError, *WOULD_BLOCK):
            raise TimeoutError("timed out") from None


class BoundedSocket(io.BufferedReader):
    """Takes one request, and is the file from which its response is read."""

    def __init__(self, connected: socket.socket, deadline: MonotonicSeconds) -> None:
        self._stream = _Stream(connected, deadline)
        self._unsent = b""
        super().__init__(self._stream)

    def sendall(self, data: bytes) -> None:
        """Collects the request for a single write. A proxy may refuse the head and close, and a separate write of the
        body would then fail, and hide that answer."""
        self._unsent += data

    def send_request(self) -> None:
        self._stream.send(self._unsent)
        self._unsent = b""

    def makefile(self, _mode: str) -> BoundedSocket:
        return self

    @property
    def has_surplus(self) -> bool:
        """Whether more bytes were received than read."""
        return self.tell() < self._stream.tell()

    def begin_body(self, length: int) -> None:
        """Lifts the bound on the head, and extends the deadline for a large body. The caller bounds `length`."""
        self._stream.begin_body(length)

    @override
    def flush(self) -> None:
        """Does nothing: an abandoned response flushes its file when it is collected, possibly after the stream."""

    @override
    def close(self) -> None:
        """Does nothing: `http.client` closes a socket before it reads the body. The real socket's owner closes it."""
