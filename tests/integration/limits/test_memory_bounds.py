"""Structures that must stay small under a long load, which takes each test a second or more."""

import threading
import tracemalloc

import pytest

from gossip.clock import MICROS
from gossip.security.signing import ReplayCache
from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.entry import Entry
from gossip.store.outbox import BATCH_KEYS, MAX_FULL_BATCHES, Outbox
from gossip.store.table import StoreLimits
from tests.support.fakes import NOON, FakeWallClock, make_store
from tests.support.margins import assert_below
from tests.unit.security.replays import accepted, size

pytestmark = pytest.mark.cpu

STORED = 45_000


def test_key_churn_allocates_no_large_blocks() -> None:
    """Allocators rarely give large blocks back to the system."""
    table = make_store().table
    keys = [b"%d" % number for number in range(2 * STORED)]
    entry = Entry(1, 1, b"value", b"")

    def churn(first: int, last: int) -> None:
        for number in range(first, last):
            if number >= STORED:
                table.set(keys[number - STORED], None)
            table.set(keys[number], entry)

    tracemalloc.start()
    try:
        churn(0, STORED + STORED // 10)
        before, _ = tracemalloc.get_traced_memory()
        tracemalloc.reset_peak()
        churn(STORED + STORED // 10, STORED + STORED // 2)
        _, most = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert table.entries == STORED
    assert_below(most - before, 1.5 * 2**20, "bytes of growth of the peak memory")


def test_dropped_tombstones_free_their_memory() -> None:
    wall = FakeWallClock()
    store = make_store(wall=wall, limits=StoreLimits(tombstone_micros=10 * MICROS))
    tracemalloc.start()
    try:
        for turn in range(3):
            store.merge((b"key %d of turn %d" % (number, turn), Entry(wall.now, 9, None)) for number in range(2_000))
            wall.now += 11 * MICROS
            store.remove_expired()
        assert store.entries == 0
        left, most = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert_below(left, most / 5, "bytes still allocated")


def test_store_never_fills_up_with_keys_that_are_gone() -> None:
    """Remembered for a day, the keys of these twenty minutes would fill the store three times."""
    wall = FakeWallClock()
    store = make_store(wall=wall, limits=StoreLimits(store_bytes=64 * 8_000))
    most = 0
    for second in range(1200):
        keys = [b"%d %d" % (second, number) for number in range(10)]
        store.put_all(dict.fromkeys(keys, (b"", encode_attributes(wall.now + 30 * MICROS))))
        store.put_all(dict.fromkeys((key + b" deleted" for key in keys), (b"", b"")))
        store.delete(key + b" deleted" for key in keys)
        wall.now += MICROS
        store.remove_expired()
        most = max(most, store.entries)
        assert store.entries - store.tombstones.count <= 300
    assert most < 300 + 10 * 310, "deletes are remembered for 5 minutes"


def test_outbox_is_bounded() -> None:
    outbox = Outbox(threading.Lock())
    outbox.start(lambda: None)
    for number in range(BATCH_KEYS * (MAX_FULL_BATCHES + 5)):
        outbox.add(b"%d" % number)
    taken = list(iter(outbox.take, []))
    assert len(taken) == 13_000
    assert taken[-1][0] == b"750", "the oldest batches are dropped"


def test_replay_cache_accepts_1600_messages_a_second_in_bounded_memory() -> None:
    """The bound: 21 slots that were about now, the next one, and 19 of later times."""
    cache = ReplayCache()
    for now in range(NOON, NOON + 66 * MICROS, MICROS):
        assert accepted(cache, 1600, now, now) == 1600
    for now in range(NOON + 66 * MICROS, NOON + 132 * MICROS, 3 * MICROS):
        for ahead, count in ((0, 5000), (3, 5000), (57, 700), (60, 700)):
            accepted(cache, count, now + ahead * MICROS, now)
        assert size(cache) <= 22 * 4800 + 19 * 600
    assert size(cache) > 22 * 4800
