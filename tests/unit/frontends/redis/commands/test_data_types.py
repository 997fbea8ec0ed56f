"""Hashes, sets and renamed keys, where Gossipcar has rules of its own. The differential test compares the rest."""

import threading

import pytest

from gossip.frontends.redis.commands import sets
from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.collection import Fields
from gossip.store.table import StoreLimits
from tests.support.messages import Like
from tests.support.resp import encode
from tests.unit.frontends.redis.serving import serving

HASH_TYPE = encode_attributes(content_type=b"application/x-gossipcar-hash")
"""Attributes that any value in a running map may have."""
FULL = Like("-OOM ... CACHE_PREFIXES ... MAX_STORE_BYTES ...")


def ask(client, *lines):
    return client.pipeline([line.split() for line in lines])


def test_binary_fields_and_values_come_back_unchanged():
    everything = bytes(range(256))
    with serving() as redis, redis.client() as client:
        assert client.ask("HSET", "h", everything, everything * 2, b"\xf6", b"\xf7") == 2
        assert client.ask("HGETALL", "h") == [everything, everything * 2, b"\xf6", b"\xf7"]
        assert client.ask("HMGET", "h", b"\xf6", b"\xf51", b"") == [b"\xf7", None, None]


def test_resp3_has_maps_sets_and_pairs():
    with serving() as redis:
        lines = ["HELLO 3", "HSET h f v", "SADD s m", "HGETALL h", "SMEMBERS s", "HRANDFIELD h 1 WITHVALUES"]
        assert redis.talk(*(encode(*line.split()) for line in lines)).endswith(
            b"%1\r\n$1\r\nf\r\n$1\r\nv\r\n~1\r\n$1\r\nm\r\n*1\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n"
        )


@pytest.mark.parametrize(
    "line",
    ["HSET h f v", "HSETNX h f w", "HDEL h g", "HINCRBY h n 0", "SADD s m", "SREM s x", "SPOP s 0", "SUNIONSTORE s s",
     "SMOVE s s m", "RENAME h h", "SETRANGE t 0 te", "SREM missing m", "GETDEL missing", "ZADD z 1.0 m",
     "ZADD z GT 0 m", "ZINCRBY z 0 m", "ZREM z x", "ZREMRANGEBYSCORE z -inf (1", "ZADD missing XX 1 m"],
)  # fmt: skip
def test_write_that_changes_nothing_writes_nothing(line):
    with serving() as redis, redis.client() as client:
        ask(client, "HSET h f v n 1", "SADD s m", "SET t text", "ZADD z 1 m")
        before = redis.store.fingerprint()
        assert not str(client.ask(*line.split())).startswith("-")
        assert redis.store.fingerprint() == before


def test_collection_over_the_size_limit_is_refused_and_unchanged():
    with serving(store_limits=StoreLimits(value_bytes=1000)) as redis, redis.client() as client:
        assert client.ask("HSET", "h", "a", bytes(600)) == client.ask("SADD", "s", bytes(600)) == 1
        assert client.ask("HSET", "h", "b", "small", "c", bytes(600)) == Like(
            "-OVERLIMIT the hash ... limit 1000 bytes ... MAX_VALUE_BYTES ..."
        )
        assert client.ask("SADD", "other", b"x" * 600) == 1
        assert client.ask("SMOVE", "other", "s", b"x" * 600).startswith("-OVERLIMIT the set would be too large")
        assert client.ask("SETRANGE", "t", 2**62, "x") == Like(
            "-OVERLIMIT the value ... limit 1000 bytes ... MAX_VALUE_BYTES ..."
        )
        assert ask(client, "HKEYS h", "SCARD s", "SCARD other", "EXISTS t") == [[b"a"], 1, 1, 0]


def test_huge_samples_and_unions_are_refused(monkeypatch):
    monkeypatch.setattr(sets, "MAX_UNION_MEMBERS", 2)
    with serving() as redis, redis.client() as client:
        assert ask(client, "SADD s a b", "SADD t c", "SRANDMEMBER s -100001", "SUNION s t")[2:] == [
            Like("-OVERLIMIT ... up to 100000 ..."),
            Like("-OVERLIMIT the union ... limit 2 members ..."),
        ]


def test_only_collections_with_a_ttl_are_evicted():
    with serving(store_limits=StoreLimits(store_bytes=20_000)) as redis, redis.client() as client:
        ask(client, "HSET kept f v", "SADD persisted m", "EXPIRE persisted 900", "PERSIST persisted")
        large = "v" * 2600  # over an eighth of the map, so that its kind isn't small
        ask(client, f"HSET expiring f {large}", "EXPIRE expiring 900", "HSET expiring g v")
        ask(client, f"SADD old {large}", "EXPIRE old 900", "RENAME old renamed")
        ask(client, "ZADD lasting 1 m", f"ZADD window 1 {large}", "EXPIRE window 900", "ZADD window 2 n")
        client.pipeline([("SETEX", number, 900, bytes(1000)) for number in range(60)])
        assert ask(client, "TYPE kept", "TYPE persisted", "TYPE lasting") == ["+hash", "+set", "+zset"]
        assert client.ask("EXISTS", "expiring", "renamed", "window") == 0


