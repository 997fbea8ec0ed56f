"""No event loop, nor the replicator, nor a holder of the keyspace's mutex, searches collections for long."""

import inspect
from functools import cache

import pytest

from gossip.frontends.connection.memory import Account
from gossip.frontends.redis import session
from gossip.frontends.redis.command_table import COMMANDS
from gossip.frontends.redis.commands import expiry, keys, many_keys, strings
from gossip.keyspace.attributes import make_attributes
from gossip.store.entries.collection import Fields
from gossip.store.entries.value_types import HASH, SET, SORTED_SET
from tests.support.scripts import needs_lupa
from tests.unit.frontends.redis.counted_searches import Searches
from tests.unit.frontends.redis.serving import serving
from tests.unit.keyspace.cluster import Cluster

pytestmark = pytest.mark.slow

MAX_BYTES = 5_000_000
"""The most bytes in a stretch. Estimates are rough, so this is a quarter more than short work."""

MEMBERS = 100
"""Few long members make a large collection that is quick to decode."""

# The hash `h`, the set `s` and the sorted set `z` exist. `$` is one of their last members, and `#` a new one.
CASES = {
    "HGET": "h $",
    "HMGET": "h" + " #" * 16,
    "HEXISTS": "h #",
    "HSTRLEN": "h #",
    "HLEN": "h",
    "HGETALL": "h",
    "HKEYS": "h",
    "HVALS": "h",
    "HSCAN": "h 0 MATCH x",
    "HRANDFIELD": "h",
    "HSET": "h # 1",
    "HMSET": "h" + " # 1" * 4,
    "HSETNX": "h # 1",
    "HDEL": "h $",
    "HINCRBY": "h $ 1",
    "HINCRBYFLOAT": "h $ 0.5",
    "SISMEMBER": "s #",
    "SMISMEMBER": "s" + " #" * 16,
    "SCARD": "s",
    "SMEMBERS": "s",
    "SSCAN": "s 0 MATCH x",
    "SRANDMEMBER": "s -2",
    "SADD": "s #",
    "SREM": "s $",
    "SPOP": "s",
    "SMOVE": "s other $",
    "SUNION": "s other",
    "SINTER": "s s",
    "SDIFF": "s s",
    "SINTERCARD": "2 s s",
    "SUNIONSTORE": "other s",
    "SINTERSTORE": "other s s",
    "SDIFFSTORE": "other s s",
    "ZCARD": "z",
    "ZCOUNT": "z 25 75",
    "ZSCORE": "z #",
    "ZMSCORE": "z" + " #" * 16,
    "ZRANK": "z $ WITHSCORE",
    "ZREVRANK": "z $",
    "ZRANGE": "z 50 50",
    "ZREVRANGE": "z 10 60",
    "ZRANGEBYSCORE": "z 10 60",
    "ZREVRANGEBYSCORE": "z inf 0 LIMIT 50 1",
    "ZSCAN": "z 0 MATCH x",
    "ZADD": "z CH" + " 0.5 $" * 2,
    "ZINCRBY": "z 1 $",
    "ZREM": "z $",
    "ZREMRANGEBYSCORE": "z 40 41",
    "ZREMRANGEBYRANK": "z 30 30",
}

WITHOUT_COLLECTIONS = (None, session, expiry, keys, many_keys, strings)
"""The modules whose handlers look into no collection. Any other command needs a case."""
ON_COLLECTIONS = [
    name.decode()
    for name, command in COMMANDS.items()
    if inspect.getmodule(getattr(command.run, "func", command.run)) not in WITHOUT_COLLECTIONS
]


