"""The store: writes, merges, limits and fingerprints."""

import gc
import threading
from collections.abc import Iterable, Iterator
from unittest.mock import MagicMock

import pytest

from gossip.clock import MICROS
from gossip.store.counters.pn_counter import COUNTER, shard_key_of
from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.entry import Entry
from gossip.store.errors import StoreDraining, StoreFull
from gossip.store.keys.key_index import KeyIndex
from gossip.store.merge import MergeResult
from gossip.store.merkle import FIRST_LEAF, LEAVES, ROOT, leaf_index
from gossip.store.table import LOCK_BATCH_SIZE, StoreLimits
from tests.support.fakes import NOON, FakeWallClock, discard, exchange_between, items_of, make_store
from tests.support.mentions import Mentions
from tests.support.nodes import wait_until

SMALL = StoreLimits(store_bytes=10, value_bytes=8, peer_value_bytes=8, skew_micros=60 * MICROS)


def test_written_value_is_stored_with_time_and_node_id() -> None:
    store = make_store(origin=7)
    store.put(b"k", b"v")
    assert store.get_stored(b"k") == Entry(NOON, 7, b"v")
    assert store.get_stored(b"other") is None


def test_put_returns_whether_the_key_is_new() -> None:
    store = make_store()
    assert store.put(b"k", b"1") is True
    assert store.put(b"k", b"2") is False
    store.merge([(b"gone", Entry(NOON, 2, None))])
    assert store.put(b"gone", b"back") is True


def test_write_wins_over_an_earlier_one_with_a_faster_clock() -> None:
    store = make_store(origin=1)
    store.merge([(b"k", Entry(NOON + 5, 2, b"theirs"))])
    store.put(b"k", b"mine")
    assert store.get_stored(b"k") == Entry(NOON + 6, 1, b"mine")


@pytest.mark.parametrize(
    ("learned", "stamped"),
    [(NOON - 5, NOON), (NOON + 5, NOON + 6), (NOON + 60 * MICROS, NOON + 60 * MICROS + 1), (NOON + 61 * MICROS, NOON)],
)
def test_writes_go_above_the_times_of_peers_unless_these_are_too_far_ahead(learned: int, stamped: int) -> None:
    store = make_store(origin=1)
    store.observe_time(learned)
    store.put(b"k", b"v")
    assert store.get_stored(b"k") == Entry(stamped, 1, b"v")


def test_clock_lead_after_the_clock_was_set_back() -> None:
    wall = FakeWallClock(NOON + 7200 * MICROS)
    store = make_store(wall=wall)
    store.put(b"k", b"v")
    assert store.clock_repair.lead == 0
    wall.now = NOON
    assert store.clock_repair.lead == 7140 * MICROS


def test_sizes_follow_writes() -> None:
    store = make_store()
    assert (store.entries, store.total_bytes) == (0, 0)
    store.put(b"key", b"12345")
    assert (store.entries, store.total_bytes) == (1, 8)
    store.put(b"key", b"1")
    assert (store.entries, store.total_bytes) == (1, 4)
    store.merge([(b"key", Entry(NOON + 9, 2, None)), (b"x", Entry(NOON, 2, b"y", b"extra"))])
    assert (store.entries, store.total_bytes) == (2, 3 + 7)


def test_write_to_a_full_store_changes_nothing() -> None:
    store = make_store(limits=SMALL)
    store.put(b"key", b"1234567")
    before = store.fingerprint()
    with pytest.raises(StoreFull):
        store.put(b"x", b"")
    with pytest.raises(StoreFull):
        store.put(b"key", b"12345678")
    assert (store.entries, store.total_bytes, store.fingerprint()) == (1, 10, before)


def test_full_store_accepts_writes_that_do_not_grow_it() -> None:
    store = make_store(limits=SMALL)
    store.merge([(b"key", Entry(NOON, 2, b"12345678")), (b"x", Entry(NOON, 2, b"12345678"))])
    assert store.total_bytes == 20
    assert store.put(b"key", b"87654321") is False
    assert store.put(b"x", b"1") is False
    assert items_of(store) == {b"key": b"87654321", b"x": b"1"}


def test_draining_store_still_merges() -> None:
    store = make_store()
    assert not store.draining
    store.start_draining()
    assert store.draining
    with pytest.raises(StoreDraining):
        store.put(b"k", b"v")
    assert store.merge([(b"k", Entry(NOON, 2, b"v"))]).applied == 1


