"""`gossipcar import --check` against a real Redis, with the commands that real applications send."""

import random
import re

import pytest
import redis

from tests.support.cluster import cluster
from tests.support.commands import run
from tests.support.nodes import RunningNode
from tests.support.ports import free_ports
from tests.support.programs import redis_server

FITS = (0, "fits with these settings")


class Source:
    """A Redis server, with a client for each database."""

    def __init__(self, port):
        self.port = port
        self.clients = {}

    def __getitem__(self, database):
        return self.clients.setdefault(database, redis.Redis("127.0.0.1", self.port, database))

    def check(self, login="", path="", **environ):
        """Returns (exit status, verdict), and keeps the findings in `report`, with runs of spaces collapsed."""
        status, output, errors = run(["import", "--check", f"redis://{login}127.0.0.1:{self.port}{path}"], environ)
        assert errors == ""
        *findings, verdict = output.decode().splitlines()
        self.report = re.sub(" +", " ", "\n".join(findings))
        return status, verdict

    def add_user(self, *rules):
        self[0].execute_command("ACL", "SETUSER", "guest", "on", ">hunter2", "+@all", *rules)
        return "guest:hunter2@"


@pytest.fixture
def source():
    with redis_server() as port:
        server = Source(port)
        yield server
        for client in server.clients.values():
            client.close()


def log_in_users(client, count=300):
    """Sends what Django's cache backend for sessions sends."""
    with client.pipeline(transaction=False) as pipeline:
        for number in range(count):
            key = f":1:django.contrib.sessions.cache{number:032x}"
            pipeline.exists(key).set(key, b"\x80\x05" + bytes(228), ex=1_209_600, nx=True).get(key)
            if number % 1000 == 999:
                pipeline.execute()
        pipeline.execute()


def queue_tasks(client, waiting):
    """Sends what Celery sends for a task that a worker has done, and for `waiting` more."""
    client.sadd("_kombu.binding.celery", "celery\x06\x16\x06\x16celery")
    for _ in range(1 + waiting):
        client.lpush("celery", '{"body": "W1sxLCAyXV0="}')
    client.brpop(["celery"], 1)
    client.pipeline().zadd("unacked_index", {"tag": 1}).hset("unacked", "tag", "[]").execute()
    client.pipeline().zrem("unacked_index", "tag").hdel("unacked", "tag").execute()


def cache_pages(client):
    client.mset({f"views/page/{number}": "x" * 2000 for number in range(300)})


def test_session_store_fits_also_at_a_second_check_and_beside_monitoring(source):
    log_in_users(source[0])
    source[0].hset("profile", "name", "Ann"), source[0].sadd("online", "Ann")
    assert source.check() == FITS
    source[0].slowlog_get(), source[0].client_list(), source[0].memory_stats(), source[0].config_set("hz", 10)
    changes = source[0].info("persistence")["rdb_changes_since_last_save"]
    assert source.check() == FITS
    assert re.search(r"writes: [\d,]+ per second, .* each pod would need about \d+m of CPU", source.report)
    assert [line[:13] for line in source.report.splitlines() if not re.match("ok|warning writes", line)] == [
        "warning TTLs:"
    ]
    assert source[0].info("persistence")["rdb_changes_since_last_save"] == changes
    assert source[0].info("commandstats")["cmdstat_get"]["calls"] == 300, "the check fetches no string"


@pytest.mark.parametrize(("waiting", "reasons"), [(3, "commands, types"), (0, "commands")])
def test_queue_does_not_fit_even_while_it_is_empty(source, waiting, reasons):
    queue_tasks(source[0], waiting)
    assert source.check() == (1, f"does not fit, because of: {reasons}")
    assert re.search(r"wrong commands: .*BRPOP \(1 call\).*: Gossipcar has no lists", source.report)
    assert ("the key 'celery': keep this queue on Redis" in source.report) == bool(waiting)


