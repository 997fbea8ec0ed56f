"""Parses JSON from clients and from the seed file, in particular the object of entries in a bulk write.

- Bounded parsing: a bulk write has a limited number of strings and brackets, so small input can't take much CPU or
  memory. Python itself limits the digits of a number, and raises RecursionError for deep nesting.
"""

import base64
import json
import math
import threading
from collections.abc import Callable, Collection, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from typing import Any, TypeGuard

from gossip.input.errors import InputTooLarge, InvalidInput
from gossip.input.json_errors import ONE_OBJECT, TOO_DEEP, explain_json_error
from gossip.input.validation import check_content_type, check_value_size, refuse_marker, to_key
from gossip.keyspace.attributes import Item, make_attributes
from gossip.net.blocking import about_to_block
from gossip.observability.ignored_input import MAX_WARNINGS, MORE_IGNORED, shown
from gossip.parsing.json_fields import AmbiguousField, FieldNames
from gossip.parsing.spelling import fold, most_similar

MAX_ITEMS = 1_000
"""Maximum number of keys in one bulk write. A write of this size blocks other writes for about 10 ms."""

_QUOTES_PER_ITEM, _BRACKETS_PER_ITEM = 64, 32
"""Limits on the JSON of a bulk write: quote characters and brackets per allowed key, several times the usual need."""

MAX_JSON_ELEMENTS = 2**20
"""The most elements of arrays and objects that are parsed at once, besides those of a bulk write's keys. Each takes up
to 30 bytes of memory, so without this limit, memory would grow by many times MAX_VALUE_BYTES."""

_ALL_BYTES_BUT_BRACKETS = bytes(set(range(256)) - set(b"[]{}"))
_WHITESPACE = bytes(byte for byte in range(128) if chr(byte).isspace())

_ITEM = '{"value": "text"} or {"base64": "dGV4dA=="}'
_FORM = 'a JSON object is needed, such as {"key": {"value": "text"}}'

_ENTRY_FIELDS = FieldNames("value", "base64", "ttl", "expiry", "contentType", exact_wins=True)
_OUTPUT_FIELDS = {"type", "counter", "stamp", "origin", "etag", "key", "event", "id", "writtenBy", "writtenAt"}
_KNOWN_FIELDS = _ENTRY_FIELDS.names | _OUTPUT_FIELDS
"""The JSON fields of an entry that cause no warning: those of a write, and those that Gossipcar itself outputs."""

MIN_EXPIRY, MAX_EXPIRY = 10**15, 10**17
"""The range of a write's `expiry` field, in microseconds since the Unix epoch: the years 2001 to 5138.

A time that a client gives in seconds, milliseconds or nanoseconds by mistake is outside this range.
"""

_SMALL_JSON_BYTES = 4096
"""JSON of up to this many bytes is parsed within about a millisecond."""

_parse_lock = threading.Lock()
"""Lets one thread at a time parse the JSON of a large request.

Parsing 1 MB may take 30 MB of memory, and because of the GIL two threads would not be faster than one.
"""


def parse_items(
    body: bytes, max_value_bytes: int, expiry_after: Callable[[float | None], int], default_expiry: int = 0
) -> tuple[dict[bytes, Item], list[str]]:
    """Parses the JSON object of a bulk write. Returns the items by key, and a sentence for each ignored field.

    `expiry_after` converts an entry's `ttl` in seconds to an expiry time, in microseconds since the Unix epoch. Entries
    without a `ttl` get `default_expiry`. If `default_expiry` is 0, they keep their own `expiry` field, even if that
    time has passed. Raises InvalidInput, also for a value over `max_value_bytes`, or for too much JSON for `MAX_ITEMS`
    keys.
    """
    items = load_document(body, MAX_ITEMS)
    check_form(items)
    return parse_entries(items, max_value_bytes, expiry_after, default_expiry)


def load_document(body: bytes, max_items: int, **hooks: Any) -> Any:
    """Parses JSON that may have `max_items` keys, with the `hooks` of `json.loads`. Raises InvalidInput."""
    check_structure(body, max_items)
    try:
        return json.loads(body.decode("utf-8-sig"), **hooks)
    except RecursionError:
        raise InvalidInput(TOO_DEEP) from None
    except ValueError as error:
        raise InvalidInput(f"this is not valid JSON in UTF-8: {explain_json_error(error)}") from None


