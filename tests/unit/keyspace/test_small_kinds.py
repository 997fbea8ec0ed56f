"""In a full map, the large kinds of value give way, and the small kinds stay: for each way to write a value."""

import json
import random

import pytest

from gossip.clock import MICROS
from gossip.store.retention.kinds import KeptSizes
from gossip.store.table import StoreLimits
from tests.support import caches
from tests.support.messages import Like
from tests.support.nodes import wait_until
from tests.support.scripts import needs_lupa
from tests.unit.keyspace.cluster import Cluster
from tests.unit.keyspace.converters import Nodes
from tests.unit.keyspace.pods import SETTINGS, WITH_TTL, Pod, evictable, written_under

LIMITS = StoreLimits(store_bytes=100_000)
"""Room for about 100 values of `VALUE`."""
VALUE = "v" * 975
RESERVED = Like("-OOM the map is full for values like this one ... reserved ... TTL ... MAX_STORE_BYTES")


def new_pod(size=1, wait="all", **options):
    return Pod(Cluster(size, LIMITS, **options).first, wait)


def write(pod, name, count, *ttl, value=VALUE):
    """Writes keys such as `page:7`, for the `name` `page:{}`. Returns how many were stored."""
    return pod.redis.pipeline([("SET", name.format(n), value, *ttl) for n in range(count)]).count("+OK")


def left(pod, name, count):
    return pod.redis.ask("EXISTS", *(name.format(n) for n in range(count)))


def imported(api, lines):
    response = api.post("/import", b"".join(json.dumps(line).encode() + b"\n" for line in lines))
    assert response.status == 200


# Kept values


@needs_lupa
@pytest.mark.slow
@pytest.mark.parametrize(("size", "wait"), [(1, "all"), (3, "all"), (3, "majority"), (3, "0")])
@pytest.mark.parametrize("is_cache_first", [False, True])
def test_each_way_to_write_a_small_kind_outlasts_a_cache(size, wait, is_cache_first):
    with new_pod(size, wait) as pod:
        write(pod, "page:{}", 150 * is_cache_first, "EX", 3600)
        pod.run_each(WITH_TTL)
        assert write(pod, "page:{}:later", 300, "EX", 3600) == 300
        assert left(pod, "cache/{}", len(WITH_TTL)) == len(WITH_TTL)
        assert {pod.redis.ask("TTL", f"cache/{n}") for n in range(len(WITH_TTL))} == {60}


@needs_lupa
@pytest.mark.slow
@pytest.mark.parametrize("setting", ["cached", "allkeys-lru"])
def test_other_settings_keep_no_small_kind(setting):
    assert evictable(written_under(setting, WITH_TTL), WITH_TTL) == WITH_TTL


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "ttl", "value", "sessions"),
    [
        ("{:032x}", 3600, "v" * 600, 5),
        ("{:032x}", 1200, "v" * 100, 5),
        ("user:{}", 1200, "v" * 600, 5),
        ("{:032x}", 1200, "v" * 600, 0),
    ],
    ids=["another TTL", "another size", "another first word", "alike in each way"],
)
def test_sessions_stay_if_they_differ_from_the_cache_in_any_way(name, ttl, value, sessions):
    with new_pod() as pod:
        write(pod, "{:040x}", 150, "EX", 1200)
        write(pod, name, 5, "EX", ttl, value=value)
        write(pod, "1{:040x}", 300, "EX", 1200)
        assert left(pod, name, 5) == sessions


@pytest.mark.slow
def test_cache_with_countless_first_words_leaves_room_for_small_kinds():
    words = ["".join(random.Random(n).choices("ghijklmnop", k=8)) for n in range(300)]
    with new_pod() as pod:
        assert {*pod.redis.pipeline([("SETEX", f"{word}:1", 3600, VALUE) for word in words])} == {"+OK"}
        write(pod, "lock:{}", 40, "EX", 30, value="1")
        assert {*pod.redis.pipeline([("SETEX", f"{word}:2", 3600, VALUE) for word in words])} == {"+OK"}
        assert left(pod, "lock:{}", 40) == 40


@pytest.mark.slow
@pytest.mark.parametrize(("words", "sessions"), [(1, 35), (2, 18), (3, 14), (5, 10)])
def test_cache_with_several_first_words_leaves_room_for_sessions_with_its_ttl_and_size(words, sessions):
    """The cache's first values are not released yet."""
    with new_pod() as pod:
        pod.redis.pipeline([("SETEX", f"{'ghijk'[n % words] * 4}:{n}", 3600, VALUE) for n in range(60)])
        write(pod, "user:{}", sessions, "EX", 3600, value="v" * 200)
        write(pod, "page:{}", 300, "EX", 60)
        assert left(pod, "user:{}", sessions) == sessions


