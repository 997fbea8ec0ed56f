"""How a collection is encoded as one value. `value_types.py` says which values are collections.

The value is a header, then each field. A hash keeps the order of insertion. A set is encoded as a hash with empty
values, and a sorted set as a hash in another order (`sorted_set.py`):

    version (1 byte) | number of fields (4 bytes) | length of the rest (4 bytes) | F6 field F7 value | F6 field F7 …

The bytes F5, F6 and F7 never occur in UTF-8. In binary data they are escaped as F5 followed by `0`, `1` or `2`.

Invariants:

- No work per field: the separators occur nowhere else, so one `bytes.find` locates a field, and one splice changes it.
- No object per field: an operation on many fields decodes one *span* at a time, which is up to `SPAN_BYTES` of whole
  fields, or one longer field. A decoded field takes about 100 bytes, however short it is.
- Never empty: a key is deleted with the last field of its collection.
"""

import io
import random
import struct
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence, Set
from itertools import batched, chain, compress, pairwise, repeat

from gossip.container.allocator import join_next_version
from gossip.store.errors import WriteRefused


class DamagedCollection(WriteRefused):
    """A value has the content type and the header of a collection, but its fields don't match the header."""


_VERSION = 1
_HEADER = struct.Struct(">BII")
"""The start of a collection's value: (format version, number of fields, length in bytes of the rest)."""
_ESCAPE, _FIELD, _VALUE = b"\xf5", b"\xf6", b"\xf7"

FIRST_OFFSET = _HEADER.size
"""The offset of the first field in an encoded collection."""

MAX_SEARCHES = 16
"""The most fields that one operation locates one by one. For more fields, decoding each span is faster."""

SPAN_BYTES = 16 * 1024
"""A span of the shortest fields is decoded in less than a millisecond."""

MAX_COMPARED_FIELDS = 50_000
"""The most fields that a comparison keeps decoded. It reads the other collection once for each such group."""

_WINDOW_BYTES = 256 * 1024
"""The most bytes that one call searches or counts. A call holds the GIL, and another client's request needs the GIL
dozens of times."""

_SKIP_BYTES = 2048
"""The fields in this many bytes are counted at a time, to find a field by its index."""

_NO_SEPARATOR = bytes(byte for byte in range(256) if byte not in _FIELD + _VALUE)
_INVERT = bytes.maketrans(b"\0\1", b"\1\0")

type Span = tuple[int, int]
"""The offsets of a span's start and end in the encoded collection."""


def has_header(value: bytes) -> bool:
    """Returns whether a value begins with the header of a collection of its length."""
    if len(value) < _HEADER.size:
        return False
    version, count, length = _HEADER.unpack_from(value)
    return bool(version == _VERSION and length == len(value) - _HEADER.size and 0 < 2 * count <= length)


