import json
import re
import tracemalloc
from typing import Any

import pytest

from gossip.clock import MICROS
from gossip.frontends.http.formats.events import PAGE_BYTES, EventEncoder
from gossip.frontends.http.formats.watch_filters import WatchFilter
from gossip.store.counters.pn_counter import COUNTER, shard_key_of
from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.entry import Entry
from gossip.store.store import Store
from tests.support.fakes import NOON, FakeWallClock, discard, make_store
from tests.support.messages import Like
from tests.unit.frontends.http.api import outcome
from tests.unit.frontends.http.watching import WatchApi

ALL = WatchFilter()
EVENT = re.compile(r"id: (\S+)\nevent: (\w+)\ndata: (.*)\n\n")
MIB = 2**20


def watched_store(wall: FakeWallClock | None = None) -> tuple[Store, EventEncoder]:
    store = make_store(7, wall=wall)
    events = EventEncoder(store)
    store.changes.start(lambda: None)
    return store, events


def read(events: EventEncoder, after: int | None = 0, filter: WatchFilter = ALL) -> list[tuple[str, str, Any]]:
    """Returns the ID, type and data of each event after the given sequence number."""
    events.start_turn()
    text, encoded = "", b"."
    while encoded:
        encoded, after = events.since(after, filter)
        text += encoded.decode()
    assert EVENT.sub("", text) == ""
    return [(id, type, json.loads(data)) for id, type, data in EVENT.findall(text)]


def summary(events: EventEncoder, after: int = 0, filter: WatchFilter = ALL) -> list[str]:
    return [
        f"{data['key']}={data['value']}" if type == "put" else f"{data['key']} deleted"
        for _, type, data in read(events, after, filter)
    ]


def test_write_is_a_put_event_and_delete_a_delete_event() -> None:
    store, events = watched_store()
    store.write(b"k\xc3\xa9\ny", b"v\n", encode_attributes(NOON + MICROS, b"text/plain"))
    written = {
        "key": "ké\ny",
        "value": "v\n",
        "stamp": NOON,
        "origin": "0000000000000007",
        "expiry": NOON + MICROS,
        "contentType": "text/plain",
    }
    assert read(events) == [("0000000000000007-1", "put", written)]
    store.delete([b"k\xc3\xa9\ny"])
    deleted = {"key": "ké\ny", "stamp": NOON + 1, "origin": "0000000000000007"}
    assert read(events, 1) == [("0000000000000007-2", "delete", deleted)]
    assert read(events, 2) == []


def test_binary_value_is_sent_as_base64() -> None:
    store, events = watched_store()
    store.merge([(b"k", Entry(NOON, 0xAB, b"\xff\0"))])
    data = {"key": "k", "base64": "/wA=", "stamp": NOON, "origin": "00000000000000ab", "expiry": None}
    assert read(events) == [("0000000000000007-1", "put", data)]


def test_expiry_is_a_delete_event_with_the_timestamp_of_the_write() -> None:
    wall = FakeWallClock()
    store, events = watched_store(wall)
    store.write(b"k", b"v", encode_attributes(NOON + MICROS))
    wall.now = NOON + 2 * MICROS
    store.remove_expired()
    expired = {"key": "k", "stamp": NOON, "origin": "0000000000000007"}
    assert read(events, 1) == [("0000000000000007-2", "delete", expired)]


def test_preview_has_the_time_of_each_change_and_leaves_other_watchers_their_values() -> None:
    wall, preview = FakeWallClock(), WatchFilter(is_preview=True)
    store, events = watched_store(wall)
    store.write(b"k", b"v" * 2000, encode_attributes(NOON + MICROS))
    ((_, _, put),) = read(events, 0, preview)
    assert (put["value"], put["size"], put["time"]) == ("v" * 1024, 2000, NOON)
    assert b"v" * 2000 in events.since(0, ALL)[0]
    wall.now = NOON + 2 * MICROS
    store.remove_expired()
    wall.now = NOON + 60 * MICROS
    ((_, _, expired),) = read(events, 1, preview)
    assert (expired["stamp"], expired["time"]) == (NOON, NOON + 2 * MICROS)