@pytest.mark.parametrize(
    ("policy", "outcome"),
    [
        ("noeviction", (4, "unknown whether it fits, because of: TTLs")),
        ("allkeys-lru", (1, "does not fit with these settings; it fits with EVICTION_POLICY=allkeys-lru")),
    ],
)
def test_cache_without_ttls_needs_the_eviction_policy(source, policy, outcome):
    source[0].config_set("maxmemory-policy", policy)
    cache_pages(source[0])
    assert source.check() == outcome
    assert f"none on 300 keys (100% of the keys, 100% of the bytes), and Redis has {policy}" in source.report
    assert source.check(EVICTION_POLICY="allkeys-lru") == FITS


def test_lasting_data_a_large_set_a_lost_primary_and_an_unknown_option_are_named(source):
    log_in_users(source[0], 1000)
    source[0].incr("invoice"), source[0].sadd("online", *range(100_001)), source[0].expire("online", 600)
    source[0].config_set("appendonly", "yes")
    assert source.check() == (4, "unknown whether it fits, because of: TTLs")
    assert "an append-only file: may they be lost?" in source.report
    assert "warning members: over 100,000 in 1 key; the largest is 'online' with 100,001: each change" in source.report
    source[0].replicaof("127.0.0.1", *free_ports(1))
    warnings = [
        f"127.0.0.1:{source.port} is a replica that has lost its primary, so its data may be old: name the primary",
    ]
    source.check()
    assert re.findall("warning source: (.*)", source.report) == warnings
    with RunningNode() as node:
        status, _, errors = run(["import", f"redis://127.0.0.1:{source.port}"], {"GOSSIPCAR_URL": node.url})
    assert (status, errors) == (0, "".join(f"gossipcar: warning: {text}\n" for text in warnings))


def test_three_workloads_in_one_server(source):
    log_in_users(source[0]), queue_tasks(source[1], waiting=2), cache_pages(source[2])
    assert source.check() == (1, "does not fit, because of: commands, types")
    assert "the key 'celery' (db 1): keep this queue on Redis" in source.report
    assert "evicts idle sessions too" in source.report
    assert source.check(path="/0") == (4, "unknown whether it fits, because of: commands")
    assert source.check(path="/1") == (1, "does not fit, because of: commands, types")


def test_large_values_and_a_small_map_fit_with_the_advised_settings(source):
    source[0].set("page", bytes(900_000), ex=600)
    source[0].hset("tags", mapping={f"field:{number}": bytes(1000) for number in range(1500)})
    source[0].expire("tags", 600)
    advice = "does not fit with these settings; it fits with MAX_VALUE_BYTES=4Mi MAX_STORE_BYTES=64Mi"
    assert source.check(MAX_STORE_BYTES="2Mi") == (1, advice)
    assert "wrong values: 1 over the limit; the largest is 'tags' with 1,516,899 bytes" in source.report
    assert source.check(MAX_VALUE_BYTES="4Mi", MAX_STORE_BYTES="64Mi") == FITS
    source[0].setrange("huge", 16 * 2**20, "x")
    assert source.check(MAX_VALUE_BYTES="16Mi") == (1, "does not fit, because of: values")


