"""A watch with `values=1` gives its client a copy of the watched keys."""

import base64
import json
import random
import re
from collections import deque

import pytest

from gossip.clock import MICROS
from gossip.keyspace.policy import VOLATILE_LRU
from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.collection import Fields
from gossip.store.entries.value_types import HASH
from gossip.store.table import StoreLimits
from tests.support.fakes import NOON, discard, make_store
from tests.support.messages import Like
from tests.support.nodes import wait_until
from tests.unit.frontends.http.api import outcome
from tests.unit.frontends.http.watching import WatchApi

EVENT = re.compile(r"id: (\S+)\n(?:event: (\w+)\ndata: (.*)\n)?\n")


@pytest.fixture(autouse=True)
def _small_limits(monkeypatch):
    monkeypatch.setattr("gossip.frontends.http.snapshot.SLICE_KEYS", 3)
    monkeypatch.setattr("gossip.frontends.http.formats.events._PAGE_CHANGES", 3)
    monkeypatch.setattr("gossip.store.changes.MAX_CHANGES", 20)


def indexed(api):
    wait_until(api.store.listing.sorted.request_index)
    return api


@pytest.fixture
def api():
    api = WatchApi()
    api.put_all("a1", "a2", "a3", "a4", "b")
    return indexed(api)


class Reader:
    """A client that follows the manual, and reconnects like an `EventSource`."""

    def __init__(self, api, query="prefix=a"):
        self._query, self._last_id, self.watcher = query, "", None
        self.copy = self._next = None
        self.connect(api)

    def connect(self, api):
        if self.watcher:
            self.watcher.close()
        self._api, self._unread = api, deque()
        self.watcher = api.watch(f"/watch?values=1&{self._query}", Last_Event_ID=self._last_id)
        api.services.events.start_turn()

    def step(self):
        """Applies the next event, and describes it. Returns "" if the node has none at the moment."""
        if not self._unread:
            self._unread += EVENT.findall(self.watcher.next_chunk(self._api.clock()).decode())
        if not self._unread:
            self.watcher.sleep(lambda: None)
            return ""
        self._last_id, name, text = self._unread.popleft()
        data = json.loads(text or "{}")
        if name == "reset":
            self._next = {}
        elif name == "synced":
            self.copy = self._next
        elif name == "put":
            self._next[data["key"]] = value_of(data)
            return f"{data['key']}={value_of(data)}"
        elif name == "delete":
            self._next.pop(data["key"], None)
            return f"-{data['key']}"
        return name

    def read(self, count=None):
        """Applies `count` events, or all that there are, and describes them."""
        self._api.services.events.start_turn()
        events = []
        for _ in range(300):
            if len(events) != count and (event := self.step()):
                events.append(event)
        return " ".join(events)


def value_of(entry):
    return entry["value"] if "value" in entry else base64.b64decode(entry["base64"]).decode("latin-1")


def flood(api):
    """Pushes all changes out of the log."""
    api.put_all(*["other"] * 21)


@pytest.mark.parametrize(
    ("query", "events"),
    [
        ("", "reset a1=v a2=v a3=v a4=v b=v synced"),
        ("prefix=c&since=none", "reset synced"),
        ("k=b&k=a&k=a2", "reset a2=v b=v synced"),
        ("prefix=a1&prefix=a&prefix=a&k=a&k=a2&k=b", "reset a1=v a2=v a3=v a4=v b=v synced"),
    ],
)
def test_stream_begins_with_each_watched_value_once(api, query, events):
    assert Reader(api, query).read() == events


@pytest.mark.parametrize("count", range(1, 7))
def test_reconnect_repeats_the_values_only_before_synced(api, count):
    reader = Reader(api)
    reader.read(count)
    api.delete("/map/a1")
    reader.connect(api)
    assert reader.read() == ("-a1" if count == 6 else "reset a2=v a3=v a4=v synced")


