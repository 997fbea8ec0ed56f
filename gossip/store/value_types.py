"""The table of value types: string, hash and set. A counter is a string.

A new type is a row here, and the commands that edit it. Each front end then shows it, or refuses it, by this table.

Invariants:

- Typed by attributes: an entry's content type says that it is a hash or a set, so no string can be mistaken for one.
  Nodes of earlier releases keep the content type, and so do export and import.
- Any bytes are safe: a node of an earlier release lets HTTP clients write any value with these content types. Without a
  matching header the value is a string. Other damage raises DamagedCollection when the whole collection is decoded.
"""

import base64
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass

from gossip.store.attributes import content_type_of, encode_attributes
from gossip.store.collection import DamagedCollection, Fields, has_header

MAX_JSON_GROWTH = 12
"""The most bytes of JSON that `to_json` makes of one byte of an encoded collection."""

_CONTENT_TYPE_PREFIX = b"application/x-gossipcar-"


@dataclass(frozen=True, eq=False)
class ValueType:
    """A row of the table. Compare with `is`."""

    name: str
    """The name that Redis' TYPE returns."""
    content_type: bytes = b""
    """The content type that marks a value of this type; empty for a string, which may have any other."""
    fields_to_json: Callable[[Mapping[bytes, bytes]], object] | None = None

    def to_json(self, value: bytes | None) -> object:
        """Returns a collection of this type as HTTP clients see it; None for a string or a damaged collection."""
        with suppress(DamagedCollection):
            if self.fields_to_json:
                return self.fields_to_json(Fields(value).decode())
        return None


def _hash_to_json(fields: Mapping[bytes, bytes]) -> object:
    """Returns an object, or an array of [field, value] pairs if a field's name is not UTF-8."""
    try:
        return {field.decode(): _text_or_base64(value) for field, value in fields.items()}
    except UnicodeDecodeError:
        return [[*map(_text_or_base64, pair)] for pair in fields.items()]


def _set_to_json(members: Mapping[bytes, bytes]) -> object:
    return [*map(_text_or_base64, members)]


def _text_or_base64(data: bytes) -> str | dict[str, str]:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(data).decode()}


VALUE_TYPES = STRING, HASH, SET = (
    ValueType("string"),
    ValueType("hash", _CONTENT_TYPE_PREFIX + b"hash", _hash_to_json),
    ValueType("set", _CONTENT_TYPE_PREFIX + b"set", _set_to_json),
)

TYPES_BY_CONTENT_TYPE = {each.content_type: each for each in VALUE_TYPES if each is not STRING}

MIN_TYPED_BYTES = len(encode_attributes(content_type=min(TYPES_BY_CONTENT_TYPE, key=len)))
"""A value with fewer bytes of attributes is a string."""


def type_of(value: bytes, attributes: bytes) -> ValueType:
    """Returns the type of a value, in constant time."""
    # Each read asks this, and searching the attributes is faster than decoding their content type.
    if attributes.find(_CONTENT_TYPE_PREFIX) < 0:
        return STRING
    value_type = TYPES_BY_CONTENT_TYPE.get(content_type_of(attributes))
    return value_type if value_type and has_header(value) else STRING