@pytest.mark.slow
@pytest.mark.parametrize(("ttl", "percent"), [(86_400, 3), (4_800, 1)], ids=["another TTL", "the TTL of four kinds"])
def test_sessions_have_less_room_while_a_cache_of_twenty_kinds_first_fills_the_map(ttl, percent):
    with Pod(Cluster(1, StoreLimits(store_bytes=1_000_000)).first) as pod:
        pod.redis.pipeline([caches.twenty_kinds(n).command for n in range(450)])
        write(pod, "{:032x}", 50, "EX", ttl)
        pod.redis.pipeline([caches.twenty_kinds(n).command for n in range(450, 900)])
        assert round(left(pod, "{:032x}", 50) / 10) == percent


@pytest.mark.slow
@pytest.mark.parametrize("without_ttl", [0, 30])
def test_many_kinds_of_cache_leave_named_sessions_their_half_and_are_never_refused(without_ttl):
    with new_pod() as pod:
        write(pod, "config:{}", without_ttl)
        assert [write(pod, f"{ttl}:{{}}", 15, "EX", 2**ttl) for ttl in range(5, 25)] == [15] * 20
        write(pod, "sess:{}", 49, "EX", 1200)
        assert write(pod, "page:{}", 200, "EX", 1200) == 200
        assert left(pod, "sess:{}", 49) == 49


@pytest.mark.slow
@pytest.mark.parametrize("change", ["EXPIRE @ 1300", f"SETEX @ 1200 {'w' * 900}", "APPEND @ w"], ids=lambda c: c[:6])
def test_kept_value_stays_kept_after_its_kind_has_become_large(change):
    with new_pod() as pod:
        write(pod, "visit:{}", 20, "EX", 1200)
        pod.run(change, "visit:0")
        write(pod, "page:{}", 300, "EX", 3600)
        assert (left(pod, "visit:{}", 12), left(pod, "visit:{}", 20)) == (12, 12)


@pytest.mark.parametrize(("members", "is_evictable"), [(30, False), (45, True)])
def test_kept_collection_becomes_evictable_when_it_outgrows_the_pool(members, is_evictable):
    with new_pod() as pod:
        pod.run("SADD @ first; EXPIRE @ 600", "index")
        pod.redis.pipeline([("SADD", "index", f"{n}{VALUE}") for n in range(members)])
        assert pod.api.store.get(b"index").is_evictable == is_evictable


@needs_lupa
def test_one_script_keeps_no_more_than_single_commands():
    script = "for _, key in ipairs(KEYS) do redis.call('SETEX', key, 600, ARGV[1]) end"
    with new_pod() as pod:
        pod.redis.ask("EVAL", script, 80, *(f"page:{n}" for n in range(80)), VALUE)
        assert (left(pod, "page:{}", 80), pod.api.store.cache.count) == (80, 68)


@pytest.mark.parametrize("mark", [{"evictable": True}, {"flushable": True}], ids=["as a cache entry", "as kept"])
def test_import_keeps_the_small_kinds(mark):
    with new_pod() as pod:
        now = pod.api.wall()
        pages = [{"key": f"page:{n}", "value": VALUE, "expiry": now + 3600 * MICROS, **mark} for n in range(80)]
        imported(pod.api, [*pages, {"key": "revoked:0", "value": "1", "expiry": now + 600 * MICROS, **mark}])
        assert pod.api.store.cache.count == 68
        write(pod, "page:{}:later", 200, "EX", 3600)
        assert left(pod, "revoked:{}", 1) == 1


@pytest.mark.parametrize("flush", ["FLUSHDB", "FLUSHALL", "flush_all"])
def test_flush_deletes_kept_values_at_all_nodes(flush):
    cluster = Cluster(3)
    with Pod(cluster.first) as pod:
        pod.run("SETEX a 60 1; INCR b; EXPIRE b 60; HSET c f 1; EXPIRE c 60; PUT /map?k=d&ttl=60&wait=all 1", "")
        pod.run(flush, "")
    assert [cluster.values(key) for key in (b"a", b"b", b"c", b"d")] == [[None] * 3] * 3 + [[b"1"] * 3]


def test_memcached_flush_leaves_a_redis_value_without_a_ttl():
    with new_pod() as pod:
        pod.run("SETEX a 60 1; SET b 1; flush_all", "")
        assert pod.redis.ask("MGET", "a", "b") == [None, b"1"]