SEEDS = {b"flag": (b"off", b"")}


def test_recent_writes_are_those_of_clients_of_this_node() -> None:
    wall = FakeWallClock()
    store = make_store(1, wall=wall)
    session = encode_attributes(NOON + 60 * MICROS)
    store.merge([(b"of a peer", Entry(NOON, 2, b"v")), (b"session", Entry(NOON, 2, b"v", session))])
    store.put(b"a", b"1")
    store.set_expiry(b"session", NOON + 90 * MICROS)
    store.counters.add(b"hits", 1)
    store.delete([b"a"])
    assert store.recent_writes() == [b"a", shard_key_of(COUNTER, store.node_id, b"hits"), b"session", b"a"]
    for _ in range(100):  # a hot counter must not crowd other keys out of the recent writes
        store.counters.add(b"hits", 1)
        store.counters.flush()
    assert store.recent_writes()[0] == b"a"
    wall.now += 10 * MICROS
    store.counters.add(b"hits", 1)
    store.counters.flush()
    assert store.recent_writes()[0] == shard_key_of(COUNTER, store.node_id, b"hits")


def test_seeded_value_is_the_same_on_all_nodes_and_below_every_write() -> None:
    one, other = make_store(origin=1), make_store(origin=2)
    one.seed(SEEDS)
    other.seed(SEEDS)
    assert items_of(one) == {b"flag": b"off"}
    assert one.fingerprint() == other.fingerprint()
    other.merge([(b"flag", Entry(2, 3, b"on"))])
    assert other.get_stored(b"flag") == Entry(2, 3, b"on")


def test_changed_seed_is_another_version() -> None:
    before, after = make_store(1), make_store(2)
    before.seed(SEEDS)
    after.seed({b"flag": (b"on", b"")})
    assert len({entry[:2] for store in (before, after) for _, entry in store.items()}) == 2
    exchange_between(before, after)
    assert before.fingerprint() == after.fingerprint()


def _cached(store, seconds: int = 0) -> bytes:
    return encode_attributes(seconds and store.clock.wall() + seconds * MICROS, flags=0)


SEED_ENDINGS = {
    "delete": lambda store: (store.put(b"flag", b"on"), store.delete([b"flag"])),
    "write with a TTL": lambda store: store.write(b"flag", b"on", _cached(store, 1)),
    "TTL change": lambda store: store.set_expiry(b"flag", store.clock.wall() + MICROS),
    "delete, then a TTL": lambda store: (store.delete([b"flag"]), store.write(b"flag", b"on", _cached(store, 1))),
    "flush": lambda store: (store.write(b"flag", b"on", _cached(store)), store.flush_cache()),
}


@pytest.mark.parametrize("ending", SEED_ENDINGS)
def test_seed_that_is_gone_does_not_return_with_a_node_that_starts_long_after(ending: str) -> None:
    wall = FakeWallClock()
    running, peer = make_store(1, wall=wall, seeded_keys=SEEDS), make_store(2, wall=wall, seeded_keys=SEEDS)
    running.seed(SEEDS)
    SEED_ENDINGS[ending](running)
    exchange_between(running, peer)
    wall.now += 10 * 365 * 86400 * MICROS
    running.remove_expired()
    peer.remove_expired()
    started = make_store(3, wall=wall)
    started.seed(SEEDS)
    exchange_between(started, peer)
    assert started.get(b"flag") is None
    assert started.fingerprint() == peer.fingerprint() == running.fingerprint()


def test_seed_that_has_expired_by_itself_leaves_room_for_a_new_one() -> None:
    wall = FakeWallClock()
    store = make_store(1, wall=wall, seeded_keys=SEEDS)
    store.seed({b"flag": (b"on", encode_attributes(NOON + MICROS))})
    wall.now += 2 * 86400 * MICROS
    store.remove_expired()
    assert store.get_stored(b"flag") is None


def test_merge_applies_newer_entries_only() -> None:
    store = make_store()
    store.merge([(b"a", Entry(5, 2, b"a5")), (b"b", Entry(5, 2, b"b5"))])
    merged = store.merge([(b"a", Entry(NOON, 1, None)), (b"b", Entry(4, 9, b"b4")), (b"c", Entry(1, 1, b"c1"))])
    assert merged == MergeResult(applied=2, ignored=1)
    assert items_of(store) == {b"a": None, b"b": b"b5", b"c": b"c1"}


