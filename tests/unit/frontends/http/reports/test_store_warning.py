"""A node warns if values that can't be evicted take too much of its map."""

import json

import pytest

from gossip.client.results import parse_stats
from gossip.clock import MICROS
from gossip.frontends.http.reports import store_warning
from gossip.keyspace.policy import PROTECTED, VOLATILE_LRU
from gossip.store.entries.attributes import encode_attributes
from gossip.store.table import StoreLimits
from tests.support.fakes import exchange_between, make_store, text_of
from tests.support.messages import Like
from tests.unit.frontends.http.api import Api


def store_warnings(api: Api) -> list[str]:
    stats = parse_stats(text_of(api.get("/stats")))
    return [each["text"] for each in json.loads(stats["warnings"]) if each["subject"] == "store"]


@pytest.mark.parametrize(("counters", "warnings"), [(390, 0), (460, 1)])
def test_map_that_counter_shards_nearly_fill_is_a_warning(counters: int, warnings: int) -> None:
    api, peer = Api(limits=StoreLimits(store_bytes=64_000)), make_store(2)
    for number in range(counters):
        for store in (api.store, peer):
            store.counters.add(b"likes:%d" % number, 1)
    exchange_between(peer, api.store)
    assert store_warnings(api) == warnings * [
        Like("... take 92% of the map, ... 'likes:'; ... CACHE_PREFIXES; ... MAX_STORE_BYTES ...")
    ]


def test_full_cache_is_no_warning_even_if_it_holds_counters() -> None:
    api = Api(limits=StoreLimits(store_bytes=5_000))
    for number in range(100):
        api.store.write(b"n%d" % number, b"0", encode_attributes(flags=0))
        api.store.counters.add(b"n%d" % number, 1)
    assert api.store.cache.evictions > 0
    assert store_warnings(api) == []


def test_lasting_values_beside_a_full_cache_are_no_warning_while_they_have_room() -> None:
    api = Api(limits=StoreLimits(store_bytes=10_000))
    api.store.put(b"lasting", bytes(5500))
    api.store.write(b"cached", bytes(4400), encode_attributes(flags=0))
    assert store_warnings(api) == []


@pytest.mark.parametrize(("sessions", "kept"), [(0, 0), (1, 0), (20, 0), (45, 0), (0, 10), (0, 35), (30, 20)])
def test_warning_comes_before_the_first_refusal_and_names_the_prefix(sessions: int, kept: int) -> None:
    """Each value takes 1 % of the map."""
    api, value = Api(limits=StoreLimits(store_bytes=100_000)), bytes(970)
    expiry = api.store.clock.wall() + 3600 * MICROS
    for number in range(sessions):
        api.store.write(b"session:%d" % number, value, VOLATILE_LRU.make_attributes(expiry))
    for number in range(kept):
        api.store.write(b"token:%d" % number, value, PROTECTED.make_attributes(expiry))
    assert store_warnings(api) == []
    warnings = []
    while api.put(f"/map?k=report/{len(warnings)}", value).status == 201:
        warnings.append(store_warnings(api))
    assert warnings[len(warnings) * 3 // 4 - 1] == []
    assert warnings[len(warnings) * 5 // 6] == [Like("... keys under 'report/'; ... TTLs ... MAX_STORE_BYTES ...")]
    stats = parse_stats(text_of(api.get("/stats")))
    assert 0.95 < float(stats["fixedRoomFill"]) < 1.05
    assert json.loads(stats["refusedPrefixes"]) == [{"prefix": "report/", "count": 1}]


def test_walk_for_the_prefix_takes_a_step_each_second_and_then_rests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(store_warning, "_STEP_KEYS", 1)
    store, now = make_store(1, StoreLimits(store_bytes=100_000)), [0.0]
    warning = store_warning.StoreWarning(store, lambda: now[0])
    for number in range(900):
        store.put(b"old:%03d" % number, bytes(93))
    assert "'old:'" in warning.check()
    for now[0] in range(1, 20):
        assert "'old:'" in warning.check()
    for number in range(900):
        store.delete([b"old:%03d" % number])
        store.put(b"new:%03d" % number, bytes(93))
    assert "'old:'" in warning.check()
    now[0] = 320
    assert "keys under 'new:';" in warning.check()


def test_refused_write_is_a_warning_for_a_minute_and_then_a_note() -> None:
    api = Api(limits=StoreLimits(store_bytes=1000))

    def subjects_after(seconds: float) -> list[list[str]]:
        api.clock.now += seconds
        api.status.tick()
        stats = parse_stats(text_of(api.get("/stats")))
        return [[each["subject"] for each in json.loads(stats[name])] for name in ("warnings", "notes")]

    assert api.put("/map?k=report/1", bytes(2000)).status == 507
    assert [*map(subjects_after, (0, 59, 1))] == [[["refused"], []], [["refused"], []], [[], ["refused"]]]
