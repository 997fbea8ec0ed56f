"""The log of changes for watchers, and the outbox of writes to push."""

from gossip.clock import MICROS
from gossip.store.changes import BATCH_KEYS, Change
from gossip.store.entry import Entry, encode_attributes
from gossip.store.store import Store
from gossip.store.table import StoreLimits
from tests.support.fakes import NOON, FakeWallClock, filled, make_store


def recording_store(wall: FakeWallClock | None = None, limits: StoreLimits | None = None) -> tuple[Store, list[str]]:
    """A store that records changes, and the list to which each wake-up is added."""
    store, woken = make_store(wall=wall, limits=limits), list[str]()
    store.changes.start(lambda: woken.append("woken"))
    return store, woken


def changes_of(store: Store, number: int = 0, until: int = 1_000_000, limit: int = 1_000_000) -> list[Change] | None:
    return store.changes.since(number, until, limit)


def test_changes_are_recorded_once_somebody_watches() -> None:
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


def test_log_keeps_ten_thousand_changes() -> None:
    store, _ = recording_store()
    for _ in range(10_002):
        store.put(b"k", b"v")
    assert changes_of(store, 1) is None
    assert len(changes_of(store, 2) or []) == 10_000


def test_log_keeps_eight_mebibytes_and_at_least_the_latest_change() -> None:
    store, _ = recording_store()
    for _ in range(10):
        store.put(b"k", bytes(2**20))
    assert changes_of(store, 2) is None
    assert [change.number for change in changes_of(store, 3) or []] == [4, 5, 6, 7, 8, 9, 10]
    store.put(b"huge", bytes(9 * 2**20))
    assert changes_of(store, 9) is None
    assert [change.key for change in changes_of(store, 10) or []] == [b"huge"]


def test_waiting_thread_is_woken_once() -> None:
    store, woken = recording_store()
    store.put(b"k", b"1")
    assert woken == []
    assert store.changes.wake_after_latest() == 1
    store.put(b"k", b"2")
    store.put(b"k", b"3")
    assert woken == ["woken"]
    assert store.changes.wake_after_latest() == 3
    store.delete([b"k"])
    assert woken == ["woken", "woken"]


def test_dropping_entries_resets_the_log() -> None:
    store, woken = recording_store()
    store.put(b"k", b"v")
    store.changes.wake_after_latest()
    assert store.drop_before(NOON - 1, 0) == 0
    assert changes_of(store, 1) == []
    assert store.drop_before(NOON, NOON) == 1
    assert changes_of(store, 1) is None
    assert changes_of(store, 2) == []
    assert woken == ["woken"]


def test_outbox_has_each_key_written_here_once() -> None:
    store = make_store()
    woken: list[int] = []
    store.outbox.start(lambda: woken.append(store.entries))
    for key in (b"a", b"b", b"a"):
        store.put(key, b"1")
    store.merge([(b"from a peer", Entry(NOON, 9, b"1"))])
    assert woken == [1], "only the first write wakes the push thread"
    assert store.take_outbox() == [b"a", b"b"]
    assert store.take_outbox() == []
    store.put(b"a", b"2")
    assert len(woken) == 2
    assert store.take_outbox() == [b"a"]


def test_outbox_stays_empty_until_pushes_start() -> None:
    store = make_store()
    store.put(b"a", b"1")
    assert store.take_outbox() == []


def test_outbox_gives_the_latest_batch_first() -> None:
    store = make_store()
    store.outbox.start(lambda: None)
    for number in range(2 * BATCH_KEYS + 1):
        store.put(b"%d" % number, b"")
    assert store.take_outbox() == [b"4000"]
    store.put(b"late", b"")
    assert store.take_outbox() == [b"%d" % number for number in range(2000, 4000)], "full batches have their turn"
    store.put(b"later", b"")
    assert store.take_outbox() == [b"late", b"later"]
    assert store.take_outbox() == [b"%d" % number for number in range(2000)]
    assert store.take_outbox() == []


def test_single_writes_overtake_large_ones() -> None:
    store = make_store()
    store.outbox.start(lambda: None)
    store.put(b"before", b"")
    many = {b"%d" % number: (b"", b"") for number in range(100)}
    store.put_all(many)
    store.put(b"after", b"")
    assert store.take_outbox() == [b"before", b"after"]
    assert store.take_outbox() == [*many]


def test_thousands_of_keys_written_together_are_sent_once() -> None:
    store = make_store()
    store.outbox.start(lambda: None)
    store.put_all({b"%d" % number: (b"", b"") for number in range(5000)})
    assert [len(keys) for keys in iter(store.take_outbox, [])] == [1000, 2000, 2000]


def test_writes_that_no_peer_accepted_are_sent_first() -> None:
    store = make_store()
    store.outbox.start(lambda: None)
    store.put(b"a", b"")
    keys = store.take_outbox()
    store.put(b"b", b"")
    store.put_back_into_outbox(keys)
    assert store.take_outbox() == [b"a", b"b"]
