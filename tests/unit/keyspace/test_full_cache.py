"""Cache keys in a full map: tags go last, and writes without room are dropped."""

import pytest

from gossip.clock import MICROS
from gossip.frontends.http.reports.metrics import prometheus_metrics
from gossip.store.table import StoreLimits
from tests.support.fakes import text_of
from tests.support.scripts import needs_lupa
from tests.unit.keyspace.cluster import Cluster
from tests.unit.keyspace.pods import PREFIXES, Pod
from tests.unit.keyspace.protocols import FULL, PROTOCOLS, client_of

pytestmark = pytest.mark.slow
LIMITS = StoreLimits(store_bytes=100_000)


def ask(pod, commands):
    """Sends the commands as one pipeline, with 2,000 bytes for each `PAGE`, and returns the last reply."""
    return pod.redis.pipeline([each.split() for each in commands.replace("PAGE", "p" * 2000).split(";")])[-1]


def repeat(pod, command, count):
    return {ask(pod, command.replace("#", str(number))) for number in range(count)}


def metrics(api):
    return text_of(prometheus_metrics(api.status, request=None))


# Tags


@pytest.fixture
def pod():
    with Pod(Cluster(1, LIMITS, cache_prefixes=PREFIXES).first) as pod:
        yield pod


def test_only_sets_and_sorted_sets_without_a_ttl_outlast_the_pages_unread(pod):
    ask(pod, "SADD cache/set p; ZADD cache/zset 1 p; HSET cache/hash f p; SADD cache/ttl p; EXPIRE cache/ttl 600")
    repeat(pod, "SET cache/# PAGE", 250)
    assert sorted(ask(pod, "KEYS cache/[a-z]*")) == [b"cache/set", b"cache/zset"]
    assert ask(pod, "FLUSHALL; EXISTS cache/set cache/zset") == 0
    pod.api.store.remove_expired()
    assert pod.api.store.census.tag_warning == ""


def test_tag_stays_ahead_of_the_eviction_at_a_peer_that_does_not_spare_it(pod):
    peer = Cluster(2, StoreLimits(store_bytes=80_000)).last.store
    ask(pod, "SADD cache/tag page")
    for number in range(150):
        ask(pod, f"SET cache/{number} PAGE")
        peer.merge(pod.api.store.items())
        assert peer.get(b"cache/tag")


def test_sets_beyond_their_share_give_way_to_pages_and_all_of_them_to_logins(pod):
    assert repeat(pod, "SADD cache/set/# PAGE", 60) == {1}
    assert repeat(pod, "SET cache/page/# PAGE", 100) == {"+OK"}
    assert 9 <= len(ask(pod, "KEYS cache/set/*")) <= 12
    assert repeat(pod, "SETEX session/# 600 PAGE", 49) == {"+OK"}
    assert "this node has evicted 60 of them" in pod.api.store.census.tag_warning


# Writes without room


def full(size):
    """Returns nodes whose sessions leave under 1,000 bytes, with a cached page and a lock among the cache keys."""
    cluster = Cluster(size, LIMITS, cache_prefixes=PREFIXES)
    cluster.write(b"sessions", bytes(99_000))
    with Pod(cluster.first) as pod:
        ask(pod, "SET cache/lock ann NX; SET cache/k old NX")
    return cluster


