"""Each command's replies, as Redis gives them. `tests/compat/redis` compares generated sequences with Redis itself."""

import pytest

from tests.unit.redis.serving import serving

NOT_INTEGER = "-ERR value is not an integer or out of range"

SCRIPTS = [
    {"SET a 1 EX 100": "+OK", "SET a 2 KEEPTTL": "+OK", "TTL a": 100, "SET a 3": "+OK", "PTTL a": -1},
    {"SET a 1 XX": None, "SET a 2 NX": "+OK", "SET a 3 NX": None, "SET a 4 XX GET": b"2", "GET a": b"4"},
    {
        "SET a 1 NX XX": "-ERR syntax error",
        "SET a 1 EX 0": "-ERR invalid expire time in 'set' command",
        "TYPE a": "+none",
    },
    {"SET a 1 PX 50000": "+OK", "TTL a": 50, "SET a 1 EXAT 2000000000": "+OK", "PEXPIRETIME a": 2_000_000_000_000},
    {"SETEX a 100 x": "+OK", "PSETEX b 200000 y": "+OK", "TTL a": 100, "TTL b": 200, "MGET a c b": [b"x", None, b"y"]},
    {"SETNX a 1": 1, "SETNX a 2": 0, "GETSET a 3": b"1", "GET a": b"3", "TYPE a": "+string"},
    {"MSET a 1 b 2": "+OK", "MSETNX b 3 c 4": 0, "MSETNX c 5 d 6": 1, "MGET b c": [b"2", b"5"]},
    {"SETEX a 100 Hello": "+OK", "APPEND a World": 10, "TTL a": 100, "STRLEN a": 10, "GET a": b"HelloWorld"},
    {"SET a Hello": "+OK", "GETRANGE a 1 3": b"ell", "GETRANGE a -2 100": b"lo", "GETRANGE a 3 1": b""},
    {"INCR n": 1, "INCRBY n 10": 11, "DECR n": 10, "DECRBY n 15": -5, "GET n": b"-5", "INCRBY n x": NOT_INTEGER},
    {"SET n 9223372036854775807": "+OK", "INCR n": "-ERR increment or decrement would overflow", "STRLEN n": 19},
    {"SETEX n 100 5": "+OK", "INCR n": 6, "TTL n": 100, "SET n x": "+OK", "DECR n": NOT_INTEGER},
    {"MSET a 1 b 2": "+OK", "EXISTS a a c": 2, "TOUCH a c": 1, "DEL a a c": 1, "UNLINK b": 1, "DBSIZE": 0},
    {"EXPIRE a 9": 0, "SET a 1": "+OK", "EXPIRE a 100 XX": 0, "EXPIRE a 100 NX": 1, "EXPIRE a 50 NX": 0, "TTL a": 100},
    {"SETEX a 100 1": "+OK", "EXPIRE a 50 GT": 0, "EXPIRE a 200 GT": 1, "EXPIRE a 300 LT": 0, "PEXPIRE a 20000 LT": 1},
    {"SETEX a 100 1": "+OK", "PERSIST a": 1, "TTL a": -1, "persist a": 0, "EXPIREAT a 1": 1, "PTTL a": -2},
    {"SET a 1": "+OK", "GETEX a EX 100": b"1", "TTL a": 100, "GETEX a PERSIST": b"1", "EXPIRETIME a": -1},
    {"MSET ab 1 b 2": "+OK", "KEYS a*": [b"ab"], "SCAN 0 MATCH b COUNT 100": [b"0", [b"b"]]},
    {"SET a 1": "+OK", "SELECT 1": "+OK", "GET a": None, "FLUSHDB": "+OK", "SELECT 0": "+OK", "EXISTS a": 1},
]


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: "; ".join(script)[:60])
def test_replies_are_those_of_redis(script: dict[str, object]) -> None:
    with serving() as redis, redis.client() as client:
        assert {line: client.ask(*line.split()) for line in script} == script


def test_discarded_transaction_does_not_run() -> None:
    with serving() as redis, redis.client() as client:
        lines = ["MULTI", "SET a 1", "DISCARD", "GET a", "EXEC", "DISCARD"]
        assert [client.ask(*line.split()) for line in lines] == [
            "+OK", "+QUEUED", "+OK", None, "-ERR EXEC without MULTI", "-ERR DISCARD without MULTI",
        ]  # fmt: skip


def test_subscriptions_to_channels_and_patterns_begin_and_end() -> None:
    with serving() as redis, redis.client() as subscriber, redis.client() as client:
        assert subscriber.ask("PSUBSCRIBE", "news.*") == [b"psubscribe", b"news.*", 1]
        assert subscriber.ask("SUBSCRIBE", "news.a") == [b"subscribe", b"news.a", 2]
        assert (client.ask("PUBLISH", "news.a", "1"), client.ask("PUBSUB", "NUMPAT")) == (2, 1)
        assert subscriber.read() == [b"message", b"news.a", b"1"]
        assert subscriber.read() == [b"pmessage", b"news.*", b"news.a", b"1"]
        assert str(subscriber.ask("GET", "a")).startswith("-ERR GET is not allowed while you are subscribed")
        assert subscriber.ask("PUNSUBSCRIBE") == [b"punsubscribe", b"news.*", 1]
        assert subscriber.ask("UNSUBSCRIBE", "news.a") == [b"unsubscribe", b"news.a", 0]
        assert (client.ask("PUBLISH", "news.a", "2"), subscriber.ask("GET", "a")) == (0, None)


def test_resp3_has_its_own_nil_and_pushes_until_a_reset() -> None:
    with serving() as redis:
        replies = redis.talk(b"HELLO 3\r\nGET a\r\nSUBSCRIBE c\r\nRESET\r\nGET a\r\n")
        assert replies.startswith(b"%7\r\n")
        assert replies.endswith(b"_\r\n>3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n+RESET\r\n$-1\r\n")