@pytest.mark.parametrize(
    ("policy", "prefixes"), [("volatile-lru", ""), ("allkeys-lru", ""), ("volatile-lru", "db12:,h")]
)
def test_size_is_what_a_node_holds_after_the_import(source, policy, prefixes):
    rng = random.Random(1)
    for database in (0, 12):
        with source[database].pipeline(transaction=False) as pipeline:
            for number in range(100):
                pipeline.set(f"s{number}", rng.randbytes(number)).sadd(f"m{number}", *range(number + 1))
                pipeline.hset(f"h{number}", mapping={f"f{n}": rng.randbytes(20) for n in range(number + 1)})
                for kind in "smh" if number >= 10 else "":
                    pipeline.expire(f"{kind}{number}", 3600)
            pipeline.execute()
    assert source.check(EVICTION_POLICY=policy, CACHE_PREFIXES=prefixes) == FITS
    with RunningNode("--redis-port=0", f"--eviction-policy={policy}", f"--cache-prefixes={prefixes}") as node:
        imported = run(["import", f"redis://127.0.0.1:{source.port}"], {"GOSSIPCAR_URL": node.url})
        assert imported == (0, b"imported 600 keys\n", "")
        # Not `used_memory`: under allkeys-lru, that also has an internal entry, which a node writes at some time.
        held = 0
        for database in (0, 12):
            with redis.Redis("127.0.0.1", node.redis_port, database) as client:
                held += sum(map(client.memory_usage, client.keys()))
    assert f"size: {held:,} bytes in 600 keys" in source.report


def test_sessions_that_overflow_the_map_stay_on_three_nodes_with_the_advised_size(source, is_full_run):
    sessions, store_bytes, advised = (250_000, "64Mi", "128Mi") if is_full_run else (1000, "256Ki", "64Mi")
    log_in_users(source[0], sessions)
    source[0].config_resetstat(), log_in_users(source[0], 1)  # the bulk load says nothing about the rate of writes
    advice = f"does not fit with these settings; it fits with MAX_STORE_BYTES={advised}"
    assert source.check(MAX_STORE_BYTES=store_bytes) == (1, advice)
    assert source.check(MAX_STORE_BYTES=advised) == FITS
    with cluster([["--redis-port=0", f"--max-store-bytes={advised}"]] * 3) as nodes:
        arguments = ["import", "--timeout=30", f"redis://127.0.0.1:{source.port}"]
        assert run(arguments, {"GOSSIPCAR_URL": nodes[0].url}) == (0, f"imported {sessions:,} keys\n".encode(), "")
        for node in nodes:
            with redis.Redis("127.0.0.1", node.redis_port) as client:
                assert client.dbsize() == sessions


def test_sessions_within_their_room_need_no_setting_beside_a_cache_that_overflows_the_map(source):
    log_in_users(source[0], 700)
    for number in range(30):
        source[1].set(f":1:product:{number}", bytes(40_000), ex=600)

    def import_into(size):
        """Returns the exit status, the message, and the number of sessions that are left."""
        with RunningNode("--redis-port=0", f"--max-store-bytes={size}") as node:
            status, _, errors = run(["import", f"redis://127.0.0.1:{source.port}"], {"GOSSIPCAR_URL": node.url})
            with redis.Redis("127.0.0.1", node.redis_port) as client:
                return status, errors, client.dbsize()

    condition = "only if the keys under 'db1::1:product:' are a cache"
    assert source.check(MAX_STORE_BYTES="768Ki") == (0, f"fits with these settings {condition}")
    assert "CACHE_PREFIXES=" not in source.report
    status, errors, sessions = import_into("768Ki")
    assert (status, sessions) == (0, 700)
    assert "(lately keys under 'db1::1:product:'), but none that is named like a session" in errors

    assert source.check(MAX_STORE_BYTES="320Ki")[0] == 1
    status, errors, sessions = import_into("320Ki")
    assert (status, sessions < 700) == (1, True)
    assert f"; {700 - sessions} of them were sessions, so raise MAX_STORE_BYTES" in errors


@pytest.mark.parametrize(("size", "status", "left"), [("1Mi", 4, 200), ("256Ki", 1, 0)])
def test_unnamed_sessions_outlast_a_cache_on_a_node_if_the_check_takes_them_for_a_small_kind(
    source, size, status, left
):
    sessions = [f"{number:032x}" for number in range(200)]
    with source[0].pipeline(transaction=False) as pipeline:
        for key in sessions:
            pipeline.set(key, bytes(400), ex=86_400)
        pipeline.execute()
    pages = {f"page:{number}": bytes(20_000) for number in range(80)}
    for key, value in pages.items():
        source[0].set(key, value, ex=600)
    assert source.check(MAX_STORE_BYTES=size)[0] == status
    assert ("keys without a prefix" in source.report) == (not left)
    with RunningNode("--redis-port=0", f"--max-store-bytes={size}") as node:
        run(["import", f"redis://127.0.0.1:{source.port}"], {"GOSSIPCAR_URL": node.url})
        with redis.Redis("127.0.0.1", node.redis_port) as client:
            for key, value in pages.items():
                client.set(key, value, ex=600)
            assert client.exists(*sessions) == 200 if left else client.exists(*sessions) < 200