@pytest.mark.parametrize(("size", "wait"), [(1, "all"), (3, "all"), (3, "2")])
@pytest.mark.parametrize(
    ("commands", "reply", "evictions"),
    [
        ("SET cache/k PAGE", "+OK", 1),
        ("SETEX cache/k 60 PAGE", "+OK", 1),
        ("SET cache/k PAGE EXAT 4000000000", "+OK", 1),
        ("INCR hits; PSETEX cache/k 60000 PAGE", "+OK", 1),
        ("MSET cache/k PAGE cache/new 1 session ann; MGET cache/new session", [None, b"ann"], 2),
        ("MULTI; MSET cache/k PAGE cache/new 1; EXPIRE cache/k 60; EXEC", ["+OK", 1], 2),
        ("MULTI; DEL cache/k; SETEX cache/k 60 PAGE; EXEC", [1, "+OK"], 1),
        pytest.param("EVAL return(redis.call('SET',KEYS[1],ARGV[1])) 1 cache/k PAGE", "+OK", 1, marks=needs_lupa),
        *(
            pytest.param("MSET cache/k 1" + "".join(f" cache/{n} PAGE" for n in range(more)), "+OK", 1 + more, id=id)
            for id, more in (("more than the map", 60), ("many keys", 150))
        ),
    ],
)
def test_unconditional_write_deletes_the_old_value_and_evicts_nothing_else(size, wait, commands, reply, evictions):
    cluster = full(size)
    with Pod(cluster.first, wait) as pod:
        assert ask(pod, commands) == reply
    assert (cluster.values(b"cache/k"), cluster.values(b"cache/lock")) == ([None] * size, [b"ann"] * size)
    assert f"nEvictions={evictions}\n" in text_of(cluster.first.get("/stats"))


@needs_lupa
@pytest.mark.parametrize(("size", "wait"), [(1, "all"), (3, "all"), (3, "0")])
def test_locks_counters_and_other_keys_are_refused_and_change_nothing(size, wait):
    cluster = full(size)
    with Pod(cluster.first, wait) as pod:
        for commands in (
            "SET cache/new PAGE NX",
            "MSETNX cache/new PAGE",
            "GETSET cache/k PAGE",
            "APPEND cache/k PAGE",
            "INCR cache/" + "n" * 990,
            "SADD cache/tag PAGE",
            "WATCH cache/k; MULTI; SET cache/k PAGE; EXEC",
            "MULTI; GET cache/k; SET cache/k PAGE; EXEC",
            "EVAL return(redis.call('GET',KEYS[1])or(redis.call('SET',KEYS[1],ARGV[1]))) 1 cache/new PAGE",
            "MULTI; SET cache/writer PAGE; EXISTS cache/reader; EXEC",
            "MULTI; SET cache/holder/1 PAGE; KEYS cache/holder/*; EXEC",
            "MULTI; PEXPIRE cache/new 60; SET cache/new PAGE; EXEC",
            "MULTI; MSET cache/k PAGE cache/n 0; INCR cache/n; EXEC",
            "MULTI; GET cache/0; MSET" + "".join(f" cache/{n} PAGE" for n in range(60)) + "; EXEC",
            "MSET cache/k new session PAGE",
            "SETEX session 60 PAGE",
        ):
            assert str(ask(pod, commands)).startswith("-OOM "), commands
    assert (cluster.values(b"cache/k"), cluster.values(b"cache/lock")) == ([b"old"] * size, [b"ann"] * size)
    assert 'gossipcar_writes_refused_total{protocol="redis"} 16\n' in metrics(cluster.first)


@pytest.mark.parametrize("protocol", sorted({*PROTOCOLS} - {"redis"}))
def test_other_protocols_keep_their_refusal(protocol):
    api = full(3).first
    with client_of(protocol, api, "all") as client:
        assert client.set(b"cache/k", bytes(2000)) == FULL
    assert f'gossipcar_writes_refused_total{{protocol="{protocol}"}} 1\n' in metrics(api)
    assert api.services.metrics.refused_commands.totals == {}


def test_dropped_write_beats_an_earlier_fill_that_is_still_on_its_way():
    cluster = full(3)
    with Pod(cluster.last) as filler, Pod(cluster.first) as pod:
        ask(filler, "SET cache/new old")
        cluster.advance(1000)
        ask(pod, "SET cache/new PAGE; WAIT 2 0")
    assert cluster.values(b"cache/new") == [None] * 3


def test_dropped_fills_leave_nothing_after_a_minute():
    cluster = full(1)
    with Pod(cluster.first) as pod:
        assert repeat(pod, "SET cache/# PAGE; SET cache/# PAGE", 20) == {"+OK"}
    cluster.advance(60 * MICROS)
    cluster.first.store.remove_expired()
    assert cluster.first.store.entries == 3