def member(number: int, kilobytes: int) -> bytes:
    return (b"%d" % number).ljust(1000 * kilobytes // MEMBERS, b".")


@cache
def collections(kilobytes: int) -> dict[bytes, tuple[bytes, bytes]]:
    """Returns the value and the attributes of `h`, `s` and `z`."""
    numbers = {member(number, kilobytes): b"%d" % number for number in range(MEMBERS)}
    by_key = {b"h": (numbers, HASH), b"s": (dict.fromkeys(numbers, b""), SET), b"z": (numbers, SORTED_SET)}
    return {
        key: (Fields.of(fields).encoded, make_attributes(persistent=True, value_type=value_type))
        for key, (fields, value_type) in by_key.items()
    }


def repeated(line: str, times: int, kilobytes: int = 900) -> list[list[bytes | str]]:
    def command(turn: int) -> list[bytes | str]:
        old = member(MEMBERS - 1 - turn % 20, kilobytes)
        return [{"$": old, "#": f"new:{turn}:{index}"}.get(word, word) for index, word in enumerate(line.split())]

    return [*map(command, range(times))]


def transaction(commands: list) -> list:
    return [["MULTI"], *commands, ["EXEC"]]


def fill(cluster: Cluster, kilobytes: int = 900) -> Cluster:
    for key, item in collections(kilobytes).items():
        cluster.write(key, *item)
    return cluster


def ask(cluster: Cluster, commands: list) -> list:
    """Returns the replies to a pipeline, or those in the reply to its last EXEC. None of them may be an error."""
    with serving(api=cluster.first, wait="all") as redis, redis.client() as client:
        replies = client.pipeline(commands)
    replies = replies[-1] if commands[-1] == ["EXEC"] else replies
    assert [reply for reply in replies if isinstance(reply, str) and reply.startswith("-")] == []
    return replies


@pytest.fixture
def searches(monkeypatch: pytest.MonkeyPatch) -> Searches:
    return Searches(monkeypatch)


@pytest.mark.parametrize("name", ON_COLLECTIONS)
def test_command_is_short_or_gets_a_thread(name: str, searches: Searches) -> None:
    """A lone node writes under the mutex, and a node with a peer on the replicator."""
    line = f"{name} {CASES[name]}"
    for nodes in (1, 2) if COMMANDS[name.encode()].writes else (1,):
        cluster = Cluster(nodes)
        ask(fill(cluster), repeated(line, 1))
        ask(fill(cluster), transaction(repeated(line, 8)))
        ask(fill(cluster, kilobytes=80), transaction(repeated(line, 100, kilobytes=80)))
    assert searches.longer_than(MAX_BYTES) == {}


@pytest.mark.parametrize("commands", [repeated("SISMEMBER s #", 20), transaction(repeated("ZSCORE z #", 2)) * 10])
def test_commands_of_a_pipeline_add_up(commands: list, searches: Searches) -> None:
    ask(fill(Cluster(1)), commands)
    assert searches.longer_than(MAX_BYTES) == {}


def test_jobs_of_a_group_add_up(searches: Searches) -> None:
    assert ask(fill(Cluster(2), kilobytes=80), repeated("SREM s" + " #" * 16, 20)) == [0] * 20
    assert searches.longer_than(MAX_BYTES) == {}


@pytest.mark.parametrize("nodes", [1, 2])
def test_value_that_a_transaction_makes_large_counts(nodes: int, searches: Searches) -> None:
    commands = [["COPY", "z", "copy"], *repeated("ZRANK copy #", 20)]
    assert ask(fill(Cluster(nodes)), transaction(commands)) == [1, *[None] * 20]
    assert searches.longer_than(MAX_BYTES) == {}


def test_value_that_only_a_peer_has_when_a_job_is_made_counts(searches: Searches) -> None:
    cluster = Cluster(2)
    cluster.last.store.write(b"z", *collections(900)[b"z"])
    commands = [*repeated("ZRANK z #", 20), ["ZADD", "z", 1, "a"], ["ZCARD", "z"]]
    assert ask(cluster, transaction(commands)) == [*[None] * 20, 1, 101]
    assert searches.longer_than(MAX_BYTES) == {}


@needs_lupa
def test_script_that_searches_much_leaves_its_group(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gossip.frontends.redis.scripts.limits.MAX_BRIEF_SECONDS", 60)
    cluster = fill(Cluster(2))
    script = "for i = 1, 10 do redis.call('SISMEMBER', KEYS[1], i) end return 7"
    assert ask(cluster, [("SADD", "a", 1), ("EVAL", script, 1, "s")]) == [1, 7]
    assert cluster.reserved == ["a s", "s"]


def test_short_command_stays_on_the_event_loop_and_its_estimates_make_no_search(searches: Searches) -> None:
    assert ask(fill(Cluster(1)), transaction([("HGET", "h", "none")])) == [None]
    assert searches.longest == {"loop": 900_390, "mutex": 900_390}


@pytest.mark.parametrize(("fields", "megabytes"), [("a b", 1), ("a a a b", 3)])
def test_transaction_acquires_memory_for_each_copy_of_a_field(fields: str, megabytes: int, monkeypatch) -> None:
    shares = []
    with serving() as redis, redis.client() as client:
        client.ask("HSET", "h", "a", bytes(1_000_000), "b", 1)
        monkeypatch.setattr(Account, "acquire_share", lambda _, size, is_slow: shares.append(size))
        client.pipeline(transaction([["HSET", "other", "a", 1], *(["HGET", "h", field] for field in fields.split())]))
    assert max(shares) // 1_000_000 == megabytes


# A small result from a large value


def with_members(names: list[bytes], nodes: int = 2) -> Cluster:
    """Returns nodes whose `h`, `s` and `z` have these members, scored by their index. The set `few` has the first."""
    cluster, numbers = Cluster(nodes), {name: b"%d" % number for number, name in enumerate(names)}
    for key, fields, value_type in (
        (b"h", numbers, HASH),
        (b"s", dict.fromkeys(names, b""), SET),
        (b"z", numbers, SORTED_SET),
        (b"few", {names[0]: b""}, SET),
    ):
        cluster.write(key, Fields.of(fields).encoded, make_attributes(persistent=True, value_type=value_type))
    return cluster


def padded(count: int, length: int) -> list[bytes]:
    return [(b"%d" % number).ljust(length, b".") for number in range(count)]


@needs_lupa
@pytest.mark.parametrize(("high", "count", "reserved"), [(7, 3, ["a z"]), ("inf", 4995, ["a z", "z"])])
def test_script_leaves_its_group_only_for_a_wide_range(high, count: int, reserved: list, monkeypatch) -> None:
    monkeypatch.setattr("gossip.frontends.redis.scripts.limits.MAX_BRIEF_SECONDS", 60)
    cluster = with_members(padded(5000, 8))
    script = "redis.call('ZADD', KEYS[1], 0, 'new') return #redis.call('ZRANGEBYSCORE', KEYS[1], 5, ARGV[1])"
    assert ask(cluster, [("SADD", "a", 1), ("EVAL", script, 1, "z", high)]) == [1, count]
    assert cluster.reserved == reserved


@pytest.mark.parametrize(
    "line",
    [
        "ZRANGEBYSCORE z 5 7",
        "ZRANGEBYSCORE z 5 7 LIMIT 0 5",
        "ZRANGEBYSCORE z 5 7 LIMIT 0 5000",
        "ZRANGEBYSCORE z 0 inf LIMIT 4998 -1",
        "ZRANGE z 7 5 BYSCORE REV",
        "ZRANGE z 5 7",
        "SRANDMEMBER s 12",
        "SRANDMEMBER s 16",
        "HRANDFIELD h -16",
        "SINTER s few",
        "SINTERCARD 2 s few LIMIT 1",
        "SINTERSTORE h s few",
        "SDIFF few s",
    ],
)
def test_small_result_from_a_large_value_shares_its_group(line: str, monkeypatch) -> None:
    monkeypatch.setattr("gossip.atomic.group.MAX_RUN_SECONDS", 60)
    cluster = with_members(padded(5000, 90))
    ask(cluster, [("SADD", "a", 1), *transaction([line.split(), ("SADD", "a", 2)])])
    assert len(cluster.reserved) == 1


@pytest.mark.parametrize(("members", "groups"), [(800, 1), (5000, 8)])
def test_walks_over_hundreds_of_fields_share_a_group(members: int, groups: int, monkeypatch) -> None:
    monkeypatch.setattr("gossip.atomic.group.MAX_RUN_SECONDS", 60)
    cluster = with_members(padded(members, 8))
    ask(cluster, transaction([("HSCAN", "h", 0, "MATCH", "x"), ("HINCRBY", "a", "n", 1)]) * 8)
    assert len(cluster.reserved) == groups


@pytest.mark.parametrize(
    "line",
    [
        "ZRANGEBYSCORE z 0 99",
        "ZRANGEBYSCORE z 0 inf LIMIT 0 100",
        "ZRANGE z 0 99",
        "ZRANGEBYSCORE z 100 inf",
        "SDIFF s few s",
        "SINTERSTORE few s s",
    ],
)
def test_few_long_members_and_many_short_ones_get_a_thread(line: str, searches: Searches) -> None:
    ask(with_members(padded(100, 8000) + padded(9000, 4), nodes=1), [line.split()])
    assert searches.longer_than(2_000_000) == {}


@pytest.mark.parametrize(
    ("line", "kilobytes"),
    [
        ("ZRANGEBYSCORE z 200 202", 0),
        ("ZRANGE z 0 9", 161),
        ("ZRANGE z 0 -1", 1728),
        ("GETRANGE text -5 -1", 0),
        ("GETRANGE text 0 -1", 500),
    ],
)
def test_range_acquires_memory_for_its_own_bytes(line: str, kilobytes: int, monkeypatch) -> None:
    cluster, shares = with_members(padded(100, 8000) + padded(1000, 4), nodes=1), []
    ask(cluster, [("SET", "text", bytes(500_000))])
    monkeypatch.setattr(Account, "acquire_share", lambda _, size, is_slow: shares.append(size))
    ask(cluster, transaction([line.split()]))
    assert max(shares) // 1000 == kilobytes
