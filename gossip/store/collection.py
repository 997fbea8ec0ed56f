"""Hashes and sets: how a collection is encoded as one value. `value_types.py` says which values are collections.

The value is a header, then each field in the order of insertion. A set is encoded as a hash with empty values:

    version (1 byte) | number of fields (4 bytes) | length of the rest (4 bytes) | F6 field F7 value | F6 field F7 …

The bytes F5, F6 and F7 never occur in UTF-8. In binary data they are escaped as F5 followed by `0`, `1` or `2`.

Invariants:

- No work per field: the separators occur nowhere else, so one `bytes.find` locates a field, and one splice changes it.
- Never empty: a key is deleted with the last field of its collection.
"""

import struct
from collections.abc import Collection, Iterable, Mapping, Sequence

from gossip.store.errors import WriteRefused


class DamagedCollection(WriteRefused):
    """A value has the content type and the header of a hash or set, but its fields don't match the header."""


_VERSION = 1
_HEADER = struct.Struct(">BII")
"""The start of a collection's value: (format version, number of fields, length in bytes of the rest)."""
_ESCAPE, _FIELD, _VALUE = b"\xf5", b"\xf6", b"\xf7"

MAX_SEARCHES = 16
"""The most fields that one operation locates one by one. For more fields, decoding the whole collection is faster."""


def has_header(value: bytes) -> bool:
    """Returns whether a value begins with the header of a collection of its length."""
    if len(value) < _HEADER.size:
        return False
    version, count, length = _HEADER.unpack_from(value)
    return bool(version == _VERSION and length == len(value) - _HEADER.size and 0 < 2 * count <= length)


class Fields:
    """The fields of an encoded hash, or the members of an encoded set. Immutable: a change returns a new instance."""

    __slots__ = ("encoded",)

    def __init__(self, encoded: bytes | None = None) -> None:
        """`encoded` is the value of an entry whose type is hash or set; None for an empty collection."""
        self.encoded = encoded or _HEADER.pack(_VERSION, 0, 0)

    @classmethod
    def of(cls, fields: Mapping[bytes, bytes]) -> "Fields":
        """Encodes a hash, or with empty values a set."""
        pairs: Iterable[tuple[bytes, bytes]] = fields.items()
        if _needs_escape(b"".join(fields)) or _needs_escape(b"".join(fields.values())):
            pairs = ((_escape(field), _escape(value)) for field, value in fields.items())
        return cls._join(len(fields), _FIELD.join([b"", *map(_VALUE.join, pairs)]))

    @classmethod
    def _join(cls, count: int, *parts: bytes | memoryview) -> "Fields":
        return cls(b"".join((_HEADER.pack(_VERSION, count, sum(map(len, parts))), *parts)))

    def __len__(self) -> int:
        return int(_HEADER.unpack_from(self.encoded)[1])

    def decode(self) -> dict[bytes, bytes]:
        """Returns all fields with their values, in the order of insertion. Raises DamagedCollection."""
        body = self.encoded[_HEADER.size :]
        parts = body.replace(_VALUE, _FIELD).split(_FIELD)
        if parts[0] or len(parts) != 2 * len(self) + 1:
            raise DamagedCollection
        if _ESCAPE[0] in body:
            parts = [*map(_unescape, parts)]
        fields = dict(zip(parts[1::2], parts[2::2], strict=True))
        if len(fields) != len(self):
            raise DamagedCollection
        return fields

    def get(self, field: bytes) -> bytes | None:
        """Returns a field's value, which is empty for a member of a set; None if the field is missing."""
        found = self._locate(field)
        if found is None:
            return None
        _, value_start, end = found
        return _unescape(self.encoded[value_start:end])

    def get_many(self, fields: Sequence[bytes]) -> list[bytes | None]:
        """Returns the value of each field, with None for each missing field."""
        return [*map(self.decode().get if len(fields) > MAX_SEARCHES else self.get, fields)]

    def updated(self, fields: Mapping[bytes, bytes]) -> "Fields":
        """Returns the collection with these fields added or replaced. A replaced field keeps its position."""
        if len(fields) > MAX_SEARCHES or not self:
            return self.of({**self.decode(), **fields})
        result = self
        for field, value in fields.items():
            result = result._splice(field, _FIELD + _escape(field) + _VALUE + _escape(value))
        return result

    def without(self, fields: Collection[bytes]) -> "Fields":
        """Returns the collection without these fields. Missing fields are ignored."""
        if len(fields) > MAX_SEARCHES:
            kept = self.decode()
            for field in fields:
                kept.pop(field, None)
            return self.of(kept)
        result = self
        for field in fields:
            result = result._splice(field, b"")
        return result

    def _splice(self, field: bytes, replacement: bytes) -> "Fields":
        """Replaces a field and its value by encoded bytes, which are appended if the field is missing."""
        encoded, found = memoryview(self.encoded), self._locate(field)  # slices of a view are no copies
        if not (found or replacement):
            return self
        start, _, end = found or (len(encoded),) * 3
        count = len(self) + bool(replacement) - bool(found)
        if count < 0:
            raise DamagedCollection
        return self._join(count, encoded[_HEADER.size : start], replacement, encoded[end:])

    def _locate(self, field: bytes) -> tuple[int, int, int] | None:
        """Returns the offsets (field's start, value's start, value's end); None if the field is missing."""
        marked = _FIELD + _escape(field) + _VALUE
        start = self.encoded.find(marked, _HEADER.size)
        if start < 0:
            return None
        end = self.encoded.find(_FIELD, start + len(marked))
        return start, start + len(marked), len(self.encoded) if end < 0 else end


def encoded_bytes(strings: Sequence[bytes]) -> int:
    """Returns the most bytes that a collection grows by when it gets these fields and values, or members."""
    return _HEADER.size + 2 * len(strings) + len(_escape(b"".join(strings)))


def _needs_escape(data: bytes) -> bool:
    return _ESCAPE[0] in data or _FIELD[0] in data or _VALUE[0] in data


def _escape(data: bytes) -> bytes:
    return data.replace(_ESCAPE, b"\xf50").replace(_FIELD, b"\xf51").replace(_VALUE, b"\xf52")


def _unescape(data: bytes) -> bytes:
    if _ESCAPE[0] not in data:
        return data
    return data.replace(b"\xf52", _VALUE).replace(b"\xf51", _FIELD).replace(b"\xf50", _ESCAPE)
