"""Hashes and sets: how a collection is encoded as one value, and how an entry's attributes mark it as one.

The value is a header, then each field in the order of insertion. A set is encoded as a hash with empty values:

    version (1 byte) | number of fields (4 bytes) | length of the rest (4 bytes) | F6 field F7 value | F6 field F7 …

The bytes F5, F6 and F7 never occur in UTF-8. In binary data they are escaped as F5 followed by `0`, `1` or `2`.

Invariants:

- No work per field: the separators occur nowhere else, so one `bytes.find` locates a field, and one splice changes it.
- Typed by attributes: the entry's content type says that it is a hash or a set, so no string can be mistaken for one.
  Nodes of earlier releases keep the content type, and so do export and import.
- Never empty: a key is deleted with the last field of its collection.
- Any bytes are safe: a node of an earlier release lets HTTP clients write any value with these content types. Without a
  matching header the value is a string. Other damage raises DamagedCollection when the whole collection is decoded.
"""

import base64
import struct
from collections.abc import Collection, Iterable, Mapping, Sequence
from enum import Enum
from typing import Any

from gossip.store.entry import NO_EVICT, Entry, content_type_of, encode_attributes
from gossip.store.errors import WriteRefused


class ValueType(Enum):
    """The type of a key's value, with the name that Redis' TYPE returns. A counter is a string."""

    STRING = "string"
    HASH = "hash"
    SET = "set"


class DamagedCollection(WriteRefused):
    """A value has the content type and the header of a hash or set, but its fields don't match the header."""


CONTENT_TYPE_PREFIX = b"application/x-gossipcar-"
"""The start of the content types that mark a value as a hash or a set."""
_CONTENT_TYPES = {ValueType.HASH: CONTENT_TYPE_PREFIX + b"hash", ValueType.SET: CONTENT_TYPE_PREFIX + b"set"}
_VALUE_TYPES = {content_type: value_type for value_type, content_type in _CONTENT_TYPES.items()}

MIN_ATTRIBUTES_BYTES = len(encode_attributes(content_type=min(_VALUE_TYPES, key=len)))
"""An entry with fewer bytes of attributes is a string. A fast path can check this before it calls `type_of`."""

MAX_JSON_GROWTH = 12
"""The most bytes of JSON that `to_json` makes of one byte of an encoded collection."""

_CACHE_FLAGS = 1 << 30
"""The memcached flags of an evictable collection. With flags of 0, PERSIST at a node of release 0.5 would replace all
attributes, including the content type."""

_VERSION = 1
_HEADER = struct.Struct(">BII")
"""The start of a collection's value: (format version, number of fields, length in bytes of the rest)."""
_ESCAPE, _FIELD, _VALUE = b"\xf5", b"\xf6", b"\xf7"

MAX_SEARCHES = 16
"""The most fields that one operation locates one by one. For more fields, decoding the whole collection is faster."""


def type_of(entry: Entry) -> ValueType:
    """Returns the type of an entry's value, in constant time."""
    if len(entry.attributes) < MIN_ATTRIBUTES_BYTES:
        return ValueType.STRING
    value_type = _VALUE_TYPES.get(content_type_of(entry.attributes))
    return value_type if value_type and _has_header(entry.value or b"") else ValueType.STRING


def _has_header(value: bytes) -> bool:
    if len(value) < _HEADER.size:
        return False
    version, count, length = _HEADER.unpack_from(value)
    return bool(version == _VERSION and length == len(value) - _HEADER.size and 0 < 2 * count <= length)


def collection_attributes(value_type: ValueType, expiry: int) -> bytes:
    """Returns the attributes of a hash or set that expires at `expiry`, in microseconds since the Unix epoch.

    LRU may evict a collection with an expiry. With 0, it never expires and is never evicted.
    """
    content_type = _CONTENT_TYPES[value_type]
    if expiry:
        return encode_attributes(expiry, content_type, _CACHE_FLAGS)
    return encode_attributes(content_type=content_type) + NO_EVICT


def to_json(entry: Entry) -> dict[str, Any] | list[Any] | None:
    """Returns a hash as a JSON object, and a set as an array; None for a string or a damaged collection.

    Bytes that are not UTF-8 become `{"base64": …}`. A hash with such a field name is an array of [field, value] pairs.
    """
    value_type = type_of(entry)
    if value_type is ValueType.STRING:
        return None
    try:
        fields = Fields(entry.value).decode()
    except DamagedCollection:
        return None
    if value_type is ValueType.SET:
        return [*map(_text_or_base64, fields)]
    try:
        return {field.decode(): _text_or_base64(value) for field, value in fields.items()}
    except UnicodeDecodeError:
        return [[*map(_text_or_base64, pair)] for pair in fields.items()]


def _text_or_base64(data: bytes) -> str | dict[str, str]:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(data).decode()}


class Fields:
    """The fields of an encoded hash, or the members of an encoded set. Immutable: a change returns a new instance."""

    __slots__ = ("encoded",)

    def __init__(self, encoded: bytes | None = None) -> None:
        """`encoded` is the value of an entry that `type_of` calls a hash or a set; None for an empty collection."""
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
