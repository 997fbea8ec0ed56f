"""The table of the types that the import copies: the commands that read each from Redis, and how its reply is encoded.

It has one row for each of `VALUE_TYPES`.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from gossip.store.entries.collection import DamagedCollection, Fields
from gossip.store.entries.sorted_set import SortedSet, decode_scores
from gossip.store.entries.value_types import HASH, SET, SORTED_SET, STRING, ValueType


def _pairs(strings: Sequence[bytes]) -> Fields:
    return Fields.of(dict(zip(strings[::2], strings[1::2], strict=False)))


def _members(strings: Sequence[bytes]) -> Fields:
    return Fields.of(dict.fromkeys(strings, b""))


def _join_in_order(pages: Sequence[Fields]) -> Fields:
    """Returns the fields of all pages, each once. Unlike a dict, this needs no object for each field."""
    fields = Fields.concatenate(pages)
    try:
        fields.check()
    except DamagedCollection:  # the source has repeated a field, which is rare, so this way may be slow
        fields = Fields()
        for page in pages:
            fields = fields.updated(dict(page.items()))
    return fields


def _join_by_score(pages: Sequence[Fields]) -> Fields:
    """Returns the sorted set of the members of all pages, which ZSCAN gives in any order and perhaps twice."""
    scores: dict[bytes, float] = {}
    for page in pages:
        for batch in page.batches():
            scores.update(zip(batch, decode_scores([*batch.values()]), strict=True))
    return SortedSet(Fields()).updated(scores)


class SourceType(NamedTuple):
    """A row of the table. A *page* is the part of a collection that one reply has."""

    value_type: ValueType
    length_command: str
    """The Redis command that returns a string's length, or a collection's number of fields."""
    read_command: str
    """The Redis command that returns the whole value."""
    read_options: tuple[str, ...] = ()
    """The arguments of `read_command` after the key."""
    page_command: str = ""
    """The Redis command that returns a cursor and a page; empty for a string."""
    encode_page: Callable[[Sequence[bytes]], Fields] = _pairs
    """Encodes the strings of a page."""
    join_pages: Callable[[Sequence[Fields]], Fields] = _join_in_order
    """Returns the collection that the map stores. Raises DamagedCollection if the pages are not of this type."""


_ROWS = (
    SourceType(STRING, "STRLEN", "GET"),
    SourceType(HASH, "HLEN", "HGETALL", page_command="HSCAN"),
    SourceType(SET, "SCARD", "SMEMBERS", page_command="SSCAN", encode_page=_members),
    SourceType(SORTED_SET, "ZCARD", "ZRANGE", ("0", "-1", "WITHSCORES"), "ZSCAN", join_pages=_join_by_score),
)

SOURCE_TYPES = {row.value_type.name: row for row in _ROWS}
"""The rows by the names that Redis' TYPE returns."""
