"""The protection of values from before CACHE_PREFIXES, and its obstacles."""

from unittest import mock

import pytest

from gossip.clock import MICROS
from gossip.store.keys.listing import KeyListing
from gossip.store.retention import census
from gossip.store.table import StoreLimits
from tests.support.scripts import needs_lupa
from tests.unit.frontends.http.api import Api
from tests.unit.keyspace.converters import Nodes, stats_of
from tests.unit.keyspace.pods import WRITES, Pod, evictable, written_under

pytestmark = pytest.mark.slow
SETTING = {"CACHE_PREFIXES": "other/", "REDIS_PORT": "6379"}


def write(api, prefix, count):
    """Writes values of about 1,000 bytes with a TTL, and returns the distinct replies."""
    with Pod(api) as pod:
        return {*pod.redis.pipeline([("SETEX", f"{prefix}{n}", 600, bytes(970)) for n in range(count)])}


def old_node():
    """Returns a node that keeps no small kind, so that all values with a TTL need protection."""
    return Api(node_id=9, eviction_policy="allkeys-lru")


def after_rollout(old_values, limits=None, **environ):
    old = old_node()
    write(old, "old/", old_values)
    return Nodes(limits=limits, **SETTING | environ).copy(old)


def evictable_counts(nodes):
    return [node.store.cache.count for node in nodes.nodes]


def contents(api):
    entries = (api.store.get(b"cache/%d" % number) for number in range(len(WRITES)))
    return [(entry.value, entry.expires_at, entry.content_type) for entry in entries]


@needs_lupa
@pytest.mark.parametrize("before", ["unset", "cached", "allkeys-lru"])
def test_each_value_with_a_ttl_is_protected_and_stays_the_same(before):
    old = written_under(before)
    nodes = Nodes(**SETTING).copy(old)
    nodes.tick()
    without_ttl = [row for row in evictable(old, WRITES) if "60" not in row or row.endswith("PERSIST @")]
    for node in nodes.nodes:
        assert {*evictable(node, WRITES)} == {*without_ttl, "set @ 7 60 1\r\n1"}
        assert contents(node) == contents(old)
    assert [protection.warning for protection in nodes.protections] == [""] * 3


def test_scan_protects_many_sessions_and_makes_no_old_cache_key_evictable(monkeypatch):
    monkeypatch.setattr(census, "MAX_LISTED_KEYS", 10)
    nodes = after_rollout(250).copy(written_under("unset", ["SET other/@ 1", "PUT /map?k=other/@ 1"]))
    assert "can still evict 250 of the values" in nodes.protections[0].warning
    nodes.tick(35)
    assert evictable_counts(nodes) == [0] * 3


def test_start_with_nothing_to_convert_scans_nothing():
    old = written_under("protected", ["SETEX @ 60 1", "SETEX other/@ 60 1", "set @ 7 60 1\r\n1"])
    nodes = Nodes(**SETTING).copy(old)
    with mock.patch.object(KeyListing, "scan", return_value=([], 0)) as scan:
        nodes.tick(40)
    assert (scan.call_count, nodes.reserved) == (0, [])


@pytest.mark.parametrize(("max_bytes", "max_keys"), [(100_000, 1000), (1_000_000, 100)])
@pytest.mark.parametrize(("old_values", "left"), [(74, 0), (76, 76)])
def test_values_are_protected_only_with_a_quarter_of_the_map_to_spare(
    monkeypatch, max_bytes, max_keys, old_values, left
):
    monkeypatch.setattr(StoreLimits, "entries", max_keys)
    nodes = after_rollout(old_values, StoreLimits(store_bytes=max_bytes))
    nodes.tick(5)
    assert evictable_counts(nodes) == [left] * 3


def test_old_cache_outside_a_misspelt_prefix_gives_way_to_logins():
    nodes = after_rollout(99, StoreLimits(store_bytes=100_000))
    for hour in range(3):
        nodes.tick(5)
        assert write(nodes.first, f"{hour}/", 30) == {"+OK"}
    assert "would make over 75% of the map" in nodes.protections[0].warning


@pytest.mark.parametrize(
    ("peer", "obstacle"),
    [
        (stats_of({"MEMCACHED_PORT": "11211"}), "a node has MEMCACHED_PORT"),
        (stats_of({"CACHE_PREFIXES": "other/,old/"}), "a peer has other CACHE_PREFIXES"),
        (stats_of({"EVICTION_POLICY": "allkeys-lru"}), "or allkeys-lru"),
        (stats_of({}), "no key has had one of the prefixes yet"),
        ({}, "a peer doesn't answer"),
    ],
)
def test_values_stay_evictable_while_a_peer_may_mean_them_as_a_cache(peer, obstacle):
    nodes = after_rollout(2)
    nodes.peer_stats = [stats_of({"CACHE_PREFIXES": "other/pages/"}), peer]
    nodes.tick(5)
    assert evictable_counts(nodes) == [2] * 3
    assert obstacle in nodes.protections[0].warning
    nodes.peer_stats.pop()
    nodes.tick(5)
    assert evictable_counts(nodes) == [0] * 3