def test_only_the_latest_change_of_a_key_is_sent() -> None:
    store, events = watched_store()
    for key, value in ((b"a", b"1"), (b"b", b"2"), (b"a", b"3")):
        store.put(key, value)
    assert summary(events) == ["b=2", "a=3"]


def test_changes_of_internal_keys_are_not_sent() -> None:
    store, events = watched_store()
    store.merge([(b"\0own", Entry(NOON, 9, b"v")), (b"k", Entry(NOON, 9, b"v")), (b"\0own", Entry(NOON + 1, 9, b"w"))])
    store.merge([(shard_key_of(COUNTER, 9, b""), Entry(NOON, 9, b"count of a counter without a name"))])
    assert summary(events) == ["k=v"]
    assert events.since(0, ALL)[1] == 1


def test_counter_is_sent_with_its_total() -> None:
    wall = FakeWallClock()
    store, events = watched_store(wall)
    peer = make_store(8, wall=wall)
    store.counters.add(b"n", 5)
    peer.counters.add(b"n", 2)
    store.merge(peer.items())
    store.counters.add(b"other", 1, encode_attributes(NOON + MICROS))
    assert summary(events, 0) == ["n=7", "other=1"]
    assert summary(events, 0, WatchFilter(prefixes=(b"n",))) == ["n=7"]
    store.counters.add(b"n", -1)
    assert summary(events, 3) == ["n=6"]
    store.put(b"n", b"plain")
    assert summary(events, 4) == ["n=plain"]
    latest = store.changes.latest
    store.counters.add(b"other", 1, encode_attributes(NOON + MICROS))
    wall.now = NOON + 2 * MICROS
    store.remove_expired()
    store.delete([b"n"])
    assert summary(events, latest) == ["other deleted", "n deleted"]


def test_changes_after_the_start_of_a_turn_are_sent_in_the_next_one() -> None:
    store, events = watched_store()
    store.put(b"a", b"v")
    events.start_turn()
    store.put(b"b", b"v")
    encoded, until = events.since(0, ALL)
    assert (b'"a"' in encoded, b'"b"' in encoded, until) == (True, False, 1)
    assert events.since(2, ALL) == (b"", 2)


@pytest.mark.slow
def test_many_changes_are_sent_in_pages_without_gaps_or_duplicates() -> None:
    store, events = watched_store()
    for number in range(2000):
        store.put(b"key%d" % (number % 1900), b"v" * 500)
    events.start_turn()
    pages, number = [], 0
    while (step := events.since(number, ALL))[0]:
        pages.append(step[0])
        number = step[1]
    assert number == 2000
    assert all(len(page) < PAGE_BYTES + 1000 for page in pages)
    found = EVENT.findall(b"".join(pages).decode())
    ids = [int(id.rpartition("-")[2]) for id, _, _ in found]
    assert ids == sorted(set(ids))
    assert len({json.loads(data)["key"] for _, _, data in found}) == 1900


@pytest.mark.slow
def test_changes_that_are_no_longer_known_are_a_reset_event() -> None:
    store, events = watched_store()
    store.put(b"k", b"v")
    assert read(events, None) == read(events, 2) == [("0000000000000007-1", "reset", {})]
    for _ in range(10_000):
        store.put(b"k", b"v")
    assert read(events, 0) == [("0000000000000007-10001", "reset", {})]
    assert read(events, 1)[-1][:2] == ("0000000000000007-10001", "put")


@pytest.mark.parametrize(
    ("id", "number"),
    [
        ("0000000000000007-12", 12),
        ("0000000000000007-0", 0),
        ("0000000000000008-12", None),
        ("0000000000000007-", None),
        ("0000000000000007-1234567890123456789", None),
        ("0000000000000007-12 ", None),
        ("7-12", None),
        ("", None),
        ("nonsense\n", None),
    ],
)
def test_event_id_is_valid_for_one_process(id: str, number: int | None) -> None:
    assert watched_store()[1].parse_id(id) == number


