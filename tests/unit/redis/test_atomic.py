"""Which commands and transactions reserve their keys at all nodes, and what a client sees if that fails."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from gossip.atomic.errors import KeysBusy, NoMajority, TooManyKeys, Unconfirmed
from gossip.keyspace.atomic import AtomicCommands
from tests.support.resp import encode
from tests.unit.logged import logged
from tests.unit.redis.serving import Redis, serving

BUSY = b"-TRYAGAIN other commands have kept the key busy for too long; nothing was written, so try again\r\n"


@pytest.fixture(autouse=True)
def _has_peers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(AtomicCommands, "is_alone", False)


@contextmanager
def failing(error: Exception, wait: str = "all") -> Iterator[Redis]:
    """Yields a node at which each reservation fails with this error."""

    def run(*_: object, **__: object) -> None:
        raise error

    with serving(wait=wait) as redis:
        redis.api.atomic.run = run
        yield redis


def commands(text: str) -> bytes:
    return b"".join(encode(*command.split()) for command in text.split(","))


@pytest.mark.parametrize(
    ("text", "reserves_with_wait"),
    [
        ("GET k, SET k v, SET k v EX 9, DEL k, INCR k, HGET h f", []),
        ("MULTI, SET k v, DEL k, SET k w, EXEC", []),
        ("MULTI, GET k, GET other, EXEC", []),
        ("MULTI, INCR k, GET other, EXEC", []),
        ("SET k v NX", ["all", "majority"]),
        ("SET k v NX GET", ["all", "majority"]),
        ("MULTI, SETNX k v, EXEC", ["all", "majority"]),
        ("MULTI, GET k, DEL k, EXEC", ["all", "majority"]),
        ("MULTI, INCR k, EXPIRE k 9, EXEC", ["all", "majority"]),
        ("HSET h f v", ["0", "all", "majority"]),
        ("MULTI, SADD s m, EXEC", ["0", "all", "majority"]),
        ("WATCH k, MULTI, SET k v, EXEC", ["0", "all", "majority"]),
    ],
)
def test_only_commands_that_need_a_reservation_take_one(text: str, reserves_with_wait: list[str]) -> None:
    def reserves(wait: str) -> bool:
        with failing(KeysBusy(), wait) as redis:
            return BUSY in redis.talk(commands(text))

    assert [*filter(reserves, ("0", "all", "majority"))] == reserves_with_wait


def test_conditional_set_does_not_take_the_fast_path() -> None:
    with failing(KeysBusy()) as redis, redis.client() as client:
        for _ in range(3):
            assert client.ask("PING") == "+PONG"
            assert str(client.ask("SET", "k", "v", "NX", "GET")).startswith("-TRYAGAIN ")


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (KeysBusy(), "TRYAGAIN"),
        (NoMajority(), "NOREPLICAS"),
        (Unconfirmed(), "NOREPLICAS"),
        (TooManyKeys("x"), "UNSUPPORTED"),
    ],
)
def test_failure_has_a_code_that_clients_raise_and_is_reported(
    error: Exception, code: str, caplog: pytest.LogCaptureFixture
) -> None:
    with failing(error) as redis:
        replies = redis.talk(commands("SET a 1, SADD k v, GET a, MULTI, GETDEL a, EXEC, GET a")).decode().splitlines()
        assert [line.split()[0] for line in replies] == [
            "+OK", f"-{code}", "$1", "1", "+OK", "+QUEUED", f"-{code}", "$1", "1",
        ]  # fmt: skip
        is_refusal = code == "UNSUPPORTED"  # the other failures have their own metric and alert
        counted = {("redis", "sadd"): 1, ("redis", "exec"): 1} if is_refusal else {}
        assert redis.metrics.refused_commands.totals == counted
    message = "command refused" if is_refusal else "atomic command failed"
    assert f'msg="{message}" protocol=redis command=sadd error="{code} ' in logged(caplog)[0]


def test_slow_pipeline_gets_replies_before_its_end() -> None:
    """Otherwise a client's read timeout ends a long pipeline, and the client's retry runs the commands twice."""
    with serving() as redis, redis.client() as client:
        atomic, run, has_read = redis.api.atomic, redis.api.atomic.run, threading.Event()
        was_in_time = []

        def slow_run(keys, command, **options):
            time.sleep(0.003)
            if b"last" in keys:
                was_in_time.append(has_read.wait(5))
            return run(keys, command, **options)

        atomic.run = slow_run
        client.send([*[("SADD", "first", member) for member in range(300)], ("SADD", "last", "member")])
        assert client.read() == 1
        has_read.set()
        assert [client.read() for _ in range(300)] == [1] * 300
        assert was_in_time == [True]


def test_transaction_that_runs_again_publishes_and_selects_once() -> None:
    with serving() as redis, redis.client() as client, redis.client() as subscriber:
        atomic, run = redis.api.atomic, redis.api.atomic.run
        atomic.run = lambda _, command, **options: run([], command, **options)  # undeclared keys cause a second run
        subscriber.ask("SUBSCRIBE", "c")
        queued = [("HINCRBY", "h", "n", 1), ("PUBLISH", "c", "once"), ("SELECT", 1), ("HINCRBY", "h", "n", 5)]
        assert client.pipeline([("MULTI",), *queued, ("EXEC",), ("HGET", "h", "n")])[-2:] == [[1, 1, "+OK", 5], b"5"]
        client.ask("PUBLISH", "c", "end")
        assert [subscriber.read()[2], subscriber.read()[2]] == [b"once", b"end"]
