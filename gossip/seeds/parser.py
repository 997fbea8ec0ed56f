"""Parses a seed file: the JSON with the values that a node starts with (SEED_FILE), or that `import` applies.

The file is one object. A key's value is an entry as in a bulk write, or else *flat*: a string stands for its text, and
any other value for its JSON. An object is always an entry, so that a misspelled `value` is not stored in silence.
"""

import json
from collections import Counter
from collections.abc import Iterable, Mapping
from itertools import islice
from typing import Any

from gossip.input.errors import InvalidInput
from gossip.input.flag_types import explain_quoted_number
from gossip.input.json_errors import TOO_DEEP
from gossip.input.json_input import (
    InvalidExpiry,
    check_form,
    lacks_value,
    load_document,
    parse_entries,
)
from gossip.input.validation import to_key
from gossip.keyspace.attributes import Item
from gossip.observability.ignored_input import MAX_WARNINGS, shown
from gossip.parsing.export_frame import is_frame

_OBJECT_FORM = r'an object as a string: "{\"a\": 1}"'

_ENCODER = json.JSONEncoder(ensure_ascii=False, allow_nan=False)


class _HasTtl(Exception):
    """An entry has a `ttl`, from which each node would compute another expiry."""


class _Decimal(float):
    """A number that remembers its spelling, so that the version 3.10 is not stored as 3.1."""

    __slots__ = ("text",)

    def __init__(self, text: str) -> None:
        self.text = text


class _Object(dict[str, Any]):
    """A JSON object that remembers its repeated names."""

    __slots__ = ("repeated",)

    def __init__(self, pairs: list[tuple[str, Any]]) -> None:
        super().__init__(pairs)
        counts = Counter(name for name, _ in pairs).items() if len(self) < len(pairs) else ()
        self.repeated = tuple(name for name, count in counts if count > 1)


def example_for(prefix: str) -> str:
    """Returns the words that show the form of a seed file, for a node with this SEED_PREFIX."""
    start = "" if prefix else "flags/"
    return f'JSON such as {{"{start}a": "off", "{start}b": true, "{start}c": 20}}'


def parse_seeds(text: bytes, prefix: str, max_keys: int, max_value_bytes: int) -> tuple[dict[bytes, Item], list[str]]:
    """Parses a seed file in UTF-8. Returns the items by key, and a sentence for each problem. Raises InvalidInput.

    `prefix` goes before each key.
    """
    example = example_for(prefix)
    values = _parse_object(text, max_keys, example)
    del text  # a large file must not stay in memory beside its items
    are_strings = [*map(_says_string, values.values())]
    for key, value in values.items():
        values[key] = _as_entry(key, value, example)
    try:
        items, problems = parse_entries(values, max_value_bytes, _refuse_ttl)
    except _HasTtl:
        # `parse_entries` has respelled the fields.
        key = next(key for key, entry in values.items() if entry.get("ttl") is not None)
        raise InvalidInput(f"values to start with cannot have a ttl; remove it from {key[:100]!r}") from None
    except InvalidExpiry as error:
        raise InvalidInput(error.problem) from None
    if prefix:
        items = {to_key(prefix + key.decode()): item for key, item in items.items()}
    for key in values.repeated[:MAX_WARNINGS]:
        problems.append(f"the key {shown(key)} is repeated, and only its last value counts; remove the others")
    return items, [*problems, *_explain_flags(items, are_strings)]


def _explain_flags(items: Mapping[bytes, Item], are_strings: Iterable[bool]) -> list[str]:
    """Returns a sentence for each flag that seems mistaken. `are_strings` says which values were in quotes."""
    mistyped = (
        explain_quoted_number(key, item.value) if is_string else ""
        for (key, item), is_string in zip(items.items(), are_strings, strict=True)
    )
    return [*islice(filter(None, mistyped), MAX_WARNINGS)]


def _says_string(value: object) -> bool:
    """Returns whether a key's value in the file is flat and in quotes, or an entry with the `type` string."""
    if isinstance(value, dict):
        return any(name.lower() == "type" and str(field).lower() == "string" for name, field in value.items())
    return isinstance(value, str)


def _parse_object(text: bytes, max_keys: int, example: str) -> _Object:
    try:
        values = load_document(text, max_keys, parse_float=_Decimal, object_pairs_hook=_Object)
    except InvalidInput as error:
        raise InvalidInput(f"{error}; write {example}") from None
    if not isinstance(values, _Object):
        raise InvalidInput(f"it is no JSON object; write {example}")
    if is_frame(values):
        raise InvalidInput(f"it is a part of an export; write {example}")
    check_form(values)
    return values


def _as_entry(key: str, value: object, example: str) -> dict[str, Any]:
    """Returns a key's value in the file as an entry of a bulk write. Raises InvalidInput."""
    if isinstance(value, dict):
        if lacks_value(key, value):
            raise InvalidInput(f'{key[:100]!r} is an object without "value"; write {example}, and {_OBJECT_FORM}')
        return value
    if isinstance(value, str):
        return {"value": value}
    try:
        return {"value": _to_json(value)}
    except RecursionError:
        raise InvalidInput(f"{TOO_DEEP}; put the value of {key[:100]!r} into a string") from None
    except ValueError:
        problem = f"the value of {key[:100]!r} has a number that is not finite"
        raise InvalidInput(f"{problem}; put the number in quotes") from None


def _to_json(value: object) -> str:
    """Returns the JSON of a flat value, with its decimals as written. Raises ValueError for one that is not finite.

    The spacing is that of `json.dumps`, so that a reformatted file has the same seeds, on all peers.
    """
    if isinstance(value, list):
        return "[" + ", ".join(map(_to_json, value)) + "]"
    if isinstance(value, dict):
        return "{" + ", ".join(f"{_to_json(name)}: {_to_json(member)}" for name, member in value.items()) + "}"
    text = _ENCODER.encode(value)
    return value.text if isinstance(value, _Decimal) else text


def _refuse_ttl(_: float | None) -> int:
    raise _HasTtl
