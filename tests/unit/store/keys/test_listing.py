"""Scans and key counts of a store, with and without the sorted index."""

import random
import threading
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.clock import MICROS
from gossip.keyspace.replica_keyspace import ReplicaKeyspace
from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.entry import Entry
from gossip.store.errors import NotAnInteger
from gossip.store.keys.key_filter import ALL_KEYS, KeyFilter
from gossip.store.keys.key_index import KeyIndex
from gossip.store.keys.patterns import compile_pattern, literal_prefix
from gossip.store.store import Store
from tests.support.fakes import NOON, FakeWallClock, exchange_between, make_store
from tests.support.nodes import wait_until


def steps(store: Store, count: int, wanted: KeyFilter = ALL_KEYS) -> list[list[bytes]]:
    """Returns the keys of each step of a whole scan."""
    keys, cursor = store.listing.scan(0, count, wanted)
    found = [keys]
    while cursor:
        keys, cursor = store.listing.scan(cursor, count, wanted)
        found.append(keys)
    return found


def scanned(store: Store, count: int, wanted: KeyFilter = ALL_KEYS) -> list[bytes]:
    return sorted(key for keys in steps(store, count, wanted) for key in keys)


def numbered(prefix: bytes, count: int) -> list[bytes]:
    return [b"%b%05d" % (prefix, number) for number in range(count)]


def large_store(keys: list[bytes]) -> Store:
    store = make_store()
    store.merge((key, Entry(NOON, 2, b"")) for key in [*numbered(b"other:", 12_000), *keys])
    return store


def build_index(store: Store) -> None:
    store.listing.scan(0, 1, KeyFilter(b"any"))
    wait_until(lambda: "index" not in [thread.name for thread in threading.enumerate()], 60)


@pytest.mark.parametrize(
    ("pattern", "prefix"),
    [
        (b"wp:posts:*", b"wp:posts:"),
        (b"exact", b"exact"),
        (b"*a", b""),
        (b"a?b", b"a"),
        (b"a[bc]d", b"a"),
        (b"a[^b]c", b"a"),
        (rb"a\*\[\\b*", rb"a*[\b"),
        (rb"a[*][?][[][\]]b*", b"a*?[]b"),
    ],
)
def test_literal_prefix_ends_at_the_first_wildcard(pattern: bytes, prefix: bytes) -> None:
    assert literal_prefix(pattern) == prefix


@pytest.mark.slow
def test_each_match_begins_with_the_literal_prefix() -> None:
    rng, alphabet = random.Random(1), b"a*?[[]]^-\\"
    names = [b"", *(bytes([a]) for a in {*alphabet}), *(bytes([a, b]) for a in {*alphabet} for b in {*alphabet})]
    for _ in range(1_000):
        pattern = bytes(rng.choices(alphabet, k=rng.randrange(7)))
        prefix = literal_prefix(pattern)
        assert all(name.startswith(prefix) for name in filter(compile_pattern(pattern).fullmatch, names)), pattern


@given(st.sets(st.lists(st.sampled_from(b"\0a\xff"), max_size=4).map(bytes)), st.integers(0, 20))
def test_index_finds_the_keys_with_a_prefix(keys: set[bytes], limit: int) -> None:
    index = KeyIndex()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("gossip.store.keys.key_index.MAX_LIST_LENGTH", 3)
        for key in sorted(keys, key=lambda key: key[::-1]):
            index.add(key)
    for prefix in (b"\0", b"a", b"a\xff", b"b", b"\xff", b"\xff\xff"):
        expected = sorted(key for key in keys if key.startswith(prefix))
        assert index.with_prefix(prefix, limit) == (expected if len(expected) <= limit else None)


