"""The key index against a plain sorted list."""

import random

from hypothesis import given
from hypothesis import strategies as st

from gossip.store.keys.key_index import MAX_LIST_LENGTH, KeyIndex

keys = st.binary(max_size=3)


@given(st.lists(st.tuples(st.booleans(), keys)), keys, st.integers(0, 9), st.booleans())
def test_index_behaves_like_a_sorted_set(
    changes: list[tuple[bool, bytes]], first: bytes, limit: int, exclusive: bool
) -> None:
    index = KeyIndex()
    plain: set[bytes] = set()
    for adds, key in changes:
        (index.add if adds else index.discard)(key)
        (plain.add if adds else plain.discard)(key)
    expected = sorted(key for key in plain if key > first or (key == first and not exclusive))
    assert index.keys_from(first, limit, exclusive) == expected[:limit]
    assert index.keys_from(b"", 1000) == sorted(plain)


def test_long_lists_are_split_and_empty_ones_removed() -> None:
    rng = random.Random(1)
    numbers = rng.sample(range(10**6), 5 * MAX_LIST_LENGTH)
    index = KeyIndex()
    for number in numbers:
        index.add(b"%06d" % number)
    expected = sorted(b"%06d" % number for number in numbers)
    assert index.keys_from(b"", 10**6) == expected
    assert index.keys_from(expected[3000], 3000, exclusive=True) == expected[3001:6001]
    assert index.keys_from(expected[-1], 10, exclusive=True) == []
    for key in expected[: 3 * MAX_LIST_LENGTH]:
        index.discard(key)
    assert index.keys_from(b"", 10**6) == expected[3 * MAX_LIST_LENGTH :]
    for key in expected:
        index.discard(key)
    assert index.keys_from(b"", 10) == []
    index.add(b"again")
    assert index.keys_from(b"", 10) == [b"again"]