@pytest.mark.slow
@pytest.mark.parametrize(("pages", "kept_pages"), [(20, 12), (30, 0)])
def test_first_values_of_a_cache_become_evictable_when_it_has_outgrown_them(pages, kept_pages):
    with new_pod() as pod:
        write(pod, "page:{}", pages, "EX", 3600)
        write(pod, "lock:{}", 3, "EX", 3600, value="1")
    nodes = Nodes(limits=LIMITS).copy(pod.api)
    nodes.tick()
    for node in nodes.nodes:
        entries = [node.store.get(b"page:%d" % n) for n in range(pages)]
        assert {entry.expires_at for entry in entries} == {pod.api.wall() + 3600 * MICROS}
        assert (node.store.key_count, node.store.key_count - node.store.cache.count) == (pages + 3, kept_pages + 3)
        assert not node.store.small_kinds.needs_release


@pytest.mark.slow
def test_cache_of_many_small_kinds_is_released_once_it_has_turned_over():
    words = [f"kind{letter}" for letter in "ghijklmnopqrstuvwxyz"]
    with new_pod() as pod:
        pod.redis.pipeline([("SETEX", f"{words[n % 20]}:{n}", 3600 * 2 ** (n % 5), VALUE) for n in range(400)])
        kept_before = pod.api.store.capacity.kept_fill()
        pod.api.node.keyspace.converter.tick()
        wait_until(lambda: pod.api.store.capacity.kept_fill() == 0)
        write(pod, "{:032x}", 10, "EX", 3600)
        pod.redis.pipeline([("SETEX", f"{words[n % 20]}:{n}:2", 3600 * 2 ** (n % 5), VALUE) for n in range(200)])
        assert (kept_before > 0.25, left(pod, "{:032x}", 10)) == (True, 10)


@pytest.mark.slow
@pytest.mark.parametrize(("hours", "left_over", "is_evictable"), [(1, 1, True), (48, 1, False), (0, 0, False)])
def test_kind_is_small_again_some_time_after_a_flood_or_once_it_is_empty(hours, left_over, is_evictable):
    with new_pod() as pod:
        write(pod, "visit:{}", 300, "EX", 30 * 86400)
        pod.redis.ask("DEL", *(f"visit:{n}" for n in range(300 - left_over)))
        pod.api.wall.now += hours * 3600 * MICROS
        pod.api.store.remove_expired()
        write(pod, "visit:{}", 1, "EX", 30 * 86400)
        assert pod.api.store.get(b"visit:0").is_evictable == is_evictable


@pytest.mark.slow
def test_renewed_session_is_not_released_with_a_cache_that_has_a_longer_ttl():
    nodes = Nodes(limits=LIMITS)
    with Pod(nodes.first) as pod:
        write(pod, "{:032x}", 5, "EX", 1200)
        for _ in range(3):
            nodes.advance(600 * MICROS)
            pod.redis.pipeline([*(("EXPIRE", f"{n:032x}", 1200) for n in range(5)), ("WAIT", 2, 0)])
        write(pod, "1{:040x}", 60, "EX", 3600)
    nodes.tick(5)
    assert (nodes.first.store.key_count, nodes.first.store.cache.count) == (65, 60)
    assert not nodes.first.store.small_kinds.needs_release


@pytest.mark.slow
def test_counts_return_to_zero_when_all_values_have_gone():
    rng = random.Random(1)
    commands = [*(row for row in WITH_TTL if "EVAL" not in row and "COPY" not in row), f"SET @ {VALUE}", "PERSIST @"]
    with new_pod() as pod:
        for number in range(200):
            pod.api.wall.now += MICROS // 10
            pod.run(f"DEL @; {rng.choice(commands)}; EXPIRE @ {rng.choice([50, 70, 9000])}", f"k{number % 30}")
        pod.redis.ask("FLUSHALL")
        pod.api.store.remove_expired()
        kinds = pod.api.store.small_kinds._kinds
        assert (kinds.sizes, kinds.kept, kinds.kept_bytes, kinds.kept_entries) == ({}, KeptSizes(), 0, 0)


# The reserve

WITHOUT_TTL = [
    f"SET @ {VALUE}",
    f"SET @ {VALUE} NX",
    f"MSET @ {VALUE}",
    f"HSET @ f {VALUE}",
    f"MULTI; SET @ {VALUE}; EXEC",
    pytest.param(f"EVAL redis.call('SET',KEYS[1],ARGV[1]) 1 @ {VALUE}", marks=needs_lupa),
]