class Fields:
    """The fields of an encoded collection; of a set, its members. Immutable: a change returns a new instance."""

    __slots__ = ("encoded",)

    def __init__(self, encoded: bytes | None = None) -> None:
        """`encoded` is the value of an entry that has a collection; None for an empty collection."""
        self.encoded = encoded or _HEADER.pack(_VERSION, 0, 0)

    @classmethod
    def of(cls, fields: Mapping[bytes, bytes]) -> Fields:
        """Encodes a hash, or with empty values a set."""
        pairs: Iterable[tuple[bytes, bytes]] = fields.items()
        if _needs_escape(b"".join(fields)) or _needs_escape(b"".join(fields.values())):
            pairs = ((_escape(field), _escape(value)) for field, value in fields.items())
        return cls.from_parts(len(fields), _FIELD.join([b"", *map(_VALUE.join, pairs)]))

    @classmethod
    def from_parts(cls, count: int, *parts: bytes | memoryview) -> Fields:
        """Returns the collection of `count` encoded fields, which the parts have together. Raises DamagedCollection."""
        if count < 0:
            raise DamagedCollection
        return cls(join_next_version((_HEADER.pack(_VERSION, count, sum(map(len, parts))), *parts)))

    @classmethod
    def from_stream(cls, count: int, parts: Iterable[bytes | memoryview]) -> Fields:
        """Returns the collection of `count` encoded fields. Unlike `from_parts`, it holds one part at a time."""
        buffer = io.BytesIO()
        buffer.seek(FIRST_OFFSET)
        buffer.writelines(parts)
        return cls._from_buffer(count, buffer)

    @classmethod
    def concatenate(cls, collections: Iterable[Fields]) -> Fields:
        """Returns the fields of all the collections, which must share none. Holds one of them at a time."""
        buffer, count = io.BytesIO(), 0
        buffer.seek(FIRST_OFFSET)
        for fields in collections:
            count += len(fields)
            buffer.write(memoryview(fields.encoded)[FIRST_OFFSET:])
        return cls._from_buffer(count, buffer)

    @classmethod
    def _from_buffer(cls, count: int, buffer: io.BytesIO) -> Fields:
        length = buffer.tell() - FIRST_OFFSET
        buffer.seek(0)
        buffer.write(_HEADER.pack(_VERSION, count, length))
        return cls(buffer.getvalue())  # unlike `join`, this needs no second copy of the result

    def __len__(self) -> int:
        return int(_HEADER.unpack_from(self.encoded)[1])

    @property
    def size(self) -> int:
        """Bytes of the encoded fields."""
        return len(self.encoded) - FIRST_OFFSET

    # Reading all fields

    def spans(self) -> Iterator[Span]:
        """Yields the spans in order. Raises DamagedCollection, perhaps after it has yielded some."""
        return self.spans_between(FIRST_OFFSET, len(self.encoded), len(self))

    def spans_between(self, start: int, stop: int, expected_count: int) -> Iterator[Span]:
        """Yields the spans of the `expected_count` fields between two offsets. Raises DamagedCollection."""
        encoded, count = self.encoded, 0
        while start < stop:
            end = stop
            if end > start + SPAN_BYTES:
                end = encoded.rfind(_FIELD, start + 1, start + SPAN_BYTES + 1)
            if end < 0:
                end = self._end_of_field(start)
                count, is_intact = count + 1, encoded.count(_VALUE, start, end) == 1
            else:
                pairs, is_intact = _count_fields(encoded[start:end])
                count += pairs
            if not is_intact or encoded[start] != _FIELD[0] or count > expected_count:
                raise DamagedCollection
            yield start, end
            start = end
        if count != expected_count:
            raise DamagedCollection

    def strings(self, span: Span) -> list[bytes]:
        """Returns the fields of a span, each followed by its value."""
        start, end = span
        body = self.encoded[start + 1 : end]
        strings = body.replace(_VALUE, _FIELD).split(_FIELD)
        return [*map(_unescape, strings)] if _ESCAPE[0] in body else strings

    def long_strings(self, span: Span) -> list[LongString]:
        """Returns the field and the value of a span that is longer than `SPAN_BYTES`, without copying them."""
        start, end = span
        middle = self.encoded.index(_VALUE, start)
        return [LongString(self.encoded, start + 1, middle), LongString(self.encoded, middle + 1, end)]

    def batches(self) -> Iterator[dict[bytes, bytes]]:
        """Yields the fields of each span with their values. Raises DamagedCollection."""
        for strings in map(self.strings, self.spans()):
            batch = dict(zip(strings[::2], strings[1::2], strict=True))
            if 2 * len(batch) != len(strings):
                raise DamagedCollection
            yield batch

    def names(self) -> Iterator[bytes]:
        """Yields each field, without its value. Raises DamagedCollection."""
        return chain.from_iterable(self.strings(span)[::2] for span in self.spans())

    def items(self) -> Iterator[tuple[bytes, bytes]]:
        """Yields each field with its value. Raises DamagedCollection."""
        return chain.from_iterable(map(dict.items, self.batches()))

    def check(self) -> None:
        """Raises DamagedCollection unless the fields match the header, and none occurs twice."""
        for group in self._groups():
            distinct = {*group}
            if sum(map(distinct.__contains__, self.names())) != len(distinct):
                raise DamagedCollection

    # Choosing fields. A mask has one item for each field: 1 if the field is chosen, or else 0.

    def select(self, mask: Iterable[object]) -> Fields:
        """Returns the collection of the fields for which `mask` has a true item."""
        flags = iter(mask)

        def select_in(span: Span) -> Fields:
            chosen = [*compress(self.encoded[span[0] + 1 : span[1]].split(_FIELD), flags)]
            return self.from_parts(len(chosen), _FIELD.join([b"", *chosen]))

        return self.concatenate(map(select_in, self.spans()))

    def _found_in(self, other: Fields) -> bytearray:
        """Returns the mask of the fields that `other` has, too."""
        if len(self) <= MAX_SEARCHES:
            return bytearray(other._locate(field) is not None for field in self.names())
        mask = bytearray()
        for group in self._groups():
            missing = {*group}
            missing.difference_update(other.names())
            mask += bytes(map(missing.__contains__, group)).translate(_INVERT)
        return mask

    def intersection(self, other: Fields) -> Fields:
        """Returns the fields that `other` has, too. Call it on the smaller collection."""
        return self.select(self._found_in(other)) if self else self

    def difference(self, other: Fields) -> Fields:
        """Returns the fields that `other` lacks."""
        if len(other) <= MAX_SEARCHES:
            return self.without([*other.names()])
        return self.select(self._found_in(other).translate(_INVERT))

    def _groups(self) -> Iterator[Sequence[bytes]]:
        return batched(self.names(), MAX_COMPARED_FIELDS)

    def sample(self, count: int, rng: random.Random) -> Fields:
        """Returns up to `count` different random fields. Each is equally likely, whatever its length."""
        if count >= len(self):
            return self
        if (tries := self.tries_to_sample(count)) is not None:
            offsets = map(rng.randrange, repeat(FIRST_OFFSET, 100 * tries), repeat(len(self.encoded)))
            starts: dict[int, None] = {}
            for offset in offsets:
                if self.encoded[offset] == _FIELD[0]:
                    starts[offset] = None
                    if len(starts) == count:
                        break
            if len(starts) == count:
                return self._fields_at(starts)
        if count <= MAX_SEARCHES and self.size > SPAN_BYTES:
            return self._fields_at(self._offsets_of(sorted(rng.sample(range(len(self)), count))))
        return self.select(_random_mask(len(self), count, rng))

    def _offsets_of(self, ascending_indexes: Iterable[int]) -> Iterator[int]:
        offset = FIRST_OFFSET
        for previous, index in pairwise([0, *ascending_indexes]):
            offset = self.skip(offset, index - previous)
            yield offset

    def _fields_at(self, offsets: Iterable[int]) -> Fields:
        return self.concatenate(self.from_parts(1, self.encoded[at : self._end_of_field(at)]) for at in offsets)

    def tries_to_sample(self, count: int) -> int | None:
        """Returns about how many random offsets `sample` tries for `count` fields; None if it tries none."""
        # A random offset is the start of a field once in so many tries, so a few fields are found without a walk.
        # A try takes about as long as a walk over four fields.
        tries = count * len(self.encoded) // max(1, len(self))
        return tries if 4 * tries < len(self) and count <= MAX_COMPARED_FIELDS else None

    # Offsets. That of a field is where it starts in `encoded`. The offset after the last field is the length.

    def offset_of(self, field: bytes) -> int | None:
        """Returns a field's offset; None if the field is missing."""
        found = self._locate(field)
        return found[0] if found else None

    def field_around(self, offset: int) -> Span:
        """Returns the span of only the field that has the byte at an offset. Raises DamagedCollection."""
        start = self.encoded.rfind(_FIELD, FIRST_OFFSET, offset + 1)
        if start < 0:
            raise DamagedCollection
        return start, self._end_of_field(offset)

    def value_in(self, span: Span) -> bytes:
        """Returns the value in the span of one field, still escaped. Raises DamagedCollection."""
        start, end = span
        middle = self.encoded.find(_VALUE, start, end)
        if middle < 0:
            raise DamagedCollection
        return self.encoded[middle + 1 : end]

    def count_between(self, start: int, end: int) -> int:
        """Returns the number of fields between two offsets. Reads at most half of the collection."""
        if 2 * (end - start) <= self.size:
            return self._count(start, end)
        count = len(self) - self._count(FIRST_OFFSET, start) - self._count(end, len(self.encoded))
        if count <= 0:
            raise DamagedCollection
        return count

    def _count(self, start: int, end: int) -> int:
        count = 0
        for window in range(start, end, _WINDOW_BYTES):
            count += self.encoded.count(_FIELD, window, min(window + _WINDOW_BYTES, end))
        return count

    def skip(self, offset: int, count: int) -> int:
        """Returns the offset that is `count` fields after a field's offset, or before it for a negative `count`."""
        if 0 <= count <= MAX_SEARCHES:  # fewer calls than the halving steps below
            for _ in range(count):
                offset = self._end_of_field(offset)
            return offset
        encoded, step = self.encoded, _SKIP_BYTES
        while count < 0 and offset > FIRST_OFFSET:
            offset, end = max(FIRST_OFFSET, offset - step), offset
            count += encoded.count(_FIELD, offset, end)
        # Takes the longest steps that pass no more than `count` separators, and so ends right before the next one.
        while step and offset < len(encoded):
            passed = encoded.count(_FIELD, offset, offset + step)
            if passed <= count:
                offset, count = min(offset + step, len(encoded)), count - passed
            else:
                step //= 2
        return offset

    def _end_of_field(self, start: int) -> int:
        end = self.encoded.find(_FIELD, start + 1)
        return len(self.encoded) if end < 0 else end

    # Named fields

    def get(self, field: bytes) -> bytes | None:
        """Returns a field's value, which is empty for a member of a set; None if the field is missing."""
        found = self._locate(field)
        if found is None:
            return None
        _, value_start, end = found
        return _unescape(self.encoded[value_start:end])

    def get_many(self, fields: Sequence[bytes]) -> list[bytes | None]:
        """Returns the value of each field, with None for each missing field. A repeated field is copied once."""
        found: dict[bytes, bytes | None] = dict.fromkeys(fields)
        found.update(self.find(found.keys()))
        return [*map(found.get, fields)]

    def find(self, fields: Set[bytes]) -> Iterator[tuple[bytes, bytes]]:
        """Yields those of the fields that the collection has, with their values. Raises DamagedCollection."""
        if len(fields) <= MAX_SEARCHES:
            return ((field, value) for field in fields if (value := self.get(field)) is not None)
        return ((field, value) for field, value in self.items() if field in fields)

    def updated(self, fields: Mapping[bytes, bytes]) -> Fields:
        """Returns the collection with these fields added or replaced. A replaced field keeps its position."""
        if not self:
            return self.of(fields)
        if len(fields) > MAX_SEARCHES:
            return self.concatenate(self._updated_batches({**fields}))
        result = self
        for field, value in fields.items():
            result = result._with_field(field, value)
        return result

    def _updated_batches(self, new: dict[bytes, bytes]) -> Iterator[Fields]:
        for span in self.spans():
            strings = self.strings(span)
            if replaced := new.keys() & strings[::2]:
                batch = dict(zip(strings[::2], strings[1::2], strict=True))
                yield self.of(batch | {field: new.pop(field) for field in replaced})
            else:
                yield self.from_parts(len(strings) // 2, self.encoded[slice(*span)])
        yield self.of(new)

    def without(self, fields: Collection[bytes]) -> Fields:
        """Returns the collection without these fields. Missing fields are ignored."""
        if len(fields) > MAX_SEARCHES:
            return self.select(bytes(map({*fields}.__contains__, self.names())).translate(_INVERT))
        removed = sorted({found for found in map(self._locate, fields) if found})
        encoded, kept, start = memoryview(self.encoded), [], FIRST_OFFSET  # slices of a view are no copies
        for field_start, _, field_end in removed:
            kept.append(encoded[start:field_start])
            start = field_end
        return self.from_parts(len(self) - len(removed), *kept, encoded[start:]) if removed else self

    def _with_field(self, field: bytes, value: bytes) -> Fields:
        """Replaces a field's value, or appends the field if it is missing."""
        encoded, found = memoryview(self.encoded), self._locate(field)
        start, _, end = found or (len(encoded),) * 3
        parts = encoded[FIRST_OFFSET:start], encode_field(field, value), encoded[end:]
        return self.from_parts(len(self) + (not found), *parts)

    def _locate(self, field: bytes) -> tuple[int, int, int] | None:
        """Returns the offsets (field's start, value's start, value's end); None if the field is missing."""
        marked = _FIELD + _escape(field) + _VALUE
        for window in range(FIRST_OFFSET, len(self.encoded), _WINDOW_BYTES):
            start = self.encoded.find(marked, window, window + _WINDOW_BYTES + len(marked))
            if start >= 0:
                return start, start + len(marked), self._end_of_field(start)
        return None


class LongString:
    """A field or a value within an encoded collection, which is decoded in pieces. Its `len` is the decoded length."""

    def __init__(self, encoded: bytes, start: int, end: int) -> None:
        self._encoded, self._start, self._end = encoded, start, end

    def __len__(self) -> int:
        return sum(map(len, self.pieces()))

    def pieces(self) -> Iterator[bytes]:
        """Yields the decoded string in pieces of up to `SPAN_BYTES`."""
        start = self._start
        while start < self._end:
            end = min(start + SPAN_BYTES, self._end)
            if end < self._end and self._encoded[end - 1] == _ESCAPE[0]:
                end -= 1  # keeps an escape sequence in one piece
            yield _unescape(self._encoded[start:end])
            start = end


def encode_field(field: bytes, value: bytes) -> bytes:
    """Returns a field and its value as a collection holds them."""
    return b"".join((_FIELD, _escape(field), _VALUE, _escape(value)))


def encoded_bytes(strings: Sequence[bytes]) -> int:
    """Returns the most bytes that a collection grows by when it gets these fields and values, or members."""
    return _HEADER.size + 2 * len(strings) + len(_escape(b"".join(strings)))


def unescaped_length(encoded: bytes) -> int:
    """Returns the length that an encoded collection would have if no byte needed an escape."""
    return len(encoded) - encoded.count(_ESCAPE)


def _count_fields(body: bytes) -> tuple[int, bool]:
    """Returns the number of fields in a part of a collection, and whether each of them has exactly one value."""
    separators = body.translate(None, _NO_SEPARATOR)
    count = len(separators) // 2
    return count, separators == (_FIELD + _VALUE) * count


def _random_mask(length: int, count: int, rng: random.Random) -> bytearray:
    """Returns a mask in which `count` random fields are chosen. `random.sample` would make an object for each."""
    if count > length // 2:
        return _random_mask(length, length - count, rng).translate(_INVERT)
    mask = bytearray(length)
    while count:
        index = rng.randrange(length)
        count -= not mask[index]
        mask[index] = 1
    return mask


def _needs_escape(data: bytes) -> bool:
    return _ESCAPE[0] in data or _FIELD[0] in data or _VALUE[0] in data


def _escape(data: bytes) -> bytes:
    return data.replace(_ESCAPE, b"\xf50").replace(_FIELD, b"\xf51").replace(_VALUE, b"\xf52")


def _unescape(data: bytes) -> bytes:
    if _ESCAPE[0] not in data:
        return data
    return data.replace(b"\xf52", _VALUE).replace(b"\xf51", _FIELD).replace(b"\xf50", _ESCAPE)