def parse_entries(
    items: dict[str, Any], max_value_bytes: int, expiry_after: Callable[[float | None], int], default_expiry: int = 0
) -> tuple[dict[bytes, Item], list[str]]:
    """Returns the result of `parse_items` for a JSON object that is already parsed. Raises InvalidInput.

    Respells the fields in `items` itself, because a copy of a large seed file would take much memory.
    """
    for key, item in items.items():
        items[key] = _respell(key, item)
    parsed = {
        to_key(key): parse_item(key, item, max_value_bytes, expiry_after, default_expiry) for key, item in items.items()
    }
    for item in parsed.values():
        refuse_marker(item.content_type)
    return parsed, _explain_ignored({name for item in items.values() for name in item} - _KNOWN_FIELDS)


def _explain_ignored(names: Collection[str]) -> list[str]:
    by_fold = {fold(name): name for name in sorted(_ENTRY_FIELDS.names)}
    problems = []
    for name in sorted(names)[:MAX_WARNINGS]:
        similar = most_similar(fold(name[:40]), by_fold, cutoff=0.66)
        advice = f"did you mean {by_fold[similar]}?" if similar else f"the fields are {', '.join(by_fold.values())}"
        problems.append(f"the field {shown(name)} is ignored; {advice}")
    return problems if len(names) <= MAX_WARNINGS else [*problems, MORE_IGNORED]


def lacks_value(key: str, item: object) -> bool:
    """Returns whether an entry has neither `value` nor `base64`, in any spelling. Raises InvalidInput."""
    fields = _respell(key, item)
    return fields.get("value") is None and fields.get("base64") is None


def _respell(key: str, item: object) -> Mapping[str, Any]:
    """Returns an entry's fields under their documented names; none if it is no JSON object. Raises InvalidInput."""
    if not isinstance(item, dict):
        return {}
    # `value` and `base64` are one field in two forms, so either one wins over other spellings of the other.
    if (item.get("value") is None) != (item.get("base64") is None):
        item = {"value": None, "base64": None, **item}
    try:
        return _ENTRY_FIELDS.respell(item)
    except AmbiguousField as error:
        raise InvalidInput(f"in the entry of {key[:100]!r}, {error}") from None


def parse_lock_for(body: bytes) -> AbstractContextManager[object]:
    """Returns the lock to hold while parsing a request body. A small body needs none."""
    if len(body) <= _SMALL_JSON_BYTES:
        return nullcontext()
    about_to_block()
    return _parse_lock


def parse_json(text: bytes) -> Any:
    """Parses any JSON. Raises ValueError."""
    try:
        return json.loads(text.decode("utf-8-sig"), parse_float=_parse_float, parse_constant=_parse_float)
    except RecursionError:
        raise ValueError(TOO_DEEP) from None


def _parse_float(text: str) -> float:
    number = float(text)
    if not math.isfinite(number):
        raise ValueError(f"{text} is not a number in JSON")
    return number


def _outside_strings(text: bytes) -> bytes:
    return b"".join(_unescape(text).split(b'"')[::2])


def _unescape(text: bytes) -> bytes:
    """Removes escaped backslashes and escaped quotes from a JSON text, so that each remaining quote delimits a
    string.
    """
    return text.replace(b"\\\\", b"").replace(b'\\"', b"")


def check_structure(body: bytes, max_items: int) -> None:
    """Raises InvalidInput if JSON has too many strings or brackets for `max_items` keys.

    Does not parse the text.
    """
    too_many = InputTooLarge(f"the JSON has too many values; write up to {max_items} keys in one request")
    if _unescape(body).count(b'"') > _QUOTES_PER_ITEM * max_items:
        raise too_many
    max_commas = MAX_JSON_ELEMENTS + _QUOTES_PER_ITEM * max_items
    if body.count(b",") > max_commas and _outside_strings(body).count(b",") > max_commas:
        raise too_many
    if len(_outside_strings(body).translate(None, _ALL_BYTES_BUT_BRACKETS)) > _BRACKETS_PER_ITEM * max_items:
        raise too_many