def fill(pod, commands):
    """Runs the commands for new keys until they are refused. Returns the number of keys, and the refusal."""
    for number in range(2000):
        reply = pod.redis.pipeline([line.split() for line in commands.replace("@", f"page:{number}").split("; ")])[-1]
        if str(reply).startswith("-"):
            return number, reply
    pytest.fail("nothing was refused")


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("cache", WITHOUT_TTL, ids=lambda text: text.replace(VALUE, "v"))
def test_cache_without_ttls_is_refused_before_it_costs_a_session(cache, size):
    with new_pod(size) as pod:
        write(pod, "sess:{}", 20, "EX", 1200)
        write(pod, "{:032x}", 3, "EX", 1200)
        pages, refusal = fill(pod, cache)
        assert 61 <= pages <= 65
        assert "is reserved for other keys" in refusal
        assert write(pod, "login:{}", 2) == 2
        assert write(pod, "sess:{}", 24, "EX", 1200) == 24
        pod.run("INCR @; EXPIRE @ 60; SET lock 1 NX EX 60; HSET cart f v; PUT /map?k=flags/new 1", "limit")
        assert [left(pod, "sess:{}", 24), left(pod, "{:032x}", 3), left(pod, "page:{}", pages)] == [24, 3, pages]


@pytest.mark.slow
@pytest.mark.parametrize("request_", ["PUT /map?k=page:{}", "PUT /map/page:{}?ttl=600", "PUT /map/page:{}?wait=all"])
def test_cache_over_http_is_refused_before_it_costs_a_session(request_):
    method, path = request_.split()
    with new_pod() as pod:
        write(pod, "sess:{}", 20, "EX", 1200)
        statuses = [pod.api.request(method, path.format(n), VALUE.encode()).status for n in range(100)]
        assert ({*statuses[:66]}, {*statuses[69:]}, left(pod, "sess:{}", 20)) == ({201}, {507}, 20)
        assert pod.api.post("/map", json.dumps({"page:new": {"value": VALUE}}).encode()).status == (
            200 if "ttl" in path else 507
        )


@pytest.mark.slow
@pytest.mark.parametrize("wait", ["all", "0"])
def test_counters_without_ttls_are_refused_before_they_cost_a_session(wait):
    with new_pod(3, wait) as pod:
        write(pod, "sess:{}", 20, "EX", 1200)
        assert fill(pod, "INCR @")[1] == RESERVED
        assert (pod.redis.ask("INCR", "page:0"), left(pod, "sess:{}", 20)) == (2, 20)


@pytest.mark.slow
@pytest.mark.parametrize(("other_bytes", "pages"), [(None, 101), (1, 98), (500, 93), (3000, 85)])
def test_reserve_grows_with_what_the_other_kinds_hold(other_bytes, pages):
    with new_pod() as pod:
        if other_bytes:
            pod.redis.ask("SET", "other", "v" * other_bytes)
        assert write(pod, "page:{}", 120) == pages


@pytest.mark.slow
@pytest.mark.parametrize("session", range(3))
def test_one_session_without_a_ttl_earns_a_reserve_in_a_large_map(session):
    """Rails' sessions have no TTL. In this map, a sample has only one in five values of their size."""
    with Pod(Cluster(1, StoreLimits(store_bytes=32_000_000)).first) as pod:
        write(pod, f"_session_id:{session}", 1, value="s" * 200)
        for size, count in ((500_000, 64), (20_000, 30)):
            write(pod, f"page:{size}:{{}}", count, value="v" * size)
        assert write(pod, "_session_id:new:{}", 120, value="s" * 200) == 120


@pytest.mark.slow
@pytest.mark.parametrize("setting", ["protected", "allkeys-lru"])
def test_other_settings_have_no_reserve(setting):
    with new_pod(**SETTINGS[setting]) as pod:
        pod.api.put("/map?k=other", bytes(3000))
        assert [pod.api.put(f"/map?k=page:{n}", VALUE.encode()).status for n in range(120)].count(201) == 98


@pytest.mark.slow
def test_refused_kind_may_still_be_rewritten_and_gets_the_reply_of_a_failed_condition():
    with new_pod() as pod:
        write(pod, "sess:{}", 20, "EX", 1200)
        fill(pod, f"SET @ {VALUE}")
        writes = [("SET", "page:0", VALUE.upper()), ("SET", "page:1", VALUE * 3, "NX"), ("SET", "page:2", VALUE * 3)]
        assert pod.redis.pipeline(writes) == ["+OK", None, RESERVED]
        assert write(pod, "page:{}:with", 50, "EX", 600) == 50


@pytest.mark.slow
@pytest.mark.parametrize("query", ["", "?skip_existing=1"])
def test_import_may_use_the_reserve(query):
    lines = [{"key": "other", "value": "v" * 3000}, *({"key": f"page:{n}", "value": VALUE} for n in range(97))]
    with new_pod(3) as pod:
        for line in lines:
            assert pod.api.post(f"/import{query}", json.dumps(line).encode()).status == 200
