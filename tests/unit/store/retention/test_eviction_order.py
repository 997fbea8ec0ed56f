"""LRU eviction: the newest and the recently read cache entries go last, at whichever node they were read."""

import tracemalloc

import pytest

from gossip.clock import MICROS
from gossip.pubsub.broker import Broker
from gossip.store.entries.attributes import encode_attributes, replace_last_use
from gossip.store.entries.entry import Entry
from gossip.store.errors import StoreFull
from gossip.store.store import Store
from gossip.store.table import StoreLimits
from tests.support.fakes import NOON, FakeWallClock, exchange_between, make_store

CACHED = encode_attributes(flags=0)
SMALL = StoreLimits(store_bytes=64_000)
"""Limits with capacity for 1,000 entries."""


def write(store: Store, prefix: bytes, count: int, value: bytes = b"") -> list[bytes]:
    """Writes cache entries, one per millisecond, and returns their keys."""
    keys = [b"%b %d" % (prefix, number) for number in range(count)]
    for key in keys:
        store.clock.wall.now += 1_000
        store.write(key, value, CACHED)
    return keys


def missing(store: Store, keys: list[bytes]) -> list[bytes]:
    return [key for key in keys if store.get(key) is None]


def make_pair() -> tuple[Store, Store]:
    wall = FakeWallClock()
    return make_store(1, SMALL, wall), make_store(2, SMALL, wall)


def test_newest_entries_are_evicted_last() -> None:
    store = make_store(1, SMALL)
    first = write(store, b"first", 100)
    store.clock.wall.now += 3 * MICROS
    write(store, b"second", 940)
    sessions = write(store, b"session", 200)
    assert missing(store, sessions) == []
    assert missing(store, first) == first