def test_large_event_is_encoded_once_for_all_filters() -> None:
    store, events = watched_store()
    filters = [WatchFilter(frozenset([b"large", b"%d" % number])) for number in range(30)]
    for number in range(30):
        store.put(b"%d" % number, b"v")
    store.put(b"large", b"\x1f" * 20_000)
    store.put(b"last", b"v")
    events.start_turn()
    first = [events.since(0, filter) for filter in filters]
    assert all(b"large" not in encoded for encoded, _ in first)
    second = [events.since(number, filter)[0] for (_, number), filter in zip(first, filters, strict=True)]
    assert len(second[0]) > 120_000
    assert {id(encoded) for encoded in second} == {id(second[0])}


def test_counter_that_hides_a_large_value_is_sent_on_a_page_of_its_own() -> None:
    store, events = watched_store()
    peer = make_store(8)
    peer.counters.add(b"n", 1)
    store.put(b"n", b"v" * 200_000)
    store.put(b"a", b"v")
    store.merge(peer.items())
    events.start_turn()
    encoded, number = events.since(1, ALL)
    assert b'"a"' in encoded
    assert len(encoded) < 1000
    assert len(events.since(number, ALL)[0]) > 200_000


@pytest.mark.slow
@pytest.mark.parametrize(
    ("changes", "filters", "limit"),
    [
        ([(b"%d" % number, b"\x1f" * MIB) for number in range(7)], [ALL], 24 * MIB),
        (
            [(b"key %d" % number, b"v" * 500) for number in range(500)],
            [WatchFilter(frozenset([b"%d" % number]), (b"key",)) for number in range(100)],
            8 * MIB,
        ),
    ],
    ids=["large values", "many filters"],
)
def test_cache_is_bounded(changes: list[tuple[bytes, bytes]], filters: list[WatchFilter], limit: int) -> None:
    store, events = watched_store()
    for key, value in changes:
        store.put(key, value)
    events.start_turn()
    tracemalloc.start()
    try:
        for filter in filters:
            encoded, number = events.since(0, filter)
            while encoded:
                encoded, number = events.since(number, filter)
        assert tracemalloc.get_traced_memory()[0] < limit
    finally:
        tracemalloc.stop()


@pytest.fixture
def api() -> WatchApi:
    return WatchApi()


def test_watcher_gets_an_id_at_once_and_then_changes(api: WatchApi) -> None:
    api.put_all("before")
    watcher = api.watch()
    assert api.take(watcher) == "keepalive 0"
    assert api.take(watcher) == ""
    api.put_all("a", "b")
    assert api.take(watcher) == "a b"
    assert api.take(watcher) == ""
    assert watcher.ended is False


def test_watcher_gets_a_keepalive_after_15_seconds_without_events(api: WatchApi) -> None:
    watcher = api.watch("/watch?k=a")
    api.take(watcher)
    api.clock.now += 10
    api.put_all("a")
    assert api.take(watcher) == "a"
    api.put_all("other")
    api.clock.now += 14.9
    assert api.take(watcher) == ""
    api.clock.now = watcher.deadline
    assert api.take(watcher) == "keepalive 2"
    assert watcher.deadline == 1000 + 10 + 15 + 15


@pytest.mark.parametrize(
    ("query", "keys"),
    [
        ("", "a a/1 b é"),
        ("?k=a&k=%C3%A9", "a é"),
        ("?k=absent", ""),
        ("?prefix=a%2F&prefix=%c3%a9", "a/1 é"),
        ("?prefix=a/&k=b&other=1", "a/1 b"),
        ("?prefix=", "a a/1 b é"),
    ],
)
def test_watcher_gets_changes_of_the_keys_it_asked_for(api: WatchApi, query: str, keys: str) -> None:
    watcher = api.watch(f"/watch{query}")
    api.take(watcher)
    api.put_all("a", "a/1", "b", "é")
    assert api.take(watcher) == keys


