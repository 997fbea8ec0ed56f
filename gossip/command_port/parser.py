"""Incremental parsing: bytes go in as they arrive, and whole commands come out. No socket is involved.

Invariants:

- Each byte is consumed once. A parser never goes back, so no data can be read as a command later.
- The commands do not depend on the packets that the bytes arrive in.

A protocol writes its grammar as a generator, which yields None whenever it needs more bytes.
"""

from abc import ABC, abstractmethod
from collections.abc import Generator
from typing import Generic, NamedTuple, TypeVar

Request = TypeVar("Request")
T = TypeVar("T")

Reading = Generator[None, None, T]
"""A step of a parser that waits for bytes, and returns what it has read."""


class ProtocolError(Exception):
    """The next command can't be found, so the connection ends. The text says what is wrong."""

    def __init__(self, sentence: str, status: int = 400) -> None:
        """`status` is the one that HTTP would have for this."""
        super().__init__(sentence)
        self.status = status


class ForeignProtocol(Exception):
    """The client speaks another protocol. Browsers let any web page send HTTP requests here, with commands in them."""

    def __init__(self, warning: str, reply: bytes = b"") -> None:
        """`warning` is a constant sentence for the log. `reply` is sent before the connection ends."""
        super().__init__(warning)
        self.warning = warning
        self.reply = reply


class NeedsMemory(NamedTuple):
    """The current command is large. Reserve so many bytes for it before parsing goes on."""

    bytes: int


class Parser(ABC, Generic[Request]):
    """Turns the bytes of one connection into requests."""

    def __init__(self) -> None:
        self._buffer = b""
        self._position = 0
        self.command_bytes = 0
        """Memory that the part of the current command takes which has arrived."""
        self.is_within_command = False
        """Whether a command has begun, so that the client must send the rest in time."""
        self._requests = self._parse()
        self.next_request = self._requests.__next__
        """Returns the next request, or None if more bytes are needed. Raises ProtocolError or ForeignProtocol."""

    @abstractmethod
    def _parse(self) -> Generator[Request | NeedsMemory | None, None, None]:
        """Yields the requests of a connection, without end."""

    def feed(self, received: bytes) -> None:
        self._buffer, self._position = self._buffer[self._position :] + received, 0

    @property
    def unread_bytes(self) -> int:
        """How many bytes have arrived that parsing has not reached."""
        return len(self._buffer) - self._position

    def close(self) -> None:
        """Frees the parser at once. It forms a cycle with its generator, which `gc.freeze` would keep for good."""
        self._requests.close()

    def _read_line(self, limit: int) -> Reading[bytes | None]:
        """Returns the next line without its line break, LF or CRLF.

        Returns None if it has more than `limit` bytes, and consumes nothing then.
        """
        searched = 0
        while (end := self._buffer.find(b"\n", self._position + searched)) < 0:
            searched = self.unread_bytes
            if searched - self._buffer.endswith(b"\r") > limit:
                return None
            yield None
        line = self._buffer[self._position : end].removesuffix(b"\r")
        if len(line) > limit:
            return None
        self._position = end + 1
        return line

    def _read(self, size: int) -> Reading[bytes]:
        """Returns the next `size` bytes."""
        if size <= self.unread_bytes:
            self.command_bytes += size
            return self._take(size)
        data = bytearray()  # a list of small pieces would take many times the memory
        while True:
            piece = self._take(size - len(data))
            data += piece
            self.command_bytes += len(piece)
            if len(data) == size:
                return bytes(data)
            yield None

    def _skip(self, size: int) -> Reading[None]:
        """Consumes the next `size` bytes without keeping them."""
        while size := size - len(self._take(size)):
            yield None

    def _take(self, most: int) -> bytes:
        """Returns up to `most` bytes of those that have arrived."""
        piece = self._buffer[self._position : self._position + most]
        self._position += len(piece)
        return piece

    def _begin_command(self) -> bool:
        """Ends the last command, and returns whether a byte of the next one has arrived."""
        self.command_bytes = 0
        self.is_within_command = self._position < len(self._buffer)
        if not self.is_within_command:
            self._buffer, self._position = b"", 0
        return self.is_within_command
