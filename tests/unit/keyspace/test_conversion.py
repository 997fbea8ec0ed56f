"""The conversion of values between eviction policies, on nodes whose ticks and gossip the test drives."""

import pytest

from gossip.atomic.messages import Step
from gossip.clock import MICROS
from gossip.keyspace import conversion
from gossip.keyspace.attributes import make_attributes
from gossip.keyspace.policy import ALLKEYS_LRU, VOLATILE_LRU
from gossip.store.entries.collection import Fields
from gossip.store.entries.value_types import HASH
from tests.unit.keyspace.cluster import give_up_soon
from tests.unit.keyspace.converters import Nodes

VOLATILE_NODES = slice(1, None)


@pytest.fixture
def nodes() -> Nodes:
    return Nodes(first_policy="allkeys-lru")


@pytest.mark.slow
def test_only_redis_values_without_a_ttl_convert_and_convert_back(nodes: Nodes) -> None:
    nodes.write(b"string", b"1", VOLATILE_LRU.without_ttl)
    nodes.write(b"hash", Fields.of({b"f": b"v"}).encoded, VOLATILE_LRU.make_attributes(0, HASH))
    nodes.write(b"session", b"1", VOLATILE_LRU.make_attributes(nodes.first.wall() + 900 * MICROS))
    nodes.write(b"http", b"1")
    nodes.write(b"memcached", b"1", make_attributes(evictable=True))
    for node in nodes.nodes:
        node.store.counters.add(b"counter", 2, VOLATILE_LRU.without_ttl)
        node.store.counters.add(b"http counter", 2)
    keys = b"string", b"hash", b"counter", b"session", b"memcached", b"http", b"http counter"
    nodes.tick(2)
    assert [nodes.evictable(key) for key in keys] == [[True] * 3] * 5 + [[False] * 3] * 2
    nodes.tick(32, VOLATILE_NODES)
    assert [nodes.evictable(key) for key in keys] == [[False] * 3] * 3 + [[True] * 3] * 2 + [[False] * 3] * 2
    assert nodes.values(b"counter") == [b"6"] * 3
    assert nodes.last.store.get(b"hash").value_type is HASH
    assert all(nodes.last.store.is_flushable(key) for key in keys[:5])


@pytest.mark.slow
def test_nodes_that_differ_convert_a_value_once(nodes: Nodes) -> None:
    nodes.write(b"k", b"1", VOLATILE_LRU.without_ttl)
    nodes.tick()
    converted = nodes.last.store.get(b"k")
    nodes.tick(100)
    assert converted.is_evictable
    assert [node.store.get(b"k").write_id for node in nodes.nodes] == [converted.write_id] * 3


def test_converted_value_counts_as_used_now(nodes: Nodes) -> None:
    nodes.write(b"old", b"1", VOLATILE_LRU.without_ttl)
    nodes.advance(MICROS)
    for node in nodes.nodes:
        node.store.flush_cache()  # raises the eviction watermark above the write
    nodes.advance(MICROS)
    nodes.tick()
    assert nodes.values(b"old") == [b"1"] * 3
    assert nodes.evictable(b"old") == [True] * 3


def test_conversion_undoes_no_change_that_its_node_has_not_received(nodes: Nodes) -> None:
    for key in (b"expiring", b"written", b"deleted"):
        nodes.write(key, b"old", VOLATILE_LRU.without_ttl)
    store, expires_at = nodes.last.store, nodes.last.wall() + 60 * MICROS
    store.change_attributes(b"expiring", lambda entry: VOLATILE_LRU.with_expiry(entry, expires_at))
    store.write(b"written", b"new")
    store.delete([b"deleted"])
    nodes.tick(2)
    assert [node.store.get(b"expiring").expires_at for node in nodes.nodes] == [expires_at] * 3
    assert (nodes.values(b"written"), nodes.evictable(b"written")) == ([b"new"] * 3, [False] * 3)
    assert nodes.values(b"deleted") == [None] * 3


@pytest.mark.slow
def test_scan_finds_the_values_that_were_too_many_to_note(monkeypatch: pytest.MonkeyPatch, nodes: Nodes) -> None:
    monkeypatch.setattr(conversion, "MAX_NOTED_KEYS", 10)
    for number in range(250):
        nodes.write(b"%d" % number, b"1", VOLATILE_LRU.without_ttl)
    nodes.tick()
    assert [node.store.cache.count for node in nodes.nodes] == [250] * 3


@pytest.mark.slow
def test_node_that_is_cut_off_converts_only_when_it_is_back(monkeypatch: pytest.MonkeyPatch, nodes: Nodes) -> None:
    give_up_soon(monkeypatch)
    nodes.write(b"k", b"1", VOLATILE_LRU.without_ttl)
    nodes.is_lost = lambda node_id, step: step is Step.RESERVE
    nodes.tick()
    assert nodes.evictable(b"k") == [False] * 3
    monkeypatch.undo()
    nodes.is_lost = lambda node_id, step: False
    nodes.tick()
    assert nodes.evictable(b"k") == [True] * 3


def test_cluster_that_has_never_used_allkeys_lru_has_no_extra_entry(nodes: Nodes) -> None:
    nodes.write(b"k", b"1", ALLKEYS_LRU.make_attributes(nodes.first.wall() + 900 * MICROS))
    nodes.tick(40, VOLATILE_NODES)
    assert [node.store.entries for node in nodes.nodes] == [1] * 3