@pytest.mark.parametrize(
    ("since", "last_event_id", "first"),
    [
        ("0000000000000007-1", "", "b c"),
        ("", "0000000000000007-2", "c"),
        ("0000000000000007-1", "0000000000000007-2", "c"),
        ("", "0000000000000007-3", "keepalive 3"),
        ("", "", "keepalive 3"),
        ("0000000000000007-4", "", "reset"),
        ("0000000000000008-1", "", "reset"),
        ("0000000000000007-1", "nonsense", "reset"),
    ],
)
def test_watcher_continues_after_the_last_event_it_knows(
    api: WatchApi, since: str, last_event_id: str, first: str
) -> None:
    api.watch()
    api.put_all("a", "b", "c")
    watcher = api.watch(f"/watch?since={since}", Last_Event_ID=last_event_id)
    assert api.take(watcher) == first
    api.put_all("d")
    assert api.take(watcher) == "d"


def test_long_poll_ends_with_the_first_events(api: WatchApi) -> None:
    watcher = api.watch("/watch?timeout=30")
    assert api.take(watcher) == ""
    assert watcher.deadline == 1030.0
    api.put_all("a", "b")
    assert api.take(watcher) == "a b"
    assert watcher.ended


def test_long_poll_without_events_ends_with_an_id_to_continue_from(api: WatchApi) -> None:
    watcher = api.watch("/watch?timeout=0.5&k=other")
    api.put_all("a")
    api.clock.now = 1000.49
    assert api.take(watcher) == ""
    assert not watcher.ended
    api.clock.now = 1000.5
    assert api.take(watcher) == "keepalive 1"
    assert watcher.ended


@pytest.mark.parametrize("timeout", ["", "x", "-1", "300.1", "inf", "1e3"])
def test_invalid_timeout_is_refused(api: WatchApi, timeout: str) -> None:
    message = "timeout must be ... 300, for example timeout=30"
    assert outcome(api.get(f"/watch?timeout={timeout}")) == (
        422,
        Like(message + f"; it is '{timeout}'" * bool(timeout)),
    )


@pytest.mark.slow
def test_watcher_that_falls_too_far_behind_gets_a_reset_and_continues(api: WatchApi) -> None:
    watcher = api.watch()
    api.take(watcher)
    api.put_all(*(["k"] * 10_001))
    assert api.take(watcher) == "reset"
    api.put_all("a")
    assert api.take(watcher) == "a"


def test_change_wakes_only_the_watchers_that_it_concerns() -> None:
    (store, events), woken = watched_store(), []
    filters = {
        "key": WatchFilter(frozenset({b"user:1"})),
        "other key": WatchFilter(frozenset({b"user:10"})),
        "prefix": WatchFilter(prefixes=(b"user:", b"us", b"us")),
        "longer prefix": WatchFilter(prefixes=(b"user:10",)),
        "all": ALL,
    }
    wakes = {name: lambda _, name=name: woken.append(name) for name in filters}
    for name, filter in filters.items():
        events.subscribe(filter, wakes[name])

    def woken_by(change) -> list[str]:
        woken.clear()
        change()
        events.start_turn()
        return sorted(woken)

    assert woken_by(lambda: store.put(b"user:1", b"")) == ["all", "key", "prefix"]
    assert woken_by(lambda: store.counters.add(b"user:100", 1)) == ["all", "longer prefix", "prefix"]
    assert woken_by(lambda: discard(store, b"user:1")) == ["all", "key", "prefix"]
    for name in ("all", "prefix"):
        events.unsubscribe(filters[name], wakes[name])
    assert woken_by(lambda: store.put(b"user:1", b"")) == ["key"]


@pytest.mark.parametrize("count", [1, 500, 501, 1200])
def test_woken_watcher_gets_the_same_events_as_one_that_reads_the_whole_log(count) -> None:
    (store, events), filter = watched_store(), WatchFilter(prefixes=(b"a",))
    events.subscribe(filter, lambda _: None)
    for number in range(count):
        store.put_all({b"a%d" % number: (b"1", b""), b"b%d" % number: (b"2", b"")})
    assert summary(events, 0, filter) == [f"a{number}=1" for number in range(count)]


def test_log_that_is_overrun_between_two_turns_causes_one_reset() -> None:
    api = WatchApi()
    watcher = api.watch("/watch?k=flag&since=unknown")
    api.services.events.start_turn()
    for _ in range(10):
        api.store.put(b"other", bytes(2**20))
    assert [b"event: reset" in watcher.next_chunk(api.clock()) for _ in range(3)] == [True, False, False]
