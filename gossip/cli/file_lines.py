"""Reads the lines of a file or a pipe, which may be compressed with gzip, and in UTF-8, UTF-16 or UTF-32.

The content decides, because standard input has no name. Memory is bounded, however well the content compresses.
"""

import gzip
import io
import json
import zlib
from collections.abc import Iterator
from typing import Any, override

MAX_LINE_CHARACTERS = 33 * 2**20
"""Characters after which a line is split. The line of the largest value, 16 MiB, is shorter."""

_GZIP_MAGIC = b"\x1f\x8b"
_CHUNK_BYTES = 2**20


class DamagedFile(Exception):
    """The input is not a complete export that this release can read. The message says why, and names the line."""


class _Sniffed(io.RawIOBase):
    """A stream whose first four bytes are known in advance. `peek` may return fewer from a pipe."""

    def __init__(self, stream: io.BufferedIOBase) -> None:
        self._stream = stream
        self.start = self._unread = stream.read(4)

    @override
    def readable(self) -> bool:
        return True

    @override
    def readinto(self, buffer: Any) -> int:
        data = self._unread[: len(buffer)] or self._stream.read1(len(buffer))
        self._unread = self._unread[len(data) :]
        buffer[: len(data)] = data
        return len(data)


def read_lines(file: io.BufferedReader) -> Iterator[tuple[int, bytes]]:
    """Yields (line number, line in UTF-8). Raises OSError or DamagedFile, possibly midway.

    Invalid characters stay invalid, so that the node refuses their line.
    """
    number = 1
    try:
        stream = _unpack(file)
        encoding = json.detect_encoding(stream.start)
        errors = "surrogateescape" if encoding.startswith("utf-8") else "surrogatepass"
        with io.TextIOWrapper(io.BufferedReader(stream), encoding, errors, newline="\n") as text:
            while line := text.readline(MAX_LINE_CHARACTERS):
                yield number, line.encode(errors=errors)
                number += 1
    except UnicodeError:
        raise DamagedFile(f"line {number}: the text is cut off, or is not UTF-8 or UTF-16; export again") from None
    except EOFError:
        raise DamagedFile("the gzip data is cut off; copy the file again, or export again") from None
    except gzip.BadGzipFile, zlib.error:
        doubt = ", so the values imported from it may be wrong" if number > 1 else ""
        advice = "copy the file again as binary data, without a terminal (`kubectl exec -t`), or export again"
        raise DamagedFile(f"the gzip data is damaged{doubt}; {advice}") from None


def _unpack(file: io.BufferedReader) -> _Sniffed:
    """Returns the content of a file, decompressed if it is gzip data."""
    position = file.tell() if file.seekable() else None
    stream = _Sniffed(file)
    if not stream.start.startswith(_GZIP_MAGIC):
        return stream
    if position is None:
        return _Sniffed(gzip.GzipFile(fileobj=io.BufferedReader(stream)))
    # The checksum is at the end, and damaged data may still look like records. So read a file twice; a pipe can't be.
    file.seek(position)
    with gzip.GzipFile(fileobj=file, mode="rb") as content:
        while content.read(_CHUNK_BYTES):
            pass
    file.seek(position)
    return _Sniffed(gzip.GzipFile(fileobj=file, mode="rb"))