@pytest.mark.parametrize(("prefix", "peers_prefix"), [("off", "off"), ("other/", "")])
def test_doubtful_prefix_protects_nothing_until_a_key_has_it(prefix, peers_prefix):
    nodes = after_rollout(2, CACHE_PREFIXES=prefix)
    nodes.peer_stats = [stats_of({"CACHE_PREFIXES": peers_prefix})]
    nodes.tick(5)
    assert nodes.evictable(b"old/0") == [True] * 3
    write(nodes.first, prefix, 1)
    nodes.tick(5)
    assert nodes.evictable(b"old/0") == [False] * 3


def test_old_cache_is_not_protected_once_eviction_has_shrunk_it():
    limits = StoreLimits(store_bytes=100_000)
    nodes = after_rollout(99, limits)
    write(nodes.first, "other/", 40)
    nodes.tick(5, converters=slice(1))
    assert nodes.evictable(b"old/98") == [True] * 3

    # The next pod of the rollout has seen no eviction.
    later = Nodes(limits=limits, **SETTING).copy(nodes.first)
    later.peer_stats = [nodes.first.status.public_stats()]
    later.tick(5)
    assert later.evictable(b"old/98") == [True] * 3
    assert write(later.first, "session/", 90) == {"+OK"}


@pytest.mark.parametrize("end", ["deleted", "evicted"])
def test_sessions_are_protected_once_the_old_cache_has_gone(end):
    old = old_node()
    write(old, "old/", 90)
    write(old, "session/", 9)
    nodes = Nodes(limits=StoreLimits(store_bytes=100_000), **SETTING).copy(old)
    write(nodes.first, "other/", 85)
    nodes.tick(5, converters=slice(1))
    assert nodes.first.store.get(b"session/0").is_evictable
    if end == "deleted":
        nodes.first.delete("/keys?prefix=old/")
    else:
        write(nodes.first, "other/more/", 6)
    nodes.tick(5, converters=slice(1))
    assert not nodes.first.store.get(b"session/8").is_evictable


def test_sessions_beside_a_full_cache_that_keeps_its_prefix_are_protected():
    old = old_node()
    write(old, "other/", 70)
    write(old, "session/", 29)
    nodes = Nodes(limits=StoreLimits(store_bytes=100_000), **SETTING).copy(old)
    write(nodes.first, "other/new/", 60)
    nodes.peer_stats = [nodes.first.status.public_stats()]
    nodes.tick(5)
    assert nodes.evictable(b"session/0") == [False] * 3


def test_each_prefix_needs_a_key_only_while_a_peer_lacks_the_setting():
    nodes = after_rollout(2, CACHE_PREFIXES="other/,cahce/")
    write(nodes.first, "other/", 1)
    nodes.peer_stats.append(stats_of({}))
    nodes.tick(5)
    assert nodes.evictable(b"old/0") == [True] * 3
    nodes.peer_stats.pop()
    nodes.tick(5)
    assert nodes.evictable(b"old/0") == [False] * 3


def test_log_names_what_has_become_unevictable(caplog):
    caplog.set_level("INFO")
    nodes = after_rollout(69, StoreLimits(store_bytes=100_000))
    nodes.tick(5)
    assert {record.so for record in caplog.records if hasattr(record, "so")} == {
        "these shares of the map are unevictable: 'old/' with 69%; if one is an old cache, and not the sessions, run "
        "`python gossipcar.py delete --prefix PREFIX`"
    }


def test_node_says_so_if_eviction_was_faster_than_the_protection():
    nodes = after_rollout(20, StoreLimits(store_bytes=100_000))
    write(nodes.first, "other/", 150)
    assert nodes.protections[0].warning.startswith("this node has evicted 20 of the values with a TTL")


@pytest.mark.parametrize(("redis_port", "warns"), [("6379", True), ("", False)])
def test_memcached_values_without_flags_stay_evictable(redis_port, warns):
    nodes = Nodes(CACHE_PREFIXES="other/", MEMCACHED_PORT="11211", REDIS_PORT=redis_port)
    nodes.peer_stats = []
    nodes.copy(written_under("protected", ["set @ 0 60 1\r\n1"])).tick(5)
    assert evictable_counts(nodes) == [1] * 3
    assert bool(nodes.protections[0].warning) is warns


def test_protection_undoes_no_renewal_or_logout_that_its_node_has_not_received():
    nodes = after_rollout(2)
    expires_at = nodes.last.wall() + 900 * MICROS
    nodes.last.store.set_expiry(b"old/0", expires_at)
    nodes.last.store.delete([b"old/1"])
    nodes.tick()
    assert [node.store.get(b"old/0").expires_at for node in nodes.nodes] == [expires_at] * 3
    assert (nodes.evictable(b"old/0"), nodes.values(b"old/1")) == ([False] * 3, [None] * 3)