def check_form(items: object) -> None:
    """Raises InvalidInput unless the parsed JSON of a bulk write is an object of entries by key.

    A response of `/keys` and an event from `/watch`, which users paste by mistake, get error messages of their own.
    """
    if not isinstance(items, dict):
        raise InvalidInput(_FORM)
    if isinstance(items.get("keys"), list) and "next" in items:
        raise InvalidInput('this is a page of /keys; use only its "entries", which it has with values=1')
    # In a seed file, "key" alone may be a key with a flat value.
    names = {name.lower() for name, content in items.items() if isinstance(content, str)}
    if "key" in names and not names.isdisjoint(("value", "base64", "origin")):
        raise InvalidInput(f"this is a single entry or event; {ONE_OBJECT}")


def parse_item(
    key: str,
    item: Mapping[str, Any],
    max_value_bytes: int,
    expiry_after: Callable[[float | None], int],
    default_expiry: int,
) -> Item:
    """Returns the value and attributes in `item`, the JSON object of one key. Raises InvalidInput.

    `expiry_after` converts the object's `ttl` in seconds to an expiry time, in microseconds since the Unix epoch.
    `default_expiry` is the expiry time that the request sets for all its keys without a `ttl`, or 0 for none. It
    overrides the object's `expiry` field, which may be left over from an earlier read of the key.
    """
    if (item.get("value") is None) == (item.get("base64") is None):
        raise InvalidInput(f"the value of {key[:100]!r} must be an object such as {_ITEM}")
    value = _parse_base64(key, item["base64"]) if item.get("value") is None else _parse_text(key, item["value"])
    check_value_size(key, value, max_value_bytes)
    ttl, content_type = item.get("ttl"), item.get("contentType")
    if content_type is None:
        content_type = ""
    # A content type that is no string is replaced by an unprintable byte, which the validation then refuses.
    encoded_type = content_type.encode(errors="replace") if isinstance(content_type, str) else b"\0"
    check_content_type(encoded_type)
    if ttl is None:
        expires_at = default_expiry or _parse_expiry(key, item.get("expiry"))
    else:
        expires_at = expiry_after(float(ttl) if _is_number(ttl) and 0 < ttl < 10**15 else None)
    return Item(value, make_attributes(expires_at, content_type=encoded_type))


def _is_number(value: object) -> TypeGuard[int | float]:
    return isinstance(value, (int, float)) and not isinstance(value, bool)


def _parse_text(key: str, text: object) -> bytes:
    if not isinstance(text, str):
        try:
            typed = json.dumps(text)
        except RecursionError:
            raise InvalidInput(TOO_DEEP) from None
        example = json.dumps({"value": typed if len(typed) <= 40 else "text"})
        raise InvalidInput(f"the value of {key[:100]!r} must be a string; put it in quotes: {example}")
    try:
        return text.encode()
    except UnicodeEncodeError:
        raise InvalidInput(f"the value of {key[:100]!r} has an unpaired surrogate; for bytes, use base64") from None


def _parse_base64(key: str, encoded: object) -> bytes:
    if isinstance(encoded, str):
        with suppress(ValueError):
            # Whitespace is removed first, because tools such as `base64` wrap long lines.
            return base64.b64decode(encoded.encode().translate(None, _WHITESPACE), validate=True)
    raise InvalidInput(f"the base64 of {key[:100]!r} is not valid; use the standard alphabet, with padding")


class InvalidExpiry(InvalidInput):
    """An entry's `expiry` is no valid time. `problem` is the message without its advice to use a TTL."""

    def __init__(self, key: str) -> None:
        self.problem = f"the expiry of {key[:100]!r} must be a number of microseconds since 1970, or null"
        super().__init__(f"{self.problem}; for seconds from now, use ttl")


def _parse_expiry(key: str, expiry: object) -> int:
    """Returns an entry's `expiry` field in microseconds since the Unix epoch, or 0 for none. Raises InvalidInput."""
    if expiry is None:
        return 0
    if _is_number(expiry) and (expiry == 0 or MIN_EXPIRY <= expiry <= MAX_EXPIRY):
        return int(expiry)
    raise InvalidExpiry(key)
