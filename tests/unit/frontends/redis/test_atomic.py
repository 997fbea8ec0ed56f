"""Which commands and transactions reserve their keys at all nodes, and what a client sees if that fails."""

import pytest

from gossip.atomic.messages import Step
from gossip.store.entries.attributes import PERSISTENT
from tests.support.mentions import Mentions
from tests.support.resp import encode
from tests.unit.frontends.redis.serving import serving
from tests.unit.keyspace.cluster import Cluster, give_up_soon
from tests.unit.logged import logged

ONE_WINNER, ALWAYS = ["all", "majority"], ["0", "all", "majority"]


def commands(text: str) -> bytes:
    return b"".join(encode(*command.split()) for command in text.split(","))


def reserves(text: str, wait: str, **options) -> bool:
    cluster = Cluster(3, **options)
    with serving(api=cluster.first, wait=wait) as redis:
        assert b"-" not in redis.talk(commands(text))[:1]
    return cluster.reservations > 0


@pytest.mark.parametrize(
    ("text", "reserves_with_wait"),
    [
        ("GET k, SET k v, SET k v EX 9, EXPIRE k 9, PEXPIRE k 900, GETEX k, GETEX k EX 9, HGET h f", []),
        ("MULTI, SET k v, EXPIRE k 9, SET k w, EXEC", []),
        ("MSET k v, MULTI, GET k, GET other, EXEC", []),
        ("MSET " + " ".join(f"k{number} v" for number in range(101)), []),
        ("MSET k v other v", ONE_WINNER),
        ("MULTI, SET k v, SETEX other 9 v, EXEC", ONE_WINNER),
        ("MULTI, SET k v, GET other, EXEC", ONE_WINNER),
        *((text, ONE_WINNER) for text in ("INCR k", "DECRBY k 2", "DEL k", "UNLINK k l", "PERSIST k")),
        *((text, ONE_WINNER) for text in ("EXPIRE k 9 NX", "EXPIRE k 0", "PEXPIRE k -1", "EXPIREAT k 1")),
        *((text, ONE_WINNER) for text in ("GETEX k PERSIST", "GETEX k PXAT 1", "SET k v NX", "SET k v NX GET")),
        ("SET k v EX 9, EXPIREAT k 9000000000, SET l v EX 9, PEXPIREAT l 9000000000000", []),
        ("SET k v EX 9, GETEX k EXAT 9000000000, SET l v EX 9, GETEX l pxat 9000000000000", []),
        ("SET k v EX 9, MULTI, EXPIREAT k 9000000000, EXEC", []),
        ("SET k v EX 9, MULTI, EXPIREAT k 1, EXPIREAT k 9000000000, EXEC", ONE_WINNER),
        ("SET k v EX 9, MULTI, DEL k, EXPIREAT k 9000000000, EXEC", ONE_WINNER),
        *((f"SET k v EX 9, {text}", ONE_WINNER) for text in ("PEXPIREAT k 9000000000", "EXPIREAT k 9000000000 LT")),
        ("SET k v EX 9, EXPIRE k 90 GT, EXPIRE k 900 XX", []),
        *((f"SET k v, {text}", ONE_WINNER) for text in ("EXPIREAT k 9000000000", "EXPIREAT missing 9000000000")),
        ("MULTI, SET k v, DEL k, SET k w, EXEC", ONE_WINNER),
        ("MULTI, INCR k, GET other, EXEC", ONE_WINNER),
        ("MULTI, SETNX k v, EXEC", ONE_WINNER),
        ("MULTI, GET k, DEL k, EXEC", ONE_WINNER),
        ("MULTI, INCR k, EXPIRE k 9, EXEC", ONE_WINNER),
        ("DELEX k", ONE_WINNER),
        *((text, ALWAYS) for text in ("HSET h f v", "DELEX k IFEQ v", "SET k v IFEQ v", "SET k v EX 9 ifne v")),
        ("MULTI, SADD s m, EXEC", ALWAYS),
        ("WATCH k, MULTI, SET k v, EXEC", ALWAYS),
    ],
)
def test_only_commands_that_need_a_reservation_take_one(text: str, reserves_with_wait: list[str]) -> None:
    assert [wait for wait in ALWAYS if reserves(text, wait)] == reserves_with_wait


