"""The base of the Redis and memcached parsers: bytes go in as they arrive, and whole commands come out. No I/O.

A protocol writes its grammar as a generator, which yields None whenever it needs more bytes. Invariants:

- No backtracking: each byte is consumed once, so the bytes of a value can never be parsed as a command later.
- Packet independence: the parsed commands do not depend on how the bytes were split into packets.
"""

import io
from abc import ABC, abstractmethod
from collections.abc import Generator
from typing import NamedTuple

type Reading[T] = Generator[None, None, T]
"""A parsing step for `yield from`: a generator that yields None while it needs more bytes, and returns its result."""


class ProtocolError(Exception):
    """The input is so malformed that the next command can't be found, so the connection ends after an error reply."""

    def __init__(self, message: str, status: int = 400) -> None:
        """`message` is sent to the client. `status` is the equivalent HTTP status, for metrics and the access log."""
        super().__init__(message)
        self.status = status


class ForeignProtocol(Exception):
    """The client speaks a protocol that this port does not serve, such as HTTP or TLS, so the connection ends."""

    def __init__(self, warning: str, reply: bytes = b"") -> None:
        """`warning` is the log message, without variable parts. `reply` is sent before the connection ends."""
        super().__init__(warning)
        self.warning = warning
        self.reply = reply


class NeedsMemory(NamedTuple):
    """Yielded by a parser within a large command: the connection must acquire `bytes` of memory before parsing on."""

    bytes: int


class Parser[Request](ABC):
    """Turns the bytes of one connection into requests."""

    def __init__(self) -> None:
        self._buffer = b""
        self._position = 0
        self.command_bytes = 0
        """Bytes of memory that the parsed portion of the current, incomplete command takes."""
        self.is_within_command = False
        """Whether a command has partly arrived. The client must then send the rest within the request timeout."""
        self.is_idle = False
        """Whether the parser has consumed all input, and is not within a command or a refused value that it
        discards."""
        self._requests = self._parse()
        self.next_request = self._requests.__next__
        """Returns the next request, NeedsMemory, or None if more bytes are needed.

        Raises ProtocolError or ForeignProtocol.
        """

    @abstractmethod
    def _parse(self) -> Generator[Request | NeedsMemory | None]:
        """Yields each request of the connection, and None whenever more bytes are needed. Never returns."""

    def feed(self, received: bytes) -> None:
        """Appends bytes from the socket to the unparsed input."""
        self._buffer, self._position = self._buffer[self._position :] + received, 0

    @property
    def unread_bytes(self) -> int:
        """Number of bytes that were fed to the parser and are not parsed yet."""
        return len(self._buffer) - self._position

    def close(self) -> None:
        """Breaks the reference cycle between the parser and its generator, which would leak after `gc.freeze`."""
        self._requests.close()

    def _read_line(self, limit: int) -> Reading[bytes | None]:
        """Returns the next line without its line break, LF or CRLF.

        Returns None if it has more than `limit` bytes, and consumes nothing then.
        """
        searched = 0
        while (end := self._buffer.find(b"\n", self._position + searched)) < 0:
            searched = self.unread_bytes
            length = searched - 1 if self._buffer.endswith(b"\r") else searched
            if length > limit:
                return None
            yield None
        line = self._buffer[self._position : end].removesuffix(b"\r")
        if len(line) > limit:
            return None
        self._position = end + 1
        return line

    def _read(self, size: int) -> Reading[bytes]:
        """Consumes and returns the next `size` bytes, waiting for them to arrive."""
        if size <= self.unread_bytes:
            self.command_bytes += size
            return self._take(size)
        # A list of tiny packets would take many times the memory of their bytes, and a bytearray a second copy.
        data = io.BytesIO()
        while True:
            chunk = self._take(size - data.tell())
            data.write(chunk)
            self.command_bytes += len(chunk)
            if data.tell() == size:
                return data.getvalue()
            yield None

    def _skip(self, size: int) -> Reading[None]:
        """Consumes the next `size` bytes without keeping them."""
        while size := size - len(self._take(size)):
            yield None

    def _take(self, max_bytes: int) -> bytes:
        """Consumes and returns up to `max_bytes` of the unparsed input, without waiting for more."""
        chunk = self._buffer[self._position : self._position + max_bytes]
        self._position += len(chunk)
        return chunk

    def _begin_command(self) -> bool:
        """Resets the per-command state, and returns whether at least one byte of the next command has arrived."""
        self.command_bytes = 0
        self.is_within_command = self._position < len(self._buffer)
        self.is_idle = not self.is_within_command
        if self.is_idle:
            self._buffer, self._position = b"", 0
        return self.is_within_command
