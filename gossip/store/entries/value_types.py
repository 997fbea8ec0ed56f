"""The table of value types. A counter is a string, and each other type is a *collection* (`collection.py`).

A new type is a row here, a row in the import from Redis, and the commands that edit it. Each front end then shows it,
or refuses it, by this table. `tests/unit/test_value_types.py` fails for each place that lacks it.

Invariants:

- Typed by attributes: an entry's content type says that it is a collection, so no string can be mistaken for one.
  Export and import keep the content type.
- Any bytes are safe: a running map or a peer may have any value with these content types. Without a matching header
  the value is a string. Other damage raises DamagedCollection when the whole collection is decoded.
"""

import base64
import io
import json
import math
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass

from gossip.parsing.spelling import enumeration
from gossip.store.entries.attributes import content_type_of, encode_attributes
from gossip.store.entries.collection import DamagedCollection, Fields, has_header
from gossip.store.entries.sorted_set import SortedSet, decode_scores

MAX_JSON_GROWTH = 12
"""The most bytes of JSON that `to_json` makes of one byte of an encoded collection."""

_CONTENT_TYPE_PREFIX = b"application/x-gossipcar-"


@dataclass(frozen=True, eq=False)
class ValueType:
    """A row of the table. Compare with `is`."""

    name: str
    """The name that Redis' TYPE returns."""
    noun: str
    """The type's name in messages."""
    plural: str
    content_type: bytes = b""
    """The content type that marks a value of this type; empty for a string, which may have any other."""
    fields_to_json: Callable[[Fields], bytes] | None = None
    check_fields: Callable[[Fields], None] = Fields.check
    """Raises DamagedCollection unless the fields are a collection of this type."""

    def to_json(self, value: bytes | None) -> bytes | None:
        """Returns the JSON that HTTP clients see of a collection; None for a string or a damaged collection."""
        if self.fields_to_json:
            with suppress(DamagedCollection):
                return self.fields_to_json(Fields(value))
        return None

    def is_intact(self, value: bytes) -> bool:
        """Whether a value of this type is a string, or a collection without damage."""
        with suppress(DamagedCollection):
            if self is not STRING:
                self.check_fields(Fields(value))
            return True
        return False


def _hash_to_json(fields: Fields) -> bytes:
    """Returns an object, or an array of [field, value] pairs if a field's name is not UTF-8."""
    with suppress(UnicodeDecodeError):
        return _join_json(b"{", map(_as_object, fields.batches()), b"}")
    pairs = ([[*map(_text_or_base64, pair)] for pair in batch.items()] for batch in fields.batches())
    return _join_json(b"[", pairs, b"]")


def _as_object(fields: Mapping[bytes, bytes]) -> object:
    return dict(zip(map(bytes.decode, fields), _texts_or_base64(fields.values()), strict=True))


def _set_to_json(members: Fields) -> bytes:
    return _join_json(b"[", map(_texts_or_base64, members.batches()), b"]")


def _sorted_set_to_json(members: Fields) -> bytes:
    """Returns an array of [member, score] pairs. An object would lose the order in many languages."""
    SortedSet(members).all().check()
    return _join_json(b"[", map(_as_scored_pairs, members.batches()), b"]")


def _as_scored_pairs(members: Mapping[bytes, bytes]) -> object:
    scores = map(_as_json_number, decode_scores([*members.values()]))
    return [*zip(_texts_or_base64(members), scores, strict=True)]


def _as_json_number(score: float) -> float | str:
    """Returns a whole score without `.0`. JSON has no infinity, but most languages parse this spelling of it."""
    if math.isinf(score):
        return "Infinity" if score > 0 else "-Infinity"
    return int(score) if score.is_integer() and abs(score) <= 2**53 else score


def _check_sorted_set(members: Fields) -> None:
    SortedSet(members).check()


def _join_json(opening: bytes, batches: Iterable[object], closing: bytes) -> bytes:
    """Returns one line of JSON with the items of all batches. Holds one batch at a time, and the result only once."""
    buffer, separator = io.BytesIO(), b""
    buffer.write(opening)
    for batch in batches:
        buffer.writelines((separator, memoryview(json.dumps(batch, ensure_ascii=False).encode())[1:-1]))
        separator = b", "
    buffer.write(closing)
    return buffer.getvalue()


def _texts_or_base64(strings: Collection[bytes]) -> list[object]:
    with suppress(UnicodeDecodeError):
        return [*map(bytes.decode, strings)]  # needs no Python call for each string
    return [*map(_text_or_base64, strings)]


def _text_or_base64(data: bytes) -> str | dict[str, str]:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(data).decode()}


VALUE_TYPES = STRING, HASH, SET, SORTED_SET = (
    ValueType("string", "string", "strings"),
    ValueType("hash", "hash", "hashes", _CONTENT_TYPE_PREFIX + b"hash", _hash_to_json),
    ValueType("set", "set", "sets", _CONTENT_TYPE_PREFIX + b"set", _set_to_json),
    ValueType(
        "zset", "sorted set", "sorted sets", _CONTENT_TYPE_PREFIX + b"zset", _sorted_set_to_json, _check_sorted_set
    ),
)

COLLECTION_TYPES = tuple(each for each in VALUE_TYPES if each is not STRING)

TYPES_BY_CONTENT_TYPE = {each.content_type: each for each in COLLECTION_TYPES}

ALL_TYPES = enumeration([each.plural for each in VALUE_TYPES], "and")
"""The words with which a message lists the types: `strings, hashes, …`."""

ANY_COLLECTION = enumeration([each.noun for each in COLLECTION_TYPES], "or")
"""The words with which a message names a collection of an unknown type: `hash, set, …`."""

MIN_TYPED_BYTES = len(encode_attributes(content_type=min(TYPES_BY_CONTENT_TYPE, key=len)))
"""A value with fewer bytes of attributes is a string."""


def type_of(value: bytes, attributes: bytes) -> ValueType:
    """Returns the type of a value, in constant time."""
    # Each read asks this, and searching the attributes is faster than decoding their content type.
    if attributes.find(_CONTENT_TYPE_PREFIX) < 0:
        return STRING
    value_type = TYPES_BY_CONTENT_TYPE.get(content_type_of(attributes))
    return value_type if value_type and has_header(value) else STRING