@pytest.mark.parametrize(
    ("text", "is_atomic"),
    [("INCR k", False), ("MULTI, INCR k, EXEC", False), ("DEL k", True), ("MULTI, INCR k, EXPIRE k 9, EXEC", True)],
)
def test_setting_keeps_only_lone_increments_local(text: str, is_atomic: bool) -> None:
    assert reserves(text, "all", atomic_counters=False) == is_atomic


def test_write_of_several_keys_does_not_wait_for_the_bootstrap() -> None:
    with serving(api=Cluster(3, is_bootstrapped=False).first, wait="all") as redis:
        replies = redis.talk(commands("MSET a 1 b 1, MULTI, SET a 2, SET b 2, EXEC"))
    assert replies == b"+OK\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n+OK\r\n"


def test_conditional_set_does_not_skip_the_dispatcher() -> None:
    cluster = Cluster(3)
    with serving(api=cluster.first, wait="all") as redis, redis.client() as client:
        for _ in range(3):
            assert client.ask("PING") == "+PONG"
            client.ask("SET", "k", "v", "NX", "GET")
    assert cluster.reservations == 3


FAULTS = {
    "busy": lambda cluster: (cluster.hold(b"a"), cluster.hold(b"k")),
    "no majority": lambda cluster: setattr(cluster, "is_lost", lambda _, step: step is Step.RESERVE),
    "unconfirmed": lambda cluster: setattr(cluster, "is_lost", lambda _, step: step is Step.RELEASE),
}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "code"), [("busy", "TRYAGAIN"), ("no majority", "NOREPLICAS"), ("unconfirmed", "NOREPLICAS")]
)
def test_failure_has_a_code_that_clients_raise_and_is_logged(fault: str, code: str, caplog, monkeypatch) -> None:
    if fault != "unconfirmed":
        give_up_soon(monkeypatch)
    cluster = Cluster(3)
    FAULTS[fault](cluster)
    with serving(api=cluster.first, wait="majority") as redis:
        replies = redis.talk(commands("SET a 1, SADD k v, GET a, MULTI, GETDEL a, EXEC, PING")).decode().splitlines()
        assert [line.split()[0] for line in replies] == [
            "+OK", f"-{code}", "$1", "1", "+OK", "+QUEUED", f"-{code}", "+PONG",
        ]  # fmt: skip
        assert redis.metrics.refused_commands.totals == {}, "these failures have their own metric and alert"
    assert f'msg="atomic command failed" protocol=redis command=sadd error="{code} ' in logged(caplog)[0]


def test_error_of_an_unconfirmed_command_says_that_a_part_may_last() -> None:
    cluster = Cluster(3)
    cluster.write(b"a", b"1")
    FAULTS["unconfirmed"](cluster)
    with serving(api=cluster.first, wait="majority") as redis, redis.client() as client:
        assert "a part or nothing may last" in client.ask("RENAME", "a", "b")


@pytest.mark.slow
def test_too_many_keys_are_refused_for_an_atomic_command_but_not_for_a_delete() -> None:
    cluster, names = Cluster(3), [f"k{number}" for number in range(10_001)]
    cluster.write(b"k7", b"1")
    with serving(api=cluster.first, wait="all") as redis, redis.client() as client:
        assert client.ask("SUNIONSTORE", *names) == Mentions("-UNSUPPORTED ", "at most 10000 keys")
        assert client.ask("DEL", *names) == 1
        assert redis.metrics.refused_commands.totals == {("redis", "sunionstore"): 1}
        assert redis.metrics.atomic_fallbacks.totals["too_many_keys"] == 1
    assert cluster.values(b"k7") == [None] * 3


def test_transaction_that_runs_again_publishes_and_selects_once() -> None:
    cluster = Cluster(3)
    cluster.write(b"old", b"v", PERSISTENT)
    with serving(api=cluster.first) as redis, redis.client() as client, redis.client() as subscriber:
        subscriber.ask("SUBSCRIBE", "c")
        flush = ("FLUSHDB",)  # uses a key that it doesn't name, which causes a second run
        queued = [flush, ("HINCRBY", "h", "n", 1), ("PUBLISH", "c", "once"), ("SELECT", 1), ("HINCRBY", "h", "n", 5)]
        replies = client.pipeline([("MULTI",), *queued, ("EXEC",), ("HGET", "h", "n")])
        assert (replies[-2:], cluster.reserved) == ([["+OK", 1, 1, "+OK", 5], b"5"], ["db1:h h", "db1:h h old"])
        client.ask("PUBLISH", "c", "end")
        assert [subscriber.read()[2], subscriber.read()[2]] == [b"once", b"end"]
