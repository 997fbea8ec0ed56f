"""A transaction's commands on a large collection take linear time, and do what they would do one by one."""

import random

import pytest

from gossip.frontends.redis import series
from gossip.frontends.redis.command_table import COMMANDS
from gossip.store.table import StoreLimits
from tests.support.scripts import needs_lupa
from tests.unit.frontends.redis.counted_searches import Searches
from tests.unit.frontends.redis.serving import serving

pytestmark = pytest.mark.slow

# `$` is a field, and `#` a number.
IN_SERIES = [
    *["HSET h $ #", "HMSET h $ # $ x", "HSETNX h $ #", "HINCRBY h $ #", "HINCRBYFLOAT h $ 0.5", "HDEL h $ $ $ $"],
    *["HGET h $", "HMGET h $ $", "HEXISTS h $", "HSTRLEN h $", "HSET h" + " $ #" * 20, "HSET h $ # $"],
    *["SADD s $", "SADD s" + " $" * 20, "SREM s $ $", "SREM s" + " $" * 40, "SISMEMBER s $", "SMISMEMBER s $ $"],
    *["ZADD z # $", "ZADD z GT CH # $ # $", "ZADD z NX # $", "ZADD z XX INCR inf $", "ZADD z" + " # $" * 20],
    *["ZINCRBY z -inf $", "ZINCRBY z 0.1 $", "ZREM z $ $ $", "ZSCORE z $", "ZMSCORE z $ $", "ZADD z x $", "SADD z $"],
    *["EXPIRE h #", "PEXPIRE s #000", "EXPIREAT z 2000000000 NX", "PEXPIREAT z #"],
]
BETWEEN_SERIES = ["HGETALL h", "SMEMBERS s", "ZRANGE z 0 -1 WITHSCORES", "TTL h", "TTL s", "TTL z"]
BETWEEN_SERIES += ["RENAME h s", "DEL s", "DBSIZE", "SELECT 1", "SELECT 0"]


@pytest.fixture
def small_excerpts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(series, "SPAN_BYTES", 0)
    monkeypatch.setattr(series, "MIN_SAVED_SEARCHES", 1)


def in_transaction(client, commands: list) -> list:
    return client.pipeline([["MULTI"], *commands, ["EXEC"]])[-1]


def test_each_command_that_may_get_an_excerpt_is_compared() -> None:
    names = {name.decode() for name, command in COMMANDS.items() if command.fields}
    assert names == {line.split()[0] for line in IN_SERIES}


@pytest.mark.usefixtures("small_excerpts")
@pytest.mark.parametrize("field_count", [3, 60], ids=["often empty", "often too large"])
def test_transaction_has_the_replies_and_the_result_of_its_single_commands(field_count: int) -> None:
    rng = random.Random(field_count)
    fields = [b"\xf5\xf6\xf7 %d" % number for number in range(field_count)]
    words = {"$": lambda: rng.choice(fields), "#": lambda: rng.randrange(30)}
    lines = [*rng.choices(IN_SERIES * 5 + BETWEEN_SERIES, k=1500), *BETWEEN_SERIES]
    commands = [[words[word]() if word in words else word for word in line.split()] for line in lines]
    limits = StoreLimits(value_bytes=500)
    with serving(store_limits=limits) as first, serving(store_limits=limits) as second:  # noqa: SIM117
        with first.client() as one_by_one, second.client() as at_once:
            expected = one_by_one.pipeline(commands)
            assert in_transaction(at_once, commands) == expected
    assert any("OVERLIMIT" in str(reply) for reply in expected) == (field_count == 60)


@needs_lupa
@pytest.mark.usefixtures("small_excerpts")
def test_script_sees_the_series_before_it() -> None:
    script = ["EVAL", "return redis.call('SCARD', 's')", 0]
    with serving() as redis, redis.client() as client:
        assert in_transaction(client, [["SADD", "s", 1], ["SADD", "s", 2], script, ["SADD", "s", 3]]) == [1, 1, 2, 1]


@pytest.mark.parametrize("line", ["HSET k $ 1", "SADD k $, EXPIRE k 60", "ZADD k 1 $, SADD other $"])
def test_ten_times_the_commands_search_at_most_15_times_the_bytes(line: str, monkeypatch: pytest.MonkeyPatch) -> None:
    searches, totals = Searches(monkeypatch), []
    for count in (100, 1000):
        texts = [line.replace("$", f"{number:0500}").split(",") for number in range(count)]
        commands = [command.split() for text in texts for command in text]
        with serving() as redis, redis.client() as client:
            assert in_transaction(client, commands) == [1] * len(commands)
        totals.append(searches.total - sum(totals))
    assert totals[1] <= 15 * totals[0]
