"""CACHE_PREFIXES over all protocols: which values are evictable, also after the setting has changed, and the fills."""

import json

import pytest

from gossip.clock import MICROS
from gossip.store.table import StoreLimits
from tests.support.scripts import needs_lupa
from tests.unit.frontends.http.api import Api, outcome
from tests.unit.keyspace.cluster import Cluster
from tests.unit.keyspace.pods import (
    HTTP,
    MEMCACHED,
    PREFIXES,
    SETTINGS,
    WITH_TTL,
    WITHOUT_TTL,
    WRITES,
    Pod,
    evictable,
    written_under,
)
from tests.unit.keyspace.protocols import FULL, OK, PROTOCOLS, client_of


def export(api):
    return b"".join(api.request("POST", "/export", b"").body)


# Evictability

EVICTABLE = {"cached": WRITES, "protected": MEMCACHED, "unset": MEMCACHED}
"""Without a setting, the values with a TTL are kept, because their kinds are small."""


def successor(api, setting):
    """Returns a node with another setting that has copied the map, as in a rollout."""
    new = Api(node_id=2, **SETTINGS[setting])
    new.store.merge(api.store.items())
    return new


@needs_lupa
@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("setting", EVICTABLE)
def test_each_write_follows_the_setting(setting, size):
    assert evictable(written_under(setting, size=size), WRITES) == EVICTABLE[setting]


@needs_lupa
@pytest.mark.slow
@pytest.mark.parametrize("before", SETTINGS)
@pytest.mark.parametrize("after", ["cached", "protected"])
def test_import_follows_the_setting_of_its_node(before, after):
    api = Api(**SETTINGS[after])
    assert api.request("POST", "/import", export(written_under(before))).status == 200
    assert evictable(api, WRITES) == EVICTABLE[after]


def test_export_of_http_values_does_not_depend_on_the_setting():
    assert export(written_under("cached", HTTP)) == export(written_under("unset", HTTP))


@needs_lupa
@pytest.mark.slow
@pytest.mark.parametrize(("before", "after"), [(a, b) for a in SETTINGS for b in EVICTABLE if a != b])
def test_expire_makes_each_value_follow_a_new_setting_and_changes_nothing_else(before, after):
    def values(api):
        records = map(json.loads, export(api).splitlines())
        return [(each["key"], each.get("value"), each.get("base64"), each.get("contentType")) for each in records]

    old = written_under(before)
    with Pod(successor(old, after)) as pod:
        pod.run_each(["EXPIRE @ 600"] * len(WRITES))
    stays_evictable = after == "unset" and before != "protected"  # a new TTL makes no cache entry a kept value
    assert evictable(pod.api, WRITES) == (WITHOUT_TTL + WITH_TTL if stays_evictable else []) + EVICTABLE[after]
    assert values(pod.api) == values(old)


@pytest.mark.parametrize("change", ["POST /renew?k=@&ttl=600", "touch @ 600", "incr @ 1", "INCR @", "POST /add?k=@"])
@pytest.mark.parametrize(("before", "after"), [("unset", "cached"), ("cached", "protected")])
def test_changes_in_place_make_values_follow_a_new_setting(before, after, change):
    rows = ["SET @ 1", "PUT /map?k=@&ttl=60 1"]
    with Pod(successor(written_under(before, rows), after)) as pod:
        pod.run_each([change] * 2)
    assert evictable(pod.api, rows) == (rows if after == "cached" else [])


@pytest.mark.parametrize("after", ["protected", "unset"])
def test_renewed_http_value_outlasts_a_flush_once_it_is_no_cache_key(after):
    with Pod(successor(written_under("cached", ["PUT /map?k=@ 1"]), after)) as pod:
        pod.run_each(["POST /renew?k=@&ttl=600; FLUSHALL"])
        assert pod.redis.ask("GET", "cache/0") == b"1"


def test_memcached_value_without_flags_stays_evictable_through_its_own_changes():
    rows = [f"set @ 0 60 1\r\n1; {change}" for change in ("touch @ 600", "incr @ 1", "append @ 0 0 1\r\n1")]
    assert evictable(written_under("protected", rows), rows) == rows


def test_add_with_a_ttl_renews_a_cached_counter():
    api, totals = Api(cache_prefixes=PREFIXES), []
    for seconds in (0, 50, 50, 61):
        api.wall.now += seconds * MICROS
        totals.append(outcome(api.post("/add?k=cache/n&ttl=60"))[1])
    assert totals == ["1", "2", "3", "1"]


@pytest.mark.parametrize("protocol", ["http", "redis"])
def test_full_map_evicts_only_the_cache_and_then_refuses(protocol):
    with client_of(protocol, Api(limits=StoreLimits(store_bytes=100_000), cache_prefixes=PREFIXES)) as client:
        client.set(b"session", b"ann", ttl=60)
        assert [client.set(b"cache/%d" % number, bytes(30_000)) for number in range(9)] == [OK] * 9
        assert [client.set(b"%d" % number, bytes(30_000), ttl=60) for number in range(4)] == [OK, OK, OK, FULL]
        assert (client.get(b"session"), client.get(b"cache/8")) == (b"ann", None)


