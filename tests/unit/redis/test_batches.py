"""Atomic commands in a pipeline share a reservation, and each keeps the result that it would have alone."""

import logging

import pytest

from gossip.atomic.errors import KeysBusy, NoMajority, Unconfirmed
from gossip.keyspace.atomic import AtomicCommands
from gossip.store.table import StoreLimits
from tests.unit.redis.serving import Redis, serving


@pytest.fixture(autouse=True)
def _has_peers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(AtomicCommands, "is_alone", False)


def reservations(redis: Redis, before=lambda _: None, after=lambda _: None) -> list[str]:
    """Returns a list that gets the keys of each reservation. `before` and `after` get these keys, and may raise."""
    atomic, seen = redis.api.atomic, []
    real_run = atomic.run

    def run(keys, command, **options):
        seen.append(b" ".join(sorted(keys)).decode())
        before(keys)
        result = real_run(keys, command, **options)
        after(keys)
        return result

    atomic.run = run
    return seen


def raising(error: Exception, key: bytes):
    def fail(keys) -> None:
        if key in keys:
            raise error

    return fail


def ask(redis: Redis, text: str) -> list[object]:
    """Sends comma-separated commands as a pipeline, and returns the replies. An error is cut down to its code."""
    with redis.client() as client:
        replies = client.pipeline([command.split() for command in text.split(",")])
    return [reply.split()[0] if isinstance(reply, str) else reply for reply in replies]


@pytest.mark.parametrize(
    ("text", "replies", "reserved"),
    [
        ("HSET a f 1, SET b 1 NX, SET b 2 NX, HINCRBY a f 2, SADD a m", [1, "+OK", None, 3, "-WRONGTYPE"], ["a b"]),
        ("HINCRBY a f x, SADD b m", ["-ERR", 1], ["a b"]),
        ("HSET a f 1, EXPIRE a 9, HSET b f 1, EXPIRE b 0, TTL a, TTL b", [1, 1, 1, 1, 9, -2], ["a b"]),
        ("SADD a m, EXPIRE b 9, SADD c m, SET d 1, SADD e m", [1, 0, 1, "+OK", 1], ["a", "c", "e"]),
        ("SADD a m, SELECT 1, SADD a m, SADD b m", [1, "+OK", 1, 1], ["a", "db1:a db1:b"]),
        ("SADD a m, SADD b, SADD c m, NOPE, SADD d m", [1, "-ERR", 1, "-ERR", 1], ["a", "c", "d"]),
        ("SADD a m, SADD db1:b m, SADD c m", [1, "-UNSUPPORTED", 1], ["a", "c"]),
        ("SADD a m, MULTI, SADD b m, DISCARD", [1, "+OK", "+QUEUED", "+OK"], ["a"]),
    ],
)
def test_consecutive_atomic_commands_share_a_reservation(text: str, replies: list, reserved: list[str]) -> None:
    with serving(wait="all") as redis:
        seen = reservations(redis)
        assert ask(redis, text) == replies
        assert seen == reserved


def test_batch_is_limited_in_commands_and_in_bytes() -> None:
    with serving() as redis, redis.client() as client:
        seen = reservations(redis)
        assert client.pipeline([("HINCRBY", "h", "n", 1)] * 101) == [*range(1, 102)]
        assert client.pipeline([("SETRANGE", key, 999_999, "x") for key in "abcd"]) == [1_000_000] * 4
        assert client.pipeline([("GETDEL", key) for key in "ab"]) == [bytes(999_999) + b"x"] * 2
        assert seen == ["h", "h", "a b c d", "d", "a b", "b"]


def test_key_that_another_command_holds_ends_the_batch() -> None:
    with serving() as redis:
        seen = reservations(redis)
        redis.api.atomic.is_reserved = lambda keys: b"x" in keys
        assert ask(redis, "SADD a m, SADD b m, SADD x m, SADD x n, SADD c m") == [1] * 5
        assert seen == ["a b", "c x"]


def test_full_store_refuses_only_the_commands_that_do_not_fit() -> None:
    with serving(store_limits=StoreLimits(store_bytes=10_000)) as redis:
        seen = reservations(redis)
        replies = ask(redis, "SETRANGE a 5999 x, SETRANGE b 5999 x, SADD c m, STRLEN a, SADD d m, SADD e m")
        assert replies == [6000, "-OOM", 1, 6000, 1, 1]
        assert seen == ["a b c", "a", "b", "c", "d e"]


@pytest.mark.parametrize(
    ("error", "text", "replies", "reserved"),
    [
        (KeysBusy(), "SADD a m, EXPIRE a 9, SADD x m, EXPIRE x 9", [1, 1, "-TRYAGAIN", 0], ["a x", "a", "x"]),
        (KeysBusy(), "SADD x m, EXPIRE x 9", ["-TRYAGAIN", 0], ["x"]),
        (NoMajority(), "SADD x m, SADD a m", ["-NOREPLICAS", 1], ["a x", "a"]),
    ],
)
def test_failed_reservation_fails_no_other_command(error: Exception, text: str, replies: list, reserved: list) -> None:
    with serving() as redis:
        seen = reservations(redis, before=raising(error, b"x"))
        assert ask(redis, text) == replies
        assert seen == reserved


@pytest.mark.parametrize(("wait", "expire_reply"), [("all", 1), ("majority", "-NOREPLICAS")])
def test_unconfirmed_batch_does_not_run_again(wait: str, expire_reply: object) -> None:
    with serving(wait=wait) as redis:
        reservations(redis, after=raising(Unconfirmed(), b"h"))
        replies = ask(redis, "HINCRBY h n 1, EXPIRE h 9, HINCRBY h n 1, HGET h n, TTL h")
        assert replies == ["-NOREPLICAS", expire_reply, "-NOREPLICAS", b"2", 9]


def test_each_command_of_a_batch_is_counted_and_logged(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "gossipcar.access")
    with serving(logs_commands=True) as redis:
        ask(redis, "SADD a m, EXPIRE a 9, HSET a f v, HSET b f v")
        assert redis.metrics.atomic_commands.totals["ok"] == 3
    lines = [(line.command, line.keys, line.status) for line in caplog.records if line.name == "gossipcar.access"]
    assert lines == [("sadd", "a", 200), ("expire", "a", 200), ("hset", "a", 400), ("hset", "b", 200)]
