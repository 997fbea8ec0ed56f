"""The change log, from which watchers read."""

import pytest

from gossip.clock import MICROS
from gossip.store.changes import Change
from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.entry import Entry
from gossip.store.store import Store
from gossip.store.table import StoreLimits
from tests.support.fakes import NOON, FakeWallClock, filled, make_store


def recording_store(wall: FakeWallClock | None = None, limits: StoreLimits | None = None) -> tuple[Store, list[str]]:
    """Returns a store that records changes, and a list that gets one item for each wake-up of watchers."""
    store, woken = make_store(wall=wall, limits=limits), list[str]()
    store.changes.start(lambda: woken.append("woken"))
    return store, woken


def changes_of(store: Store, number: int = 0, until: int = 1_000_000, limit: int = 1_000_000) -> list[Change] | None:
    return store.changes.since(number, until, limit)


def test_changes_are_recorded_once_a_client_watches() -> None:
    store = filled(1, keys=3)
    assert (store.changes.latest, changes_of(store)) == (0, [])
    store.changes.start(lambda: None)
    store.put(b"k", b"v")
    assert changes_of(store) == [Change(1, b"k", Entry(NOON + 1, 1, b"v"))]


def test_writes_deletes_merges_and_expiries_are_recorded() -> None:
    wall = FakeWallClock()
    store, _ = recording_store(wall, StoreLimits(tombstone_micros=10 * MICROS))
    store.put(b"mine", b"1")
    store.delete([b"mine", b"absent"])
    store.merge(
        [
            (b"theirs", Entry(NOON + 5, 9, b"2", encode_attributes(NOON + MICROS))),
            (b"old", Entry(NOON - MICROS, 9, b"3")),
        ]
    )
    store.merge([(b"theirs", Entry(NOON + 4, 9, b"older")), (b"future", Entry(NOON + 3600 * MICROS, 9, b"refused"))])
    wall.now = NOON + 2 * MICROS
    store.remove_expired()
    wall.now = NOON + 60 * MICROS
    store.remove_expired()
    found = changes_of(store)
    assert found
    assert [(change.number, change.key, change.entry.value) for change in found] == [
        (1, b"mine", b"1"),
        (2, b"mine", None),
        (3, b"theirs", b"2"),
        (4, b"old", b"3"),
        (5, b"theirs", None),
    ]


def test_expiry_is_recorded_even_if_the_tombstone_is_dropped_at_once() -> None:
    wall = FakeWallClock()
    store, _ = recording_store(wall, StoreLimits(tombstone_micros=10 * MICROS))
    store.write(b"k", b"v", encode_attributes(NOON + MICROS))
    wall.now = NOON + 3600 * MICROS
    store.remove_expired()
    assert changes_of(store, 1) == [Change(2, b"k", Entry(NOON, 1, None, encode_attributes(NOON + MICROS)))]
    assert (store.entries, store.total_bytes, store.fingerprint()) == (0, 0, 0)


def test_changes_are_read_in_pages() -> None:
    store, _ = recording_store()
    for _ in range(5):
        store.put(b"k", b"v")
    assert [change.number for change in changes_of(store, 1, limit=2) or []] == [2, 3]
    assert [change.number for change in changes_of(store, 3, until=4) or []] == [4]
    assert changes_of(store, 5) == []
    assert changes_of(store, 4, until=2) == []
    assert changes_of(store, 6) is None


@pytest.mark.slow
def test_log_keeps_ten_thousand_changes() -> None:
    store, _ = recording_store()
    for _ in range(10_002):
        store.put(b"k", b"v")
    assert changes_of(store, 1) is None
    assert len(changes_of(store, 2) or []) == 10_000


def test_log_keeps_eight_mebibytes_besides_the_latest_large_change() -> None:
    store, _ = recording_store()
    for _ in range(10):
        store.put(b"k", bytes(2**20))
    assert changes_of(store, 2) is None
    assert [change.number for change in changes_of(store, 3) or []] == [4, 5, 6, 7, 8, 9, 10]
    store.put(b"huge", bytes(9 * 2**20))
    store.put(b"small", b"v")
    assert [change.number for change in changes_of(store, 3) or []] == [4, 5, 6, 7, 8, 9, 10, 11, 12]
    store.put(b"huge", bytes(9 * 2**20))
    assert changes_of(store, 10) is None
    assert [change.key for change in changes_of(store, 11) or []] == [b"small", b"huge"]


def test_waiting_thread_is_woken_once() -> None:
    store, woken = recording_store()
    store.put(b"k", b"1")
    assert woken == []
    assert store.changes.take_watched_range(bool) == (0, 1)
    store.put(b"k", b"2")
    store.put(b"k", b"3")
    assert woken == ["woken"]
    assert store.changes.take_watched_range(bool) == (1, 3)
    store.delete([b"k"])
    assert woken == ["woken", "woken"]


def test_only_a_change_of_a_watched_key_wakes_the_watchers() -> None:
    store, woken = recording_store()
    is_watched = {b"flag"}.__contains__
    store.changes.take_watched_range(is_watched)
    for key in (b"a", b"b"):
        store.put(key, b"v")
    assert woken == []
    for key in (b"flag", b"c"):
        store.put(key, b"v")
    assert (woken, store.changes.take_watched_range(is_watched)) == (["woken"], (2, 4))


@pytest.mark.parametrize(("count", "size"), [(1300, 1), (3, 400_000)])
def test_unwatched_changes_wake_the_watchers_before_they_overrun_the_log(count: int, size: int) -> None:
    store, woken = recording_store()
    store.changes.take_watched_range(set().__contains__)
    for _ in range(count):
        store.put(b"a", bytes(size))
    assert (woken, store.changes.take_watched_range(bool)) == (["woken"], (count, count))


def test_new_watcher_is_woken_for_changes_that_were_unwatched_until_it_came() -> None:
    store, woken = recording_store()
    store.changes.take_watched_range(set().__contains__)
    store.put(b"a", b"v")
    store.changes.watch_more(after=0)
    assert (woken, store.changes.take_watched_range(bool)) == (["woken"], (0, 1))
