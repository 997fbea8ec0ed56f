"""Entry: the last-write-wins rule as a table, and attributes as bytes. `test_last_write_wins.py` has the algebra."""

import pytest

from gossip.store.entries.attributes import content_type_of, encode_attributes, expiry_of, replace_expiry
from gossip.store.entries.entry import Entry, entry_size
from gossip.store.merge import newest

LESS_THEN_MORE = {
    "time": (Entry(1, 9, b"z"), Entry(2, 1, b"a")),
    "node ID, at the same time": (Entry(1, 1, b"z"), Entry(1, 2, b"a")),
    "value, under the same stamp": (Entry(1, 1, b"a"), Entry(1, 1, b"b")),
    "a longer value, under the same stamp": (Entry(1, 1, b"a"), Entry(1, 1, b"aa")),
    "a value over a tombstone, under the same stamp": (Entry(1, 1, None), Entry(1, 1, b"")),
    "a later tombstone": (Entry(1, 1, b"a"), Entry(2, 1, None)),
    "attributes, under the same stamp and value": (Entry(1, 1, b"a", b""), Entry(1, 1, b"a", b"x")),
    "a value over attributes": (Entry(1, 1, None, b"z"), Entry(1, 1, b"", b"a")),
}


@pytest.mark.parametrize(("less", "more"), LESS_THEN_MORE.values(), ids=LESS_THEN_MORE.keys())
def test_newest_entry_wins(less: Entry, more: Entry) -> None:
    assert newest(less, more) == more
    assert newest(more, less) == more


def test_equal_entries_tie() -> None:
    entry = Entry(1, 2, b"v", b"x")
    assert newest(entry, Entry(1, 2, b"v", b"x")) == entry


@pytest.mark.parametrize(
    ("key", "entry", "expected"),
    [
        (b"k", Entry(1, 1, b""), 1),
        (b"key", Entry(1, 1, b"value"), 8),
        (b"key", Entry(1, 1, None), 3),
        (b"key", Entry(1, 1, b"value", b"xy"), 10),
    ],
)
def test_size_counts_key_value_and_attributes(key: bytes, entry: Entry, expected: int) -> None:
    assert entry_size(key, entry) == expected


def test_no_attributes_take_no_bytes() -> None:
    assert encode_attributes() == b""
    assert (expiry_of(b""), content_type_of(b"")) == (0, b"")


def test_attribute_is_a_tag_a_length_and_its_bytes() -> None:
    assert encode_attributes(expiry=258) == b"\x01\x00\x08\x00\x00\x00\x00\x00\x00\x01\x02"
    assert encode_attributes(content_type=b"text/html") == b"\x02\x00\x09text/html"


def test_expiry_and_content_type_are_decoded() -> None:
    both = encode_attributes(1_700_000_000_000_000, b"text/plain")
    assert expiry_of(both) == 1_700_000_000_000_000
    assert content_type_of(both) == b"text/plain"


def test_replaced_expiry_leaves_other_attributes_as_they_are() -> None:
    unknown = b"\x63\x00\x02ab"
    old = encode_attributes(5, b"text/html") + unknown
    assert replace_expiry(old, 9) == encode_attributes(9, b"text/html") + unknown
    assert replace_expiry(b"", 9) == encode_attributes(9)


def test_unknown_attributes_are_ignored() -> None:
    assert expiry_of(b"\x63\x00\x02ab" + encode_attributes(expiry=7) + b"\x64\x00\x00") == 7


@pytest.mark.parametrize(
    "attributes",
    [b"\x01", b"\x01\x00\x08", b"\x01\x00\x08\0\0", b"\x01\x00\x01\x05", b"extra bytes"],
)
def test_malformed_attributes_are_ignored(attributes: bytes) -> None:
    assert (expiry_of(attributes), content_type_of(attributes)) == (0, b"")


def test_only_the_first_attributes_are_read() -> None:
    """Decoding an entry with 20,000 attributes would stall the node that receives it."""
    unknown, expiry = b"\x09\0\0", encode_attributes(5)
    assert expiry_of(15 * unknown + expiry) == 5
    assert expiry_of(16 * unknown + expiry) == 0
