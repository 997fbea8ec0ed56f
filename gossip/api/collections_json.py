"""Shows the hashes and sets of Redis clients as JSON. HTTP clients never see their stored encoding, except in exports.

- No edits: HTTP can overwrite, renew or delete a hash or set. Only an import can create one.
- Off the event loop: decoding takes time and memory for each field, so a worker thread converts large collections.
"""

import json
from collections.abc import Iterable

from gossip.http.response import HttpError
from gossip.store.collection import (
    CONTENT_TYPE_PREFIX,
    MAX_JSON_GROWTH,
    ValueType,
    collection_attributes,
    to_json,
    type_of,
)
from gossip.store.entry import Entry, content_type_of

_MARKERS = {
    content_type_of(collection_attributes(value_type, expiry=0)) for value_type in (ValueType.HASH, ValueType.SET)
}
"""The stored content types that mark a value as a hash or a set."""


def is_collection(entry: Entry) -> bool:
    """Returns whether an entry's value is a hash or a set."""
    # Each read asks this, and searching the attributes is faster than decoding their content type.
    return entry.attributes.find(CONTENT_TYPE_PREFIX) >= 0 and type_of(entry) is not ValueType.STRING


def refuse_marker(content_type: bytes) -> None:
    """Raises HttpError 422 if a client's content type would mark its value as a hash or a set."""
    if content_type in _MARKERS:
        raise HttpError(
            422, f"the content type {content_type.decode()} is reserved; write hashes and sets on the Redis port"
        )


def collection_json(entry: Entry) -> bytes | None:
    """Returns a hash as a JSON object and a set as a JSON array, in one line; None for any other value."""
    content = to_json(entry)
    return None if content is None else json.dumps(content, ensure_ascii=False).encode()


def shown_value(entry: Entry) -> bytes:
    """Returns the bytes that an HTTP client reads for an entry: its value, or the JSON of a hash or set."""
    return collection_json(entry) or entry.value or b""


def max_collection_bytes(entries: Iterable[Entry]) -> int:
    """Returns an upper bound in bytes for the JSON of the hashes and sets among the entries."""
    return MAX_JSON_GROWTH * sum(len(entry.value or b"") for entry in entries if is_collection(entry))
