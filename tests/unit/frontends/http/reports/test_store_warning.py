"""A node warns if values that can't be evicted take too much of its map."""

import json

import pytest

from gossip.client.results import parse_stats
from gossip.store.entries.attributes import encode_attributes
from gossip.store.table import StoreLimits
from tests.support.fakes import exchange_between, make_store, text_of
from tests.support.messages import Like
from tests.unit.frontends.http.api import Api


def store_warnings(api: Api) -> list[str]:
    stats = parse_stats(text_of(api.get("/stats")))
    return [each["text"] for each in json.loads(stats["warnings"]) if each["subject"] == "store"]


@pytest.mark.parametrize(("counters", "warnings"), [(440, 0), (460, 1)])
def test_map_that_counter_shards_nearly_fill_is_a_warning(counters: int, warnings: int) -> None:
    api, peer = Api(limits=StoreLimits(store_bytes=64_000)), make_store(2)
    for number in range(counters):
        for store in (api.store, peer):
            store.counters.add(b"likes:%d" % number, 1)
    exchange_between(peer, api.store)
    assert store_warnings(api) == warnings * [
        Like("... take 92% of the map: ... CACHE_PREFIXES, ... MAX_STORE_BYTES ...")
    ]


def test_full_cache_is_no_warning_even_if_it_holds_counters() -> None:
    api = Api(limits=StoreLimits(store_bytes=5_000))
    for number in range(100):
        api.store.write(b"n%d" % number, b"0", encode_attributes(flags=0))
        api.store.counters.add(b"n%d" % number, 1)
    assert api.store.cache.evictions > 0
    assert store_warnings(api) == []


@pytest.mark.parametrize(("cached", "lasting", "warnings"), [(3000, 5500, 1), (2000, 5500, 0), (6100, 2400, 0)])
def test_lasting_values_that_squeeze_the_cache_are_a_warning(cached: int, lasting: int, warnings: int) -> None:
    api = Api(limits=StoreLimits(store_bytes=10_000))
    api.store.put(b"lasting", bytes(lasting))
    api.store.write(b"cached", bytes(cached), encode_attributes(flags=0))
    assert store_warnings(api) == warnings * [Like("... take 55% of the map, ... #gossipcarsessionsatrisk")]