def test_too_long_overwrite_deletes_only_the_old_values_of_cache_keys():
    with Pod(Api(limits=StoreLimits(value_bytes=100), cache_prefixes=PREFIXES)) as pod:
        pod.redis.ask("MSET", "cache/k", "old", "k", "old")
        assert pod.redis.ask("MSET", "cache/k", bytes(101), "k", "new").startswith("-OVERLIMIT")
        assert pod.redis.ask("MGET", "cache/k", "k") == [None, b"old"]


# Fills. In these clusters, a write reaches the peers only if its client waits for them.


@pytest.fixture
def cluster():
    return Cluster(3, cache_prefixes=PREFIXES)


FILLS = [
    "SET @ 1",
    "SETEX @ 60 1",
    "SET @ 1 EX 60",
    "PSETEX @ 60000 1",
    "SET @ 2; DEL @; SET @ 1",
    "set @ 0 0 1\r\n1",
    "ms @ 1\r\n1",
]
AWAITED = [
    "SET @ 2; SET @ 1",
    "SET @ 1; WAIT 2 0",
    "SET @ 1; EXPIRE @ 60",
    "SET @ 1 NX",
    "SET @ 1 KEEPTTL",
    "GETSET @ 1",
    "MSET @ 1 @other 1",
    "MULTI; SET @ 1; EXEC",
    "EVAL redis.call('SET',KEYS[1],1) 1 @",
    "INCR @",
    "add @ 0 0 1\r\n1",
    "PUT /map?k=@&wait=all 1",
]


@needs_lupa
@pytest.mark.slow
@pytest.mark.parametrize("wait", ["all", "majority", "2"])
@pytest.mark.parametrize("setting", ["cached", "protected", "allkeys-lru"])
def test_only_a_fill_is_answered_before_the_peers_have_it(setting, wait):
    cluster, rows = Cluster(3, **SETTINGS[setting]), AWAITED + FILLS
    with Pod(cluster.first, wait) as pod:
        pod.run_each(rows)
    unacked = [row for number, row in enumerate(rows) if cluster.values(b"cache/%d" % number) != [b"1"] * 3]
    assert unacked == (FILLS if setting == "cached" and wait != "2" else [])


def test_fills_in_a_pipeline_leave_the_other_writes_their_acks(cluster):
    with Pod(cluster.first) as pod:
        pod.redis.pipeline([("SET", "a", 1), ("SELECT", 1), ("SET", "a", 1), ("SELECT", 0), ("SET", "b", 1)])
    assert [cluster.values(key)[2] for key in (b"a", b"db1:a", b"b")] == [b"1", None, b"1"]


@pytest.mark.parametrize("protocol", PROTOCOLS)
@pytest.mark.parametrize("is_atomic", [False, True], ids=["plain", "atomic"])
def test_delete_at_another_node_finds_a_fill(cluster, protocol, is_atomic):
    with client_of("redis", cluster.first, "all") as filler:
        filler.set(b"cache/k", b"1")
    with client_of(protocol, cluster.last, "all", is_atomic and protocol != "memcached") as other:
        assert (other.get(b"cache/k"), other.delete(b"cache/k")) == (None, OK)
    assert cluster.values(b"cache/k") == [None] * 3


@pytest.mark.parametrize(
    "delete",
    [
        "MULTI; DEL @; EXEC",
        "UNLINK @ other",
        "EXPIRE @ 0",
        pytest.param("EVAL redis.call('DEL',KEYS[1]) 1 @", marks=needs_lupa),
        pytest.param("EVAL redis.call('DEL','@') 0", marks=needs_lupa),
        "DEL @" + "".join(f" {number}" for number in range(200)),
    ],
    ids=lambda delete: delete[:30],
)
def test_each_kind_of_redis_delete_finds_a_fill(cluster, delete):
    with Pod(cluster.first) as filler, Pod(cluster.last) as other:
        filler.run("SET @ 1", "cache/k")
        other.run(delete, "cache/k")
    assert cluster.values(b"cache/k") == [None] * 3


@pytest.mark.parametrize("protocol", ["redis", "memcached"])
def test_delete_finds_a_fill_with_a_number_as_the_wait_setting(cluster, protocol):
    with client_of(protocol, cluster.first, "2") as filler, client_of(protocol, cluster.last, "2") as other:
        filler.set(b"cache/k", b"1")
        other.delete(b"cache/k")
    assert cluster.values(b"cache/k") == [None] * 3


def test_write_during_the_bootstrap_is_no_fill():
    cluster = Cluster(3, is_bootstrapped=False, cache_prefixes=PREFIXES)
    with client_of("redis", cluster.first, "all") as client:
        client.set(b"cache/k", b"1")
    assert cluster.values(b"cache/k") == [b"1"] * 3


@pytest.mark.slow
def test_fills_wait_while_they_have_outrun_the_replication(cluster):
    outbox = cluster.first.store.outbox
    outbox.start(wake=lambda: None)
    with Pod(cluster.first) as pod:
        for turn in "ab":
            pod.redis.pipeline([("SET", f"cache/{turn}{number}", bytes(1_000_000)) for number in range(7)])
            assert len(outbox.take()) == 5
    assert [node.store.key_count for node in cluster.nodes] == [14, 4, 4]