@pytest.mark.slow
def test_scan_by_prefix_takes_few_steps_and_ignores_deleted_keys() -> None:
    store = large_store([*numbered(b"few:", 5), *numbered(b"many:", 3_200), *numbered(b"gone:", 1_000)])
    store.delete(numbered(b"gone:", 500))
    build_index(store)
    store.delete(numbered(b"gone:", 1_000))
    assert [sorted(keys) for keys in steps(store, 10, KeyFilter(b"few:"))] == [numbered(b"few:", 5)]
    assert steps(store, 10, KeyFilter(b"gone:")) == [[]]
    assert scanned(store, 10, KeyFilter(b"many:")) == numbered(b"many:", 3_200)
    assert len(steps(store, 10, KeyFilter(b"many:"))) < 40


@pytest.mark.slow
def test_scan_may_alternate_between_nodes_with_and_without_an_index(monkeypatch: pytest.MonkeyPatch) -> None:
    keys = numbered(b"tag:", 1_000)
    indexed, plain = large_store(keys), large_store(keys)
    build_index(indexed)
    monkeypatch.setattr(plain.listing.sorted, "_start", lambda: None)
    found, cursor = [], 0
    for store in [indexed, plain] * 1_000:
        batch, cursor = store.listing.scan(cursor, 10, KeyFilter(b"tag:"))
        found += batch
        for changed in (indexed, plain):
            changed.delete(batch[::2])
            changed.put(b"tag:new:%d" % cursor, b"")
        if not cursor:
            break
    assert sorted(key for key in found if b"new" not in key) == keys


@pytest.mark.slow
def test_step_stays_small_while_the_scanned_keys_are_deleted() -> None:
    """A script passes each step's keys to Lua's `unpack`, which has a limit."""
    store = large_store(numbered(b"tag:", 3_500))
    build_index(store)
    sizes, cursor = [], 0
    while cursor or not sizes:
        keys, cursor = store.listing.scan(cursor, 500, KeyFilter(b"tag:"))
        sizes.append(store.delete(keys))
    assert sum(sizes) == 3_500
    assert max(sizes) < 510


@pytest.mark.slow
def test_scan_returns_each_counter_once() -> None:
    here, peer = make_store(1), make_store(2)
    keys = numbered(b"hits:", 300)
    for key in keys[::2]:
        here.put(key, b"1")
    exchange_between(here, peer)
    for key in keys:
        here.counters.add(key, 1)
        peer.counters.add(key, 1)
    exchange_between(here, peer)
    assert scanned(here, 1) == scanned(peer, 10) == scanned(here, 1_000, KeyFilter(b"hits:")) == keys


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_counts_and_listings_agree_with_reads(seed: int) -> None:
    """Random writes, increments, TTLs, deletes and flushes at two nodes, with and without a sweep in between."""
    rng, wall = random.Random(seed), FakeWallClock()
    stores = [make_store(1, wall=wall), make_store(2, wall=wall)]
    names = {b"": [b"a", b"d", b"db16:a"], b"db1:": [b"db1:a", b"db1:b"], b"db15:": [b"db15:a"]}
    for _ in range(250):
        store, key = rng.choice(stores), rng.choice(rng.choice([*names.values()]))
        expiry = rng.choice([0, wall.now + rng.randrange(1, 3 * MICROS)])
        attributes = encode_attributes(expiry, flags=rng.choice([None, 0]))
        match rng.randrange(12):
            case 0 | 1:
                store.write(key, rng.choice([b"1", b"text"]), attributes)
            case 2 | 3 | 4:
                with suppress(NotAnInteger):
                    store.counters.add(key, 1, encode_attributes(expiry))
            case 5:
                store.delete([key])
            case 6:
                store.change_attributes(key, lambda _, wanted=attributes: wanted)
            case 7:
                store.flush_cache()
            case 8:
                store.remove_expired()
            case 9:
                exchange_between(*stores)
        wall.now += rng.choice([1_000, 1_000, MICROS // 2])
        keyspace = ReplicaKeyspace(store, reads=None)
        for database, keys in names.items():
            assert keyspace.count_keys(database) == sum(store.get(key) is not None for key in keys)
        assert sorted(keyspace.all_keys()) == sorted(key for keys in names.values() for key in keys if store.get(key))
