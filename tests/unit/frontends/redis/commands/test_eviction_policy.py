"""EVICTION_POLICY on the Redis port: which writes it marks, too long values, and how clients see the setting."""

import json

import pytest

from gossip.store.table import StoreLimits
from tests.support.mentions import Mentions
from tests.support.nodes import wait_until
from tests.unit.frontends.http.api import Api
from tests.unit.frontends.redis.serving import Redis, serving

LONG = bytes(1001)
TOO_LONG = Mentions("-OVERLIMIT ", "1001 bytes (limit 1000)", "MAX_VALUE_BYTES")


def node(policy: str = "allkeys-lru") -> Redis:
    return serving(api=Api(limits=StoreLimits(value_bytes=1000), eviction_policy=policy))


@pytest.mark.parametrize("policy", ["volatile-lru", "allkeys-lru"])
@pytest.mark.parametrize(
    "commands",
    [
        "SET k 1",
        "SET k 1 NX",
        "SET k 1; SET k 2 KEEPTTL",
        "MSET k 1 other 2",
        "GETSET k 1",
        "APPEND k 1",
        "SETRANGE k 1 1",
        "INCRBYFLOAT k 1.5",
        "INCR k",
        "SET k 1; INCR k",
        "INCR k; DEL k; INCR k",
        "MULTI; INCR k; INCR k; GET k; EXEC",
        "HSET k f 1",
        "SADD k 1",
        "SADD other 1; SUNIONSTORE k other",
        "SETEX k 60 1; PERSIST k",
        "SETEX k 60 1; GETEX k PERSIST",
        "HSET k f 1; EXPIRE k 60; PERSIST k",
        "INCR k; EXPIRE k 60; PERSIST k",
        "SET other 1; RENAME other k",
        "INCR other; COPY other k",
    ],
)
def test_value_without_a_ttl_is_evictable_only_under_allkeys_lru(policy: str, commands: str) -> None:
    with node(policy) as redis, redis.client() as client:
        client.pipeline([command.split() for command in commands.split(";")])
        assert client.ask("TTL", "k") == -1
        assert redis.store.get(b"k").is_evictable == (policy == "allkeys-lru")
        assert (client.ask("FLUSHDB"), client.ask("EXISTS", "k")) == ("+OK", 0)


@pytest.mark.parametrize("source_policy", ["volatile-lru", "allkeys-lru"])
@pytest.mark.parametrize("policy", ["volatile-lru", "allkeys-lru"])
def test_import_marks_redis_values_by_the_policy_of_its_node(source_policy: str, policy: str) -> None:
    with node(source_policy) as source, source.client() as client, node(policy) as target:
        client.pipeline([("SET", "string", 1), ("HSET", "hash", "f", 1), ("DECR", "counter")])
        source.store.put(b"http", b"1")
        records = b"".join(source.api.request("POST", "/export", b"").body)
        assert not any("evictable" in json.loads(line) for line in records.splitlines())
        assert target.api.request("POST", "/import", records).status == 200
        evictable = [target.store.get(key).is_evictable for key in (b"string", b"hash", b"counter", b"http")]
        assert evictable == [policy == "allkeys-lru"] * 3 + [False]


@pytest.mark.parametrize("policy", ["volatile-lru", "allkeys-lru"])
@pytest.mark.parametrize(
    ("command", "deletes"),
    [
        (("SET", "k", LONG), True),
        (("set", "k", LONG, "EX", 60), True),
        (("SETEX", "k", 60, LONG), True),
        (("PSETEX", "k", 60, LONG), True),
        (("GETSET", "k", LONG), True),
        (("MSET", "first", LONG, "k", "short"), True),
        (("SET", "k", LONG, "nx"), False),
        (("SET", "k", LONG, "EX", 60, "XX"), False),
        (("SET", "k", LONG, "IFEQ", "other"), False),
        (("SET", LONG, "k"), False),
        (("SETNX", "k", LONG), False),
        (("MSETNX", "k", LONG), False),
        (("APPEND", "k", LONG), False),
        (("HSET", "k", "f", LONG), False),
    ],
)
def test_too_long_overwrite_deletes_the_old_value_under_allkeys_lru(policy: str, command: tuple, deletes: bool) -> None:
    with node(policy) as redis, redis.client() as client:
        replies = client.pipeline([("SELECT", 2), ("SET", "k", "old"), command, ("GET", "k")])
        assert replies == ["+OK", "+OK", TOO_LONG, None if deletes and policy == "allkeys-lru" else b"old"]


def test_too_long_set_deletes_the_old_value_although_it_aborts_its_transaction() -> None:
    with node() as redis, redis.client() as client:
        client.ask("MSET", "k", "old", "other", "old")
        replies = client.pipeline([("MULTI",), ("SET", "other", "new"), ("SET", "k", LONG), ("EXEC",)])
        assert replies[2:] == [TOO_LONG, "-EXECABORT Transaction discarded because of previous errors."]
        assert client.ask("MGET", "k", "other") == [None, b"old"]


def test_too_long_set_deletes_the_value_in_the_database_that_its_transaction_has_selected() -> None:
    with node() as redis, redis.client() as client:
        client.pipeline([("SET", "k", "zero"), ("SELECT", 3), ("SET", "k", "three"), ("SELECT", 0)])
        client.pipeline([("MULTI",), ("SELECT", 3), ("SET", "k", LONG), ("EXEC",)])
        assert client.pipeline([("GET", "k"), ("SELECT", 3), ("GET", "k")]) == [b"zero", "+OK", None]


def test_error_for_a_too_long_set_waits_for_the_acks_of_its_delete() -> None:
    acked: list[set[bytes]] = []
    api = Api(limits=StoreLimits(value_bytes=1000), eviction_policy="allkeys-lru")
    with serving(api=api, confirm=acked.append) as redis, redis.client() as client:
        assert [client.ask("SET", "k", "old"), client.ask("SET", "k", LONG)] == ["+OK", TOO_LONG]
        wait_until(lambda: acked == [{b"k"}, {b"k"}])


def test_too_long_set_keeps_the_value_of_an_http_client() -> None:
    with node() as redis, redis.client() as client:
        redis.store.put(b"k", b"old")
        assert client.pipeline([("SET", "k", LONG), ("GET", "k")]) == [TOO_LONG, b"old"]


def test_too_long_set_deletes_nothing_before_the_login() -> None:
    api = Api(limits=StoreLimits(value_bytes=1000), eviction_policy="allkeys-lru")
    with serving(api=api, tokens=lambda: (b"secret",)) as redis, redis.client() as client, redis.client() as stranger:
        client.pipeline([("AUTH", "secret"), ("SET", "k", "old")])
        assert stranger.ask("SET", "k", LONG) == "-NOAUTH Authentication required."
        assert client.ask("GET", "k") == b"old"


def test_info_and_config_get_show_the_policy() -> None:
    with node() as redis, redis.client() as client:
        assert b"\r\nmaxmemory_policy:allkeys-lru\r\n" in client.ask("INFO")
        assert b"\r\narch_bits:64\r\n" in client.ask("INFO")
        assert client.ask("CONFIG", "GET", "MAXMEMORY-POLICY") == [b"maxmemory-policy", b"allkeys-lru"]
        assert client.ask("CONFIG", "GET", "*ory", "databases") == [b"databases", b"16", b"maxmemory", b"67108864"]
        assert client.ask("CONFIG", "GET", "notify-keyspace-events") == []