def test_entry_within_the_allowed_clock_skew_is_merged() -> None:
    store = make_store(limits=SMALL)
    assert store.merge([(b"k", Entry(NOON + 60 * MICROS, 2, b"v"))]).applied == 1


def test_entry_too_far_in_the_future_is_refused_and_leaves_the_clock_alone() -> None:
    store = make_store(limits=SMALL)
    merged = store.merge([(b"k", Entry(NOON + 90 * MICROS, 0xAB, b"v"))])
    assert list(merged.faults()) == [
        (
            "entry refused, future",
            Mentions("90 s ahead", "00000000000000ab"),
            1,
        )
    ]
    assert store.get_stored(b"k") is None
    assert store.clock.latest == 0


def test_too_large_value_of_a_peer_is_refused() -> None:
    store = make_store(limits=SMALL)
    merged = store.merge([(b"k", Entry(NOON, 2, b"123456789"))])
    assert list(merged.faults()) == [
        (
            "entry refused, large",
            Mentions("9 bytes (limit 8)"),
            1,
        )
    ]
    assert store.entries == 0


def test_peers_may_fill_the_store_to_twice_its_limit() -> None:
    store = make_store(limits=SMALL)
    merged = store.merge((b"%d" % number, Entry(NOON, 2, b"1234")) for number in range(6))
    assert (merged.applied, store.total_bytes) == (4, 20)
    assert list(merged.faults()) == [
        (
            "entry refused, full",
            Mentions("4 entries of 20 bytes", "MAX_STORE_BYTES"),
            2,
        )
    ]


def test_refusals_are_counted_by_reason_with_the_first_detail() -> None:
    merged = MergeResult(applied=1, ignored=2)
    merged.refuse("large", "first")
    merged.refuse("large", "second")
    merged += MergeResult(
        applied=3, ignored=4, refused={"large": 5, "full": 1}, details={"large": "third", "full": "fourth"}
    )
    assert (merged.applied, merged.ignored) == (4, 6)
    assert list(merged.faults()) == [("entry refused, large", "first", 7), ("entry refused, full", "fourth", 1)]


def test_fingerprint_depends_on_content_not_on_history() -> None:
    entries = [(b"%d" % number, Entry(NOON + number, 3, b"v")) for number in range(50)]
    one, other = make_store(1), make_store(2)
    one.merge(entries)
    other.merge([(key, Entry(1, 1, b"old")) for key, _ in entries])
    assert one.fingerprint() != other.fingerprint()
    other.merge(reversed(entries))
    assert one.fingerprint() == other.fingerprint() != 0


def test_items_of_a_subtree() -> None:
    store = make_store()
    for number in range(200):
        store.put(b"%d" % number, b"")
    part = FIRST_LEAF + leaf_index(b"7")
    assert [key for key, _ in store.table.items(part)] == [b"7"]


@pytest.mark.parametrize("first", [0, 1, 4_095, 4_096, 12_345, 65_535])
def test_items_can_begin_anywhere(first):
    store = make_store()
    for number in range(200):
        store.put(b"%d" % number, b"")
    in_order = sorted((b"%d" % number for number in range(200)), key=lambda key: (leaf_index(key) - first) % LEAVES)
    assert [key for key, _ in store.table.items(ROOT, first)] == in_order


def test_writes_get_through_during_a_long_merge() -> None:
    store = make_store()

    def batch() -> Iterator[tuple[bytes, Entry]]:
        for number in range(3 * LOCK_BATCH_SIZE):
            store.put(b"local", b"%d" % number)  # this would deadlock if the iteration held the lock
            yield b"%d" % number, Entry(NOON, 2, b"")

    assert store.merge(batch()).applied == 300
    assert items_of(store)[b"local"] == b"299"


def test_store_can_be_written_while_it_is_iterated() -> None:
    store = make_store()
    for number in range(20):
        store.put(b"%d" % number, b"written")
    for key, entry in store.items():
        store.put(key, (entry.value or b"") + b" during the walk")
    assert set(items_of(store).values()) == {b"written during the walk"}


