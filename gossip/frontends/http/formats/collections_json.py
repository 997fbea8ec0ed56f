"""Shows the collections of Redis clients as JSON. HTTP clients never see their stored encoding, except in exports.

- No edits: HTTP can overwrite, renew or delete a collection. Only an import can create one.
"""

from collections.abc import Iterable

from gossip.store.entries.collection import SPAN_BYTES
from gossip.store.entries.entry import Entry
from gossip.store.entries.value_types import MAX_JSON_GROWTH, STRING, ValueType

_MAX_KEPT_BYTES = 4 * 2**20
"""The most bytes of `_latest`."""

_latest: tuple[bytes | None, ValueType, bytes | None] = (None, STRING, None)
"""The large collection that was last converted, its type and its JSON. A crowd of its readers shares one conversion,
so that none of them waits until its request times out."""


def collection_json(entry: Entry) -> bytes | None:
    """Returns the JSON of a collection, in one line; None for any other value."""
    global _latest
    value, value_type = entry.value or b"", entry.value_type
    latest_value, latest_type, content = _latest
    if value is not latest_value or value_type is not latest_type:
        content = value_type.to_json(value)
        if content and SPAN_BYTES < len(value) <= _MAX_KEPT_BYTES - len(content):
            _latest = value, value_type, content
    return content


def shown_value(entry: Entry) -> bytes:
    """Returns the bytes that an HTTP client reads for an entry: its value, or the JSON of a collection."""
    return collection_json(entry) or entry.value or b""


def max_collection_bytes(entries: Iterable[Entry]) -> int:
    """Returns an upper bound in bytes for the JSON of the collections among the entries."""
    return MAX_JSON_GROWTH * sum(len(entry.value or b"") for entry in entries if entry.value_type is not STRING)