@pytest.mark.parametrize(
    "growth",
    [("HSET", "h", "g", b"\xf6" * 2500), ("COPY", "h", "g"), ("COPY", "s", "t"), ("SUNIONSTORE", "t", "s"),
     ("SETRANGE", "t", 4000, "x"), ("ZADD", "z", 1, bytes(4000))],
)  # fmt: skip
def test_transaction_whose_values_would_not_fit_runs_no_command(growth):
    with serving(store_limits=StoreLimits(store_bytes=10_000)) as redis, redis.client() as client:
        client.pipeline([("HSET", "h", "f", bytes(3500)), ("SADD", "s", bytes(3500))])
        assert client.pipeline([("MULTI",), ("SET", "first", 1), growth, ("EXEC",)])[-1] == FULL
        assert sorted(client.ask("KEYS", "*")) == [b"h", b"s"]


@pytest.mark.slow
def test_export_and_import_keep_type_ttl_and_flushing():
    with serving() as source, source.client() as client:
        ask(client, "HSET h b 1 a 2", "SADD s m", "EXPIRE s 900")
        records = b"".join(source.api.request("POST", "/export", b"").body)
    with serving() as target, target.client() as client:
        assert target.api.request("POST", "/import", records).status == 200
        assert ask(client, "HKEYS h", "TTL h", "SMEMBERS s", "TTL s") == [[b"b", b"a"], -1, [b"m"], 900]
        assert ask(client, "FLUSHDB", "DBSIZE") == ["+OK", 0]


def test_renamed_value_from_http_keeps_its_content_type_and_survives_a_flush():
    with serving() as redis, redis.client() as client:
        redis.api.put("/map/flag", b"on", content_type="text/flag")
        assert ask(client, "INCR hits", "RENAME hits total", "RENAME flag moved", "INCR total") == [1, "+OK", "+OK", 2]
        assert ask(client, "FLUSHDB", "KEYS *") == ["+OK", [b"moved"]]
        assert redis.api.get("/map/moved").content_type == "text/flag"


def test_damaged_hash_is_a_string_or_gives_an_error():
    encoded = Fields.of({b"f": b"v"}).encoded
    with serving() as redis, redis.client() as client:
        redis.store.write(b"text", b"not a hash", HASH_TYPE)
        redis.store.write(b"damaged", encoded.replace(b"v", b"\xf6"), HASH_TYPE)
        client.ask("SET", "lookalike", encoded)
        assert ask(client, "GET text", "GET lookalike", "HGETALL damaged", "DEL damaged") == [
            b"not a hash", encoded, "-WRONGTYPE the key holds a damaged hash, set or sorted set; delete it", 1
        ]  # fmt: skip


@pytest.mark.parametrize(
    ("start", "amount", "total"),
    [("1000.1", "0.1", b"1000.2"), ("0", "1e20", b"100000000000000000000"), ("0", "-1e-18", b"0"), ("1.", "-3", b"-2")],
)
def test_floats_add_exactly_and_have_no_exponent(start, amount, total):
    with serving() as redis, redis.client() as client:
        assert ask(client, f"SET n {start}", f"INCRBYFLOAT n {amount}", "GET n") == ["+OK", total, total]


def test_copy_to_another_database_is_refused():
    with serving() as redis, redis.client() as client:
        _, same, other = ask(client, "SET a 1", "COPY a b DB 0", "COPY a c DB 1")
        assert same == 1
        assert other.startswith("-UNSUPPORTED Gossipcar has no COPY to another database; ")


@pytest.mark.parametrize(
    "lines",
    [["SMEMBERS s"], ["SPOP s 500"], ["SUNIONSTORE t s"], ["MULTI", "SMEMBERS s", "EXEC"], ["ZRANGE z 0 -1"],
     ["ZREVRANGEBYSCORE z +inf 0"], ["ZSCAN z 0"]],
)  # fmt: skip
def test_other_clients_are_served_while_a_large_collection_is_decoded(monkeypatch, lines):
    started, resumed, decode = threading.Event(), threading.Event(), Fields.spans_between

    def slow_decode(fields, *bounds):
        started.set()
        resumed.wait(30)
        return decode(fields, *bounds)

    with serving() as redis, redis.client() as client, redis.client() as other:
        client.ask("SADD", "s", *range(1001))
        client.ask("ZADD", "z", *range(2002))
        monkeypatch.setattr(Fields, "spans_between", slow_decode)
        client.send([line.split() for line in lines])
        try:
            assert started.wait(30)
            assert other.ask("SET", "k", "v") == "+OK"
        finally:
            resumed.set()
        assert not [reply for _ in lines if str(reply := client.read()).startswith("-")]