def test_concurrent_writes_never_get_the_same_time() -> None:
    store = make_store(wall=FakeWallClock())

    def write(writer: int) -> None:
        for number in range(250):
            store.put(b"%d-%d" % (writer, number), b"v")

    threads = [threading.Thread(target=write, args=(writer,)) for writer in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert sorted(entry.stamp for _, entry in store.items()) == list(range(NOON, NOON + 1000))
    assert store.entries == 1000


def test_number_of_entries_is_limited_too(monkeypatch: pytest.MonkeyPatch) -> None:
    """Entries have their own limit, because the byte limit doesn't count about 300 bytes of overhead for each."""
    monkeypatch.setattr("gossip.store.table.MIN_ENTRY_LIMIT", 3)
    store = make_store(limits=StoreLimits(store_bytes=256))
    for key in (b"a", b"b", b"c", b"d"):
        store.put(key, b"")
    with pytest.raises(StoreFull):
        store.put(b"e", b"")
    assert store.put(b"a", b"1") is False
    assert store.delete([b"a"])
    assert store.put(b"e", b"") is True
    with pytest.raises(StoreFull):
        store.put(b"f", b"")
    assert store.merge([(b"%d" % n, Entry(NOON, 2, b"")) for n in range(6)]).refused == {"full": 3}


@pytest.mark.slow
def test_first_listing_does_not_wait_for_busy_writers(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first listing takes the lock only a few times, because each acquisition may wait for writers."""
    store = make_store()
    for number in range(5_000):
        store.put(b"%04d" % number, b"")
    lock = MagicMock(wraps=store.table.lock)
    monkeypatch.setattr(store.table, "lock", lock)
    assert store.listing.sorted.keys_from(b"1", 2) == [b"1000", b"1001"]
    assert lock.__enter__.call_count <= 3


def test_keys_are_listed_before_and_after_they_are_sorted(monkeypatch: pytest.MonkeyPatch) -> None:
    def fill_slowly(index: KeyIndex, keys: Iterable[bytes], sample: list[bytes]) -> None:
        found = [*keys]
        may_go_on.wait(10)
        fill(index, found, sample)
        is_filled.set()

    fill, may_go_on, is_filled = KeyIndex.fill, threading.Event(), threading.Event()
    monkeypatch.setattr(KeyIndex, "fill", fill_slowly)
    store = make_store()
    store.merge([(key, Entry(NOON, 2, b"1")) for key in (b"d", b"b", b"a")])
    store.counters.add(b"c", 1)
    assert store.listing.sorted.keys_from(b"", 10) == [b"a", b"b", b"c", b"d"]
    discard(store, b"a", b"b", b"d")
    store.put(b"b", b"2")
    store.put(b"e", b"2")
    assert store.listing.sorted.keys_from(b"b", 2) == [b"b", b"c"]
    assert store.listing.sorted.keys_from(b"b", 2, exclusive=True) == [b"c", b"e"]
    may_go_on.set()
    assert is_filled.wait(10)
    wait_until(lambda: "index" not in [thread.name for thread in threading.enumerate()])
    assert store.listing.sorted.keys_from(b"", 10) == [b"b", b"c", b"e"]
    store.put(b"d", b"3")
    assert store.listing.sorted.keys_from(b"b", 2, exclusive=True) == [b"c", b"d"]


@pytest.mark.slow
def test_overwritten_and_deleted_entries_are_kept_from_the_garbage_collector() -> None:
    """Without `gc.freeze`, a garbage collection over a million entries stalls the node for about 170 ms."""
    store = make_store()
    keys = [b"%d" % number for number in range(12_000)]
    for value in (b"1", b"2"):
        for key in keys:
            store.put(key, value)
    store.remove_expired()
    assert not any(isinstance(tracked, Entry) for tracked in gc.get_objects())
    for start in range(0, 12_000, 100):
        store.delete(keys[start : start + 100])
    assert sum(isinstance(tracked, Entry) for tracked in gc.get_objects()) <= 10_000


@pytest.mark.parametrize(("key_bytes", "kept"), [(16, 2000), (8000, 130), (65_000, 16)])
def test_recent_writes_take_a_mebibyte_at_most(key_bytes, kept) -> None:
    store = make_store()
    for _ in range(min(2000, 2 * kept)):
        store.put(b"k" * key_bytes, b"")
    assert len(store.recent_writes()) == kept
