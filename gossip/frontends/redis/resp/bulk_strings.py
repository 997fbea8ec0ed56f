"""Encodes many bulk strings at once: a list of values, or the fields of a collection from their stored bytes."""

from collections.abc import Iterator, Sequence

from gossip.bounded import BoundedDict
from gossip.frontends.connection.output import Chunk, Deferred, coalesce
from gossip.net.connection import COALESCE_BYTES
from gossip.store.entries.collection import SPAN_BYTES, Fields, Span

NAMES, VALUES, NAMES_AND_VALUES = slice(0, None, 2), slice(1, None, 2), slice(None)
"""Slices that select the elements of a reply from a collection's alternating fields and values."""

_PAIR_HEADER = b"*2\r\n"
_LINE_BREAKS_BYTES = 4
"""Bytes of the two CRLFs of a bulk string."""


class _BulkHeaders(BoundedDict[int, bytes]):
    """Cache of RESP bulk string headers, `$<length>`, by length. A hit is a dict lookup without a Python call."""

    def __missing__(self, length: int) -> bytes:
        line = self[length] = b"$%d" % length
        return line


bulk_header = _BulkHeaders(4096).__getitem__
"""Returns the RESP header of a bulk string of the given length, such as `$5`, without CRLF."""


def encode_values(values: Sequence[bytes]) -> Sequence[bytes]:
    """Encodes consecutive bulk strings, such as the values of MGET. A large value becomes a chunk, without a copy."""
    sizes = [*map(len, values)]
    if sum(sizes) <= COALESCE_BYTES:
        return (_join(values),)
    chunks = [b"\r\n"] * (4 * len(values))
    chunks[::4] = map(bulk_header, sizes)
    chunks[2::4] = values
    return coalesce(chunks)


def _join(strings: Sequence[bytes], in_pairs: bool = False) -> bytes:
    """Encodes bulk strings as one chunk. Slice assignments fill in the lines, without a Python call for each."""
    lines = [b""] * (2 * len(strings) + 1)
    lines[:-1:2] = map(bulk_header, map(len, strings))
    lines[1::2] = strings
    if in_pairs:
        lines[:-1:4] = map(_PAIR_HEADER.__add__, lines[:-1:4])
    return b"\r\n".join(lines)


class StoredStrings:
    """The fields or values of a collection as bulk strings, without the header of their array.

    It keeps no object for each field. A long reply keeps only the stored value, which all its readers share.
    """

    __slots__ = ("_encoded", "_fields", "_part", "count", "length")

    def __init__(self, fields: Fields, part: slice) -> None:
        """`part` is NAMES, VALUES or NAMES_AND_VALUES. Raises DamagedCollection, so that sending can't."""
        self._fields, self._part = fields, part
        self.count = len(fields) * (2 if part is NAMES_AND_VALUES else 1)
        self._encoded = b"".join(self._slices()) if len(fields.encoded) <= SPAN_BYTES else None
        self.length = sum(map(self._measure, fields.spans())) if self._encoded is None else len(self._encoded)
        """Bytes of the encoded strings."""

    @property
    def source(self) -> bytes:
        """The stored value, which this object keeps in memory."""
        return self._fields.encoded

    def chunk(self, in_pairs: bool = False) -> Chunk:
        """Returns the encoded strings; with `in_pairs`, each field in an array with its value."""
        if self._encoded is not None and not in_pairs:
            return self._encoded
        length = self.length + (len(self._fields) * len(_PAIR_HEADER) if in_pairs else 0)
        slices = self._slices(in_pairs)
        return Deferred(self.source, slices, length) if length > COALESCE_BYTES else b"".join(slices)

    def _measure(self, span: Span) -> int:
        is_long = span[1] - span[0] > SPAN_BYTES
        strings = self._fields.long_strings(span) if is_long else self._fields.strings(span)
        sizes = [*map(len, strings[self._part])]
        return sum(sizes) + sum(map(len, map(bulk_header, sizes))) + _LINE_BREAKS_BYTES * len(sizes)

    def _slices(self, in_pairs: bool = False) -> Iterator[bytes]:
        # The generator is suspended while its client is slow, so no variable of it may hold decoded strings.
        for span in self._fields.spans():
            if span[1] - span[0] <= SPAN_BYTES:
                yield _join(self._fields.strings(span)[self._part], in_pairs)
                continue
            if in_pairs:
                yield _PAIR_HEADER
            for string in self._fields.long_strings(span)[self._part]:
                yield b"$%d\r\n" % len(string)
                yield from string.pieces()
                yield b"\r\n"