def test_advised_cache_prefix_keeps_the_sessions_beside_a_cache_without_ttls(source):
    log_in_users(source[0])
    for number in range(30):
        source[1].set(f":1:product:{number}", bytes(40_000))
    assert source.check() == (4, "unknown whether it fits, because of: TTLs")
    assert "if the keys under 'db1:' can be computed again, set CACHE_PREFIXES=db1: " in source.report
    assert source.check(MAX_STORE_BYTES="512Ki")[0] == 1
    assert source.check(MAX_STORE_BYTES="512Ki", CACHE_PREFIXES="db1:") == FITS
    assert "(default), CACHE_PREFIXES=db1:\n" in source.report
    with RunningNode("--redis-port=0", "--max-store-bytes=512Ki", "--cache-prefixes=db1:") as node:
        imported = run(["import", f"redis://127.0.0.1:{source.port}"], {"GOSSIPCAR_URL": node.url})
        assert imported[:2] == (0, b"imported 330 keys\n")
        with redis.Redis("127.0.0.1", node.redis_port) as client:
            assert client.dbsize() == 300


def test_keys_that_the_map_refuses_are_named(source):
    source[0].mset({b"\xac\xed\x00\x05t": 1, "db3:user": 2})
    assert source.check() == (1, "does not fit, because of: keys")
    assert r"the key '\xac\xed\x00\x05t': the name is not UTF-8" in source.report
    assert "the key 'db3:user': in database 0" in source.report


def test_subscriber_of_keyspace_notifications_does_not_fit(source):
    log_in_users(source[0])
    source[0].config_set("notify-keyspace-events", "Ex")
    assert source.check() == FITS
    assert "warning notifications" in source.report
    with source[0].pubsub() as subscriber:
        subscriber.subscribe("__keyevent@0__:expired")
        assert subscriber.get_message(timeout=30)
        assert source.check() == (1, "does not fit, because of: notifications")
        assert source.check(source.add_user("~*", "-config")) == (1, "does not fit, because of: notifications")


@pytest.mark.parametrize(
    ("rules", "unknown"),
    [
        ("~* -config -memory -pubsub", ""),
        ("~* -info", "commands"),
        ("~* -scan", "keys"),
        ("~* -select", "keys"),
        ("~:1:*", "keys"),
    ],
)
def test_what_the_server_does_not_tell_is_unknown_if_it_matters(source, rules, unknown):
    log_in_users(source[0])
    source[1].pipeline().hset("cart", "item", 1).expire("cart", 600).execute()
    expected = (4, f"unknown whether it fits, because of: {unknown}") if unknown else FITS
    assert source.check(source.add_user(*rules.split())) == expected
    assert "hunter2" not in source.report


def test_server_that_has_not_seen_the_application_is_unknown(source):
    assert source.check() == (4, "unknown whether it fits, because of: commands, keys")
    log_in_users(source[0])
    source[0].config_resetstat()
    assert source.check() == (4, "unknown whether it fits, because of: commands")


def test_invalid_setting_is_wrong_usage(source):
    status, output, errors = run(["import", "--check", f"redis://127.0.0.1:{source.port}"], {"MAX_STORE_BYTES": "64mb"})
    assert (status, output) == (2, b"")
    assert errors.startswith("gossipcar: MAX_STORE_BYTES=64mb is not allowed")