def test_values_come_again_when_events_are_missing(api):
    reader = Reader(api, "k=b")
    assert reader.read() == "reset b=v synced"
    api.put("/map/b", b"new")
    flood(api)
    assert reader.read() == "reset b=new synced"


def test_writes_to_other_keys_do_not_keep_a_slow_reader_from_synced(api):
    reader, events = Reader(api), []
    assert reader.read(3) == "reset a1=v a2=v"
    api.put_all("a0")
    api.put("/map/a1", b"new")
    api.delete("/map/a2")
    for _ in range(6):
        flood(api)
        events.append(reader.read(1))
    assert events == ["a3=v", "a4=v", "a0=v", "a1=new", "-a2", "synced"]


def test_event_that_was_encoded_for_another_reader_does_not_take_a_key_back(api):
    other, reader = Reader(api), Reader(api)
    other.read()
    reader.read(3)
    api.put_all("a2", "a1")
    assert reader.read(3) == "a3=v a4=v a2=v"
    api.put("/map/a1", b"old")
    other.read()
    api.put("/map/a1", b"new")
    assert [reader.step() for _ in range(4)] == ["", "a1=new", "synced", "a1=new"]


def test_only_the_reader_with_too_many_changed_keys_starts_again(api, monkeypatch):
    monkeypatch.setattr("gossip.store.trackers.MAX_TRACKED_BYTES", 1200)
    busy, quiet = Reader(api, ""), Reader(api)
    assert busy.read(2) == quiet.read(2) == "reset a1=v"
    api.put_all("a1", "b", "c", "d")
    assert busy.read() == "a2=v reset a1=v a2=v a3=v a4=v b=v c=v d=v synced"
    assert quiet.read() == "a2=v a3=v a4=v a1=v synced"


