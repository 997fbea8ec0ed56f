"""Reads the lines of an export from a file or a pipe, which may be compressed with gzip.

The content decides, because standard input has no name. Memory is bounded, however well the content compresses.
"""

import gzip
import io
import zlib
from collections.abc import Iterator
from typing import Any, override

from gossip.parsing.text import codec_of, explain_decode_error

MAX_LINE_CHARACTERS = 33 * 2**20
"""Characters after which a line is split. The line of the largest value, 16 MiB, is shorter."""

_START_BYTES = 8192
"""Number of bytes within which an export has its header, also in UTF-16."""

_GZIP_MAGIC = b"\x1f\x8b"
_CHUNK_BYTES = 2**20


class DamagedFile(Exception):
    """The input is not a complete export that this release can read. The message says why, and names the line."""


class Input(io.RawIOBase):
    """A file or a pipe whose first bytes are read ahead into `start`, because `peek` may return too few from a pipe."""

    def __init__(self, stream: io.BufferedIOBase) -> None:
        self._stream = stream
        self._position = stream.tell() if stream.seekable() else None
        self.start = self._unread = stream.read(_START_BYTES)

    @property
    def is_gzip(self) -> bool:
        """Whether the bytes are compressed with gzip."""
        return self.start.startswith(_GZIP_MAGIC)

    @override
    def readable(self) -> bool:
        return True

    @override
    def readinto(self, buffer: Any) -> int:
        data = self._unread[: len(buffer)] or self._stream.read1(len(buffer))
        self._unread = self._unread[len(data) :]
        buffer[: len(data)] = data
        return len(data)

    def chunks(self) -> Iterator[bytes]:
        """Yields the bytes as they are."""
        while chunk := self.read(_CHUNK_BYTES):
            yield chunk

    def unpack(self) -> Input:
        """Returns the content of gzip data. Raises gzip's errors."""
        if self._position is None:
            return Input(gzip.GzipFile(fileobj=io.BufferedReader(self)))
        # The checksum is at the end, and damaged data may still look like records. So verify a file before reading
        # it. A pipe can be read only once.
        self._stream.seek(self._position)
        with gzip.GzipFile(fileobj=self._stream, mode="rb") as content:
            while content.read(_CHUNK_BYTES):
                pass
        self._stream.seek(self._position)
        return Input(gzip.GzipFile(fileobj=self._stream, mode="rb"))


def read_lines(file: Input) -> Iterator[tuple[int, bytes]]:
    """Yields (line number, line in UTF-8). Raises OSError or DamagedFile, possibly midway."""
    number = 1
    try:
        content = file.unpack() if file.is_gzip else file
        with io.TextIOWrapper(io.BufferedReader(content), codec_of(content.start), newline="\n") as text:
            while line := text.readline(MAX_LINE_CHARACTERS):
                yield number, line.encode()
                number += 1
    except UnicodeDecodeError as error:
        raise DamagedFile(f"{explain_decode_error(error, number)}, or export again") from None
    except EOFError:
        raise DamagedFile("the gzip data is cut off; copy the file again, or export again") from None
    except gzip.BadGzipFile, zlib.error:
        doubt = ", so the values imported from it may be wrong" if number > 1 else ""
        advice = "copy the file again as binary data, without a terminal (`kubectl exec -t`), or export again"
        raise DamagedFile(f"the gzip data is damaged{doubt}; {advice}") from None
