"""The last-write-wins rule is a total order, so merging is commutative, associative and idempotent."""

from functools import reduce
from random import Random

from hypothesis import given
from hypothesis import strategies as st

from gossip.store.entries.entry import Entry
from gossip.store.merge import newest
from tests.unit.strategies import any_entries, few_items, near_entries, store_of

entries = near_entries | any_entries


@given(entries, entries)
def test_merging_is_commutative(a: Entry, b: Entry) -> None:
    assert newest(a, b) == newest(b, a)


@given(entries, entries, entries)
def test_merging_is_associative(a: Entry, b: Entry, c: Entry) -> None:
    assert newest(newest(a, b), c) == newest(a, newest(b, c))


@given(entries)
def test_merging_is_idempotent(a: Entry) -> None:
    assert newest(a, a) == a


@given(entries, entries)
def test_later_stamp_wins(a: Entry, b: Entry) -> None:
    if (a.stamp, a.origin) < (b.stamp, b.origin):
        assert newest(a, b) == b


@given(st.integers(1, 5), st.none() | st.binary(max_size=3), st.none() | st.binary(max_size=3))
def test_greater_value_wins_under_the_same_stamp(time: int, value: bytes | None, other: bytes | None) -> None:
    stands = newest(Entry(time, 1, value), Entry(time, 1, other))
    values = [v for v in (value, other) if v is not None]
    assert stands.value == (max(values) if values else None)


@given(st.lists(entries, min_size=1, max_size=8), st.randoms(use_true_random=False))
def test_order_of_delivery_does_not_matter(delivered: list[Entry], rng: Random) -> None:
    shuffled = [*delivered, *delivered]
    rng.shuffle(shuffled)
    assert reduce(newest, shuffled) == reduce(newest, delivered)


@given(few_items, few_items)
def test_stores_converge_whatever_arrives_first(
    first: list[tuple[bytes, Entry]], second: list[tuple[bytes, Entry]]
) -> None:
    one, other = store_of([*first, *second]), store_of([*second, *first])
    expected: dict[bytes, Entry] = {}
    for key, entry in first + second:
        expected[key] = newest(expected.get(key, entry), entry)
    assert dict(one.items()) == dict(other.items()) == expected
    assert one.fingerprint() == other.fingerprint()
    assert (one.entries, one.total_bytes) == (other.entries, other.total_bytes)