@pytest.mark.parametrize("count", [3, 900])
def test_new_entry_outlives_entries_that_were_read_before_it(count: int) -> None:
    store, value = make_store(1, SMALL), bytes(60_000 // count - 20)
    old = write(store, b"old", count, value)
    store.cache.reads.update(old)
    new = write(store, b"new", count * 2 // 3, value)
    store.cache.promote_read_entries()
    assert missing(store, new) == []
    assert missing(store, old) != []


def test_entry_is_evicted_in_the_order_of_its_last_read() -> None:
    store = make_store(1, SMALL)
    write(store, b"read", 1)
    before = write(store, b"before", 300)
    store.cache.touch(b"read 0")
    after = write(store, b"after", 950)
    assert missing(store, [b"read 0", *after]) == []
    assert len(missing(store, before)) == 260
    write(store, b"last", 100)
    assert missing(store, [b"read 0"]) == [b"read 0"]


@pytest.mark.slow
def test_key_that_is_read_between_writes_survives_without_the_background_thread() -> None:
    store = make_store(1, SMALL)
    write(store, b"hot", 1)
    for turn in range(100):
        write(store, b"%d" % turn, 50)
        assert store.get(b"hot 0")
        store.cache.touch(b"hot 0")
    assert store.cache.evictions > 4_000


@pytest.mark.slow
def test_keys_in_use_survive_while_the_only_peer_is_down() -> None:
    store, peer = make_pair()
    sessions = write(store, b"session", 20)
    exchange_between(store, peer)
    store.clock.wall.now += 60 * MICROS
    for turn in range(30):
        write(store, b"%d" % turn, 100)
        assert missing(store, sessions) == []
        store.cache.reads.update(sessions)
        store.cache.promote_read_entries()


@pytest.mark.slow
def test_node_that_writes_keeps_a_key_that_only_its_peer_reads() -> None:
    reader, writer = make_pair()
    write(writer, b"hot", 1)
    for turn in range(30):
        write(writer, b"%d" % turn, 100)
        assert writer.get(b"hot 0")
        exchange_between(writer, reader)
        reader.cache.touch(b"hot 0")


@pytest.mark.slow
@pytest.mark.parametrize("writes", [1_100, 2_500])
def test_key_in_use_returns_to_a_peer_that_has_evicted_it(writes: int) -> None:
    """The peer replaces its whole cache before it learns that the key was read."""
    reader, writer = make_pair()
    write(writer, b"key", 2)
    exchange_between(writer, reader)
    write(writer, b"flood", writes)
    reader.cache.touch(b"key 0")
    assert exchange_between(writer, reader).in_sync
    for store in (reader, writer):
        assert missing(store, [b"key 0", b"key 1"]) == [b"key 1"]


@pytest.mark.slow
def test_flush_at_a_peer_removes_keys_in_use() -> None:
    reader, flusher = make_pair()
    keys = write(reader, b"key", 300)
    exchange_between(reader, flusher)
    flusher.flush_cache()
    reader.clock.wall.now += MICROS
    flusher.put(b"flag", b"on")  # after a later write, the eviction watermark alone no longer looks like a flush
    reader.cache.reads.update(keys)
    later = write(reader, b"later", 1)
    exchange_between(reader, flusher)
    assert exchange_between(reader, flusher).in_sync
    for store in (reader, flusher):
        assert missing(store, keys + later) == keys


def test_value_that_becomes_a_cache_entry_after_a_flush_stays() -> None:
    store, peer = make_pair()
    store.flush_cache()
    exchange_between(store, peer)
    entry = Entry(NOON - MICROS, 3, b"v", replace_last_use(CACHED, NOON + 1_000))
    store.merge([(b"key", entry)])
    assert exchange_between(store, peer).in_sync
    assert store.get(b"key") == peer.get(b"key") == entry


@pytest.mark.slow
def test_expired_values_go_before_live_ones_without_waiting_for_the_sweep() -> None:
    store = make_store(1, SMALL)
    sessions = write(store, b"session", 500)
    for number in range(3_000):
        store.clock.wall.now += 100
        store.write(b"%d" % number, b"", encode_attributes(store.clock.wall() + 10_000, flags=0))
    assert missing(store, sessions) == []


def test_accepted_write_that_fills_the_last_free_bytes_stays() -> None:
    store = make_store(1, StoreLimits(store_bytes=100))
    store.put(b"x", bytes(90))
    store.write(b"a", b"v", CACHED)
    assert store.get(b"a") == Entry(NOON + 1, 1, b"v", CACHED)
    with pytest.raises(StoreFull):
        store.write(b"a", b"longer", CACHED)
    with pytest.raises(StoreFull), store.capacity.checked_once({b"a": len(b"longer" + CACHED)}, items={}):
        pass
    assert store.get(b"a") == Entry(NOON + 1, 1, b"v", CACHED)


def test_messages_of_peers_evict_nothing() -> None:
    store = make_store(1, SMALL)
    Broker(store, is_alone=lambda: False, is_ready=lambda: True)  # gives pub/sub batches a quota of their own
    sessions = write(store, b"session", 100, bytes(600))
    batch = Entry(store.clock.wall(), 9, bytes(3_000), encode_attributes(NOON + 60 * MICROS))
    assert store.merge((b"\0~%016x:1" % node, batch) for node in range(10)).applied == 10
    assert missing(store, sessions + write(store, b"next", 1)) == []


@pytest.mark.parametrize("cache_entries", [0, 1])
def test_reads_of_other_keys_are_not_remembered(cache_entries: int) -> None:
    store = make_store(1)
    write(store, b"cached", cache_entries)
    store.put(b"flag", b"on")
    store.cache.reads.update([b"flag", b"absent"])
    assert store.cache.promote_read_entries() <= 1
    assert not store.cache.reads
    assert not store.cache.was_read(b"flag")


def test_reads_of_ever_new_keys_take_bounded_memory() -> None:
    store = make_store(1)
    tracemalloc.start()
    try:
        for second in range(20):
            store.cache.reads.update(b"%d:%d" % (second, number) for number in range(1_000))
            store.cache.promote_read_entries()
        size, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert size < 1_000_000


@pytest.mark.slow
def test_reads_are_not_replicated_while_nothing_is_written() -> None:
    store = make_store(1, SMALL)
    keys = write(store, b"key", 950)
    fingerprints = []
    for _ in range(4):
        store.clock.wall.now += MICROS
        store.cache.reads.update(keys)
        store.cache.promote_read_entries()
        fingerprints.append(store.fingerprint())
    assert fingerprints[1:] == [fingerprints[0]] * 3


def test_read_just_before_the_eviction_counts() -> None:
    store = make_store(limits=StoreLimits(store_bytes=100_000))
    unread = [b"old%03d" % number for number in range(120)]
    for key in unread:
        store.write(key, bytes(1000), encode_attributes(flags=0))
    for number in range(20):
        oldest = next(key for key in unread if store.get(key))
        unread.remove(oldest)
        store.cache.touch(oldest)
        store.write(b"new%03d" % number, bytes(1000), encode_attributes(flags=0))
        assert store.get(oldest) is not None