@pytest.mark.slow
@pytest.mark.parametrize(("streams", "events_per_write"), [(32, 20), (8, 4)])
def test_streams_that_exceed_the_limit_together_all_reach_synced(api, monkeypatch, streams, events_per_write):
    monkeypatch.setattr("gossip.store.trackers.MAX_TRACKED_BYTES", 10_000)  # 39 keys
    monkeypatch.setattr("gossip.store.changes.MAX_CHANGES", 10_000)
    keys = [f"c{number}" for number in range(60)]
    api.put_all(*keys)
    readers, events = [Reader(api, "prefix=c") for _ in range(streams)], 0
    while waiting := [reader for reader in readers if reader.copy is None]:
        assert events < 10 * 60 * streams, f"{len(waiting)} streams are not synced"
        for _ in filter(Reader.step, waiting):
            events += 1
            if events % events_per_write == 0:
                api.put_all(keys[events // events_per_write % 60])
    assert {len(reader.copy) for reader in readers} == {60}


def test_copy_loses_the_keys_that_a_stale_node_removes(api):
    reader = Reader(api)
    reader.read(3)
    discard(api.store, b"a1", b"a4")
    reader.read()
    assert sorted(reader.copy) == ["a2", "a3"]


def test_large_value_has_its_own_slice_and_other_streams_get_a_turn(api):
    for key in (b"a1", b"a2"):
        api.store.put(key, b"v" * 70_000)
    watcher = api.watch("/watch?values=1")
    assert [watcher.next_chunk(5).count(b"event: put") for _ in range(8)] == [0, 0, 1, 0, 0, 1, 0, 3]
    assert watcher.deadline == 5


def test_values_wait_for_the_index_of_keys(api, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(api.store.listing.sorted, "request_index", lambda: None)
        reader = Reader(api, "prefix=b")
        assert reader.read() == "reset"
    assert reader.read() == "b=v synced"


def test_new_node_sends_nothing_until_it_has_the_map(api, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(api.bootstrap.reads, "delay_reason", lambda: "still copying")
        reader = Reader(api, "k=b")
        assert reader.read() == ""
    reader.connect(api)
    assert reader.read() == "reset b=v synced"


def test_expired_value_is_left_out_until_a_late_renewal_arrives(api):
    peer = make_store(8)
    peer.write(b"c", b"v", encode_attributes(NOON + MICROS))
    api.store.merge(peer.items())
    peer.set_expiry(b"c", NOON + 60 * MICROS)
    api.wall.now += 2 * MICROS
    reader = Reader(api, "k=c")
    reader.read()
    assert reader.copy == {}
    api.store.merge(peer.items())
    assert reader.read() == "c=v"


def test_long_poll_and_invalid_switch_are_refused(api):
    assert outcome(api.get("/watch?values=1&timeout=0")) == (
        422,
        Like("a long poll ... leave timeout out"),
    )
    assert api.get("/watch?values=yes").status == 422
    assert api.take(api.watch("/watch?values=0&timeout=0")) == "keepalive 0"


KEYS = [f"{letter}{digit}" for letter in "abc" for digit in range(4)]
QUERIES = [("", "."), ("prefix=a", "a"), ("prefix=a", "a"), ("k=a1&k=c2", "a1|c2"), ("prefix=b&k=b1&k=c0", "b|c0")]
"""The query of each reader, and a pattern for its keys. Two are equal, and so share encoded events."""


def change_at_random(api, rng, version):
    """Each value that is written here has the number `version` in it."""
    store, key, value = api.store, rng.choice(KEYS), b"%d" % version
    old = store.get(key.encode())
    rng.choice(
        [
            lambda: api.put(f"/map/{key}", value),
            lambda: api.put(f"/map/{key}?ttl=2", b"\xff" + value),
            lambda: store.write(key.encode(), value, encode_attributes(flags=0)),
            lambda: store.write(key.encode(), Fields.of({b"f": value}).encoded, VOLATILE_LRU.make_attributes(0, HASH)),
            lambda: api.post(f"/add?k={key}&n={version - (int(old.value) if old and old.value.isdigit() else 0)}"),
            lambda: api.post(f"/renew?k={key}&ttl={rng.choice([1, 9])}"),
            lambda: api.delete(f"/map/{key}"),
            lambda: setattr(api.wall, "now", api.wall.now + MICROS),
            lambda: store.write(b"evicts%d" % (version % 5), value.ljust(1900), encode_attributes(flags=0)),
            rng.choice([store.remove_expired, store.remove_expired, store.flush_cache]),
        ]
    )()


def run_at_random(seed):
    rng, limits = random.Random(seed), StoreLimits(store_bytes=4000)
    api = indexed(WatchApi(limits=limits))
    readers = {Reader(api, query): (pattern, {}) for query, pattern in QUERIES}
    for version in range(1, 601):
        change_at_random(api, rng, version)
        if rng.random() < 0.5:
            api.services.events.start_turn()
        reader = rng.choice([*readers])
        _, latest = readers[reader]
        for _ in range(rng.randrange(6)):
            reader.step()
            for key, value in (reader.copy or {}).items():
                seen = int(re.search(r"\d+", value)[0])
                assert seen >= latest.get(key, 0), f"seed {seed}: {key} went back"
                latest[key] = seen
        if rng.random() < 0.1:
            reader.connect(api)
        if version == 325:  # the node restarts, and copies the map
            old, api = api, indexed(WatchApi(node_id=8, limits=limits))
            api.wall.now = old.wall.now
            api.store.merge(old.store.items())
            for reader in readers:
                reader.connect(api)
        if version % 50 == 0:
            api.store.remove_expired()
            entries = api.get_json("/keys?values=1")["entries"]
            for reader, (pattern, _) in readers.items():
                reader.read()
                assert reader.copy == {key: value_of(entries[key]) for key in entries if re.match(pattern, key)}, seed


@pytest.mark.slow
def test_copy_ends_up_right_and_never_goes_back_wherever_the_stream_breaks(is_full_run):
    for seed in range(100 if is_full_run else 5):
        run_at_random(seed)
