"""Sorted sets, where Gossipcar has rules of its own. The differential test compares the rest with Redis."""

import pytest

from gossip.keyspace.policy import VOLATILE_LRU
from gossip.store.entries.collection import Fields
from gossip.store.entries.value_types import SORTED_SET
from gossip.store.table import StoreLimits
from tests.support.mentions import Mentions
from tests.support.resp import encode
from tests.unit.frontends.redis.serving import serving

DAMAGED = "-WRONGTYPE the key holds a damaged hash, set or sorted set; delete it"


def ask(client, *lines):
    return client.pipeline([line.split() for line in lines])


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("ZPOPMIN z", "pops from sorted sets"),
        ("BZPOPMIN z 1", "pops from sorted sets"),
        ("ZRANGEBYLEX z - +", "lexical ranges"),
        ("ZRANGE z - + BYLEX", "lexical ranges"),
        ("ZUNIONSTORE y 1 z", "commands that combine"),
    ],
)
def test_commands_of_queues_and_others_are_refused_with_their_reason(line, reason):
    with serving() as redis, redis.client() as client:
        _, refusal, members = ask(client, "ZADD z 1 a", line, "ZRANGE z 0 -1")
        assert refusal.startswith(f"-UNSUPPORTED Gossipcar has no {reason}")
        assert (members, redis.metrics.refused_commands.totals) == ([b"a"], {("redis", line.split()[0].lower()): 1})


@pytest.mark.parametrize(
    ("protocol", "replies"), [(2, b"*2\r\n:1\r\n$3\r\n1.5\r\n*-1\r\n"), (3, b"*2\r\n:1\r\n,1.5\r\n_\r\n")]
)
def test_rank_comes_with_its_score_as_in_redis_7_2(protocol, replies):
    lines = [f"HELLO {protocol}", "ZADD z 1.5 a 2 b", "ZREVRANK z a withscore", "ZRANK z c WITHSCORE"]
    with serving() as redis:
        assert redis.talk(*(encode(*line.split()) for line in lines)).endswith(b":2\r\n" + replies)


@pytest.mark.parametrize(
    "fields", [{b"a": b"1", b"b": b"1\r\n:2"}, {b"a": b"2", b"b": b"1"}], ids=["not a score", "out of order"]
)
def test_damaged_sorted_set_gives_an_error_and_stays_as_it_is(fields):
    lines = ["ZADD z 0 c", "ZINCRBY z 1 a", "ZREM z a", "ZREMRANGEBYSCORE z 0 1", "ZREMRANGEBYRANK z 0 0"]
    lines += ["ZRANGE z 0 -1 WITHSCORES", "ZSCAN z 0"]
    with serving() as redis, redis.client() as client:
        entry, _ = redis.store.write(b"z", Fields.of(fields).encoded, VOLATILE_LRU.make_attributes(0, SORTED_SET))
        assert ask(client, *lines) == [DAMAGED] * 7
        assert redis.store.get(b"z") == entry
        records = b"".join(redis.api.request("POST", "/export", b"").body)
        assert redis.api.request("POST", "/import", records).status == 422
        assert ask(client, "DEL z", "ZADD z 0 c") == [1, 1]


def test_sorted_set_warns_near_the_size_limit_and_is_unchanged_beyond_it():
    with serving(store_limits=StoreLimits(value_bytes=1000)) as redis, redis.client() as client:
        assert client.ask("ZADD", "z", 1, bytes(900)) == 1
        assert b"\nnearLimits=value_bytes:0.91" in redis.api.get("/stats").body[0]
        assert client.ask("ZADD", "z", 2, "small", 3, b"x" * 100) == Mentions(
            "-OVERLIMIT the sorted set", "limit 1000 bytes", "MAX_VALUE_BYTES"
        )
        assert client.ask("ZCARD", "z") == 1


def test_short_ranges_of_a_transaction_keep_no_versions_of_a_large_sorted_set():
    with serving(max_reply_bytes=200_000) as redis, redis.client() as client:
        client.ask("ZADD", "z", 0, "first", 9, bytes(100_000))
        steps = [command for _ in range(4) for command in (("ZINCRBY", "z", 1, "first"), ("ZRANGE", "z", 0, 0))]
        assert client.pipeline([("MULTI",), *steps, ("EXEC",)])[-1][1::2] == [[b"first"]] * 4
