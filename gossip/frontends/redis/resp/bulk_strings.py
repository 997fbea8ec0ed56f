"""Encodes many bulk strings at once: a list of values, or the fields of a collection from their stored bytes."""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import override

from gossip.bounded import BoundedDict
from gossip.frontends.connection.output import Chunk, Deferred, coalesce
from gossip.net.limits import COALESCE_BYTES
from gossip.store.entries.collection import SPAN_BYTES, Fields, LongString, Span
from gossip.store.entries.sorted_set import Range

NAMES, VALUES, NAMES_AND_VALUES = slice(0, None, 2), slice(1, None, 2), slice(None)
"""Slices that select the elements of a reply from a collection's alternating fields and values."""

_PAIR_HEADER, _DOUBLE_START = b"*2\r\n", b","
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


def _join(strings: Sequence[bytes]) -> bytes:
    """Encodes bulk strings as one chunk. Slice assignments fill in the lines, without a Python call for each."""
    lines = [b""] * (2 * len(strings) + 1)
    lines[:-1:2] = map(bulk_header, map(len, strings))
    lines[1::2] = strings
    return b"\r\n".join(lines)


class StoredStrings:
    """An array of the fields or values of a collection, as bulk strings.

    It keeps no object for each field. A long reply keeps only the stored value, which all its readers share.
    """

    __slots__ = ("_encoded", "_fields", "_part", "length")

    def __init__(self, fields: Fields | Range, part: slice) -> None:
        """`part` is NAMES, VALUES or NAMES_AND_VALUES. Raises DamagedCollection, so that sending can't."""
        self._fields, self._part = fields, part
        self._encoded = b"".join(self._slices()) if fields.size <= SPAN_BYTES else None
        self.length = sum(map(self._measure, fields.spans())) if self._encoded is None else len(self._encoded)
        """Bytes of the encoded strings."""

    @property
    def source(self) -> bytes:
        """The stored value, which this object keeps in memory."""
        return self._fields.encoded

    def encode(self, is_resp3: bool) -> tuple[bytes, Chunk]:
        """Returns the reply's header and its elements in RESP."""
        return self._encode_resp3() if is_resp3 else self._encode_array()

    def _encode_array(self) -> tuple[bytes, Chunk]:
        return b"*%d\r\n" % (len(self._fields) * (2 if self._part is NAMES_AND_VALUES else 1)), self._strings()

    def _encode_resp3(self) -> tuple[bytes, Chunk]:
        return self._encode_array()

    def _strings(self) -> Chunk:
        return self._chunk(self._slices(), self.length) if self._encoded is None else self._encoded

    def _chunk(self, slices: Iterator[bytes], length: int) -> Chunk:
        return Deferred(self.source, slices, length) if length > COALESCE_BYTES else b"".join(slices)

    def _measure(self, span: Span) -> int:
        strings = self._fields.long_strings(span) if _is_long(span) else self._fields.strings(span)
        sizes = [*map(len, strings[self._part])]
        return sum(sizes) + sum(map(len, map(bulk_header, sizes))) + _LINE_BREAKS_BYTES * len(sizes)

    def _slices(self) -> Iterator[bytes]:
        # A generator is suspended while its client is slow, so no variable of it may hold decoded strings.
        for span in self._fields.spans():
            if _is_long(span):
                for string in self._fields.long_strings(span)[self._part]:
                    yield from _in_pieces(_string_start(len(string)), string)
            else:
                yield _join(self._fields.strings(span)[self._part])


class HashReply(StoredStrings):
    """The fields of a hash with their values. Encoded as a map in RESP3, and as an array in RESP2."""

    __slots__ = ()

    def __init__(self, fields: Fields) -> None:
        super().__init__(fields, NAMES_AND_VALUES)

    @override
    def _encode_resp3(self) -> tuple[bytes, Chunk]:
        return b"%%%d\r\n" % len(self._fields), self._strings()


class SetReply(StoredStrings):
    """The members of a set. Encoded as a set in RESP3, and as an array in RESP2."""

    __slots__ = ()

    def __init__(self, members: Fields) -> None:
        super().__init__(members, NAMES)

    @override
    def _encode_resp3(self) -> tuple[bytes, Chunk]:
        return b"~%d\r\n" % len(self._fields), self._strings()


class StoredPairs(StoredStrings):
    """Fields with their values. Encoded as an array of pairs in RESP3, and as a flat array in RESP2."""

    __slots__ = ("_resp3_length",)

    def __init__(self, fields: Fields | Range) -> None:
        super().__init__(fields, NAMES_AND_VALUES)
        self._resp3_length = self.length + len(fields) * len(_PAIR_HEADER)

    @override
    def _encode_resp3(self) -> tuple[bytes, Chunk]:
        return b"*%d\r\n" % len(self._fields), self._chunk(self._pairs(), self._resp3_length)

    def _pairs(self) -> Iterator[bytes]:
        for span in self._fields.spans():
            if _is_long(span):
                field, value = self._fields.long_strings(span)
                yield from _in_pieces(_PAIR_HEADER + _string_start(len(field)), field)
                yield from _in_pieces(self._value_start(len(value)), value)
            else:
                yield self._join_pairs(self._fields.strings(span))

    def _join_pairs(self, strings: Sequence[bytes]) -> bytes:
        return b"".join(
            b"*2\r\n$%d\r\n%b\r\n%b%b\r\n" % (len(field), field, self._value_start(len(value)), value)
            for field, value in zip(strings[::2], strings[1::2], strict=True)
        )

    def _value_start(self, length: int) -> bytes:
        """Returns the RESP3 bytes before a value of this length."""
        return _string_start(length)


class ScoredMembers(StoredPairs):
    """The members of a sorted set with their scores, which RESP3 encodes as doubles."""

    __slots__ = ()

    def __init__(self, members: Range) -> None:
        super().__init__(members)
        lengths = Counter(chain.from_iterable(map(len, members.strings(span)[VALUES]) for span in members.spans()))
        for length, count in lengths.items():
            self._resp3_length -= count * (len(_string_start(length)) - len(_DOUBLE_START))

    @override
    def _value_start(self, length: int) -> bytes:
        return _DOUBLE_START


def _is_long(span: Span) -> bool:
    return span[1] - span[0] > SPAN_BYTES


def _string_start(length: int) -> bytes:
    return b"$%d\r\n" % length


def _in_pieces(start: bytes, string: LongString) -> Iterator[bytes]:
    yield start
    yield from string.pieces()
    yield b"\r\n"
