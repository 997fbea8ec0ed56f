"""MULTI and EXEC are atomic and isolated: all commands run or none, and other clients see no partial result."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from gossip.store.table import StoreLimits
from tests.support.messages import Like
from tests.support.nodes import wait_until
from tests.support.resp import encode
from tests.unit.frontends.redis.serving import serving

ABORTED = Like("-EXECABORT ... refused the WATCH ...")


def transaction(*commands: tuple[object, ...]) -> bytes:
    return b"".join(encode(*args) for args in (("MULTI",), *commands, ("EXEC",)))


@pytest.mark.slow
@pytest.mark.parametrize("count", [2, 100, 102, 2000])
def test_transaction_is_isolated_at_any_size(count: int) -> None:
    commands = transaction(*[("INCR", "n")] * count)
    with serving() as redis, redis.client() as reader, ThreadPoolExecutor() as pool:
        writing = pool.submit(redis.talk, commands * 5)
        while not writing.done():
            assert int(reader.ask("GET", "n") or 0) % count == 0
        assert reader.ask("GET", "n") == b"%d" % (5 * count)


def test_long_transaction_delays_only_clients_of_its_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    has_begun, may_end = threading.Event(), threading.Event()
    with serving() as redis, redis.client() as same, redis.client() as other, ThreadPoolExecutor() as pool:
        broker = redis.api.services.broker
        monkeypatch.setattr(broker, "try_publish", lambda *_, may_be_long: has_begun.set() or may_end.wait(30) * 0)
        pool.submit(redis.talk, transaction(("SET", "a", "half"), ("PUBLISH", "c", "x"), ("SET", "a", "whole")))
        assert has_begun.wait(30)
        over_http = pool.submit(redis.api.get, "/map/a")
        waiting = pool.submit(same.ask, "GET", "a")
        assert (other.ask("SET", "b", "1"), other.ask("GET", "b"), waiting.done()) == ("+OK", b"1", False)
        may_end.set()
        assert (waiting.result(), *over_http.result().body) == (b"whole", b"whole")


def test_node_that_stops_lets_a_transaction_finish(monkeypatch: pytest.MonkeyPatch) -> None:
    may_end = threading.Event()
    with serving() as redis, ThreadPoolExecutor() as pool:
        monkeypatch.setattr(redis.api.services.broker, "try_publish", lambda *_, may_be_long: may_end.wait(30) * 0)
        running = pool.submit(redis.talk, transaction(("SET", "a", "1"), ("PUBLISH", "c", "x"), ("SET", "b", "1")))
        wait_until(lambda: redis.store.get(b"a"), what="the first write")
        stopping = pool.submit(redis.api.keyspace.start_draining, 30)
        may_end.set()
        stopping.result()
        assert running.result().endswith(b"*3\r\n+OK\r\n:0\r\n+OK\r\n")
        assert redis.talk(encode("SET", "c", "1")) == b""


def test_transaction_in_a_full_map_runs_whole_or_not_at_all() -> None:
    with serving(store_limits=StoreLimits(store_bytes=10_000)) as redis, redis.client() as client:
        client.ask("SET", "old", bytes(9000))
        assert redis.talk(transaction(("SET", "new", bytes(2000)), ("DEL", "x"))).endswith(
            b"+QUEUED\r\n-OOM the map is full; check that CACHE_PREFIXES lists your cache, "
            b"expire or delete keys, or raise MAX_STORE_BYTES on all nodes\r\n"
        )
        assert redis.talk(transaction(("DEL", "x"), ("APPEND", "old", bytes(2000)))).count(b"-OOM") == 1
        assert str(client.ask("MSET", *[arg for number in range(500) for arg in (number, "value")]))[:4] == "-OOM"
        assert client.ask("KEYS", "*") == [b"old"]
        assert redis.talk(transaction(("SET", "new", bytes(9000)), ("DEL", "old"))).endswith(b"*2\r\n+OK\r\n:1\r\n")


def test_exec_fails_after_a_refused_watch() -> None:
    with serving() as redis, redis.client() as client:
        assert str(client.ask("WATCH", *range(5001))).startswith(
            "-OVERLIMIT too many keys are watched (limit 5000 keys"
        )
        assert [client.ask("MULTI"), client.ask("SET", "k", "2"), client.ask("EXEC")] == ["+OK", "+QUEUED", ABORTED]
        assert [client.ask("MULTI"), client.ask("GET", "k"), client.ask("EXEC")] == ["+OK", "+QUEUED", [None]]


@pytest.mark.parametrize("change", [("SET", "k", "1"), ("DEL", "k"), ("INCR", "k"), ("EXPIRE", "k", 100)])
def test_exec_runs_nothing_after_a_watched_key_has_changed(change: tuple[object, ...]) -> None:
    with serving() as redis:
        watch = encode("SET", "k", "1") + encode("WATCH", "k")
        assert redis.talk(watch, encode(*change), transaction(("SET", "a", "1"))).endswith(b"+QUEUED\r\n*-1\r\n")
        assert redis.store.get(b"a") is None
        assert redis.talk(watch, transaction(("SET", "a", "1"))).endswith(b"+QUEUED\r\n*1\r\n+OK\r\n")


@pytest.mark.parametrize("between", [["UNWATCH"], ["RESET"], ["MULTI", "DISCARD"], ["MULTI", "EXEC"]])
def test_watch_can_be_given_up(between: list[str]) -> None:
    with serving() as redis:
        changed = encode("WATCH", "k") + encode("SET", "k", "1")
        assert redis.talk(changed, *map(encode, between), transaction(("SET", "k", "2"))).endswith(b"*1\r\n+OK\r\n")


@pytest.mark.parametrize("command", [("SUBSCRIBE", "a"), ("UNSUBSCRIBE",), ("WAIT", 1, 0), ("SET", "b", bytes(2000))])
def test_command_that_cannot_be_queued_aborts_the_transaction(command: tuple[object, ...]) -> None:
    with serving(store_limits=StoreLimits(value_bytes=1000)) as redis:
        replies = redis.talk(transaction(("SET", "a", "1"), command))
        assert replies.endswith(b"-EXECABORT Transaction discarded because of previous errors.\r\n")
        assert redis.api.values() == {}


def test_missed_majority_fails_the_writes_of_a_pipeline_but_not_its_reads() -> None:
    with serving(wait="majority") as redis:
        redis.api.sync.peers.is_alone = lambda: False
        replies = redis.talk(
            encode("SET", "a", "1"), encode("GET", "a"), transaction(("SET", "a", "2")), encode("PING")
        )
        assert [line.split(b" ")[0] for line in replies.splitlines()] == [
            b"-NOREPLICAS", b"$1", b"1", b"+OK", b"+QUEUED", b"-NOREPLICAS", b"+PONG",
        ]  # fmt: skip
        assert redis.metrics.redis_commands.counts[("set", 503)] == 1


@pytest.mark.slow
def test_listing_in_a_transaction_does_not_deadlock_with_another_listing() -> None:
    with serving() as redis, ThreadPoolExecutor() as pool:
        redis.talk(encode("MSET", *[arg for number in range(5000) for arg in (number, "")]))
        listings = [encode("KEYS", "x*") * 10, transaction(("KEYS", "x*")) * 10]
        assert [replies.count(b"*0\r\n") for replies in pool.map(redis.talk, listings)] == [10, 10]


@pytest.mark.parametrize("key", [b"db1:k", b"\xe9", b""])
def test_transaction_with_a_key_that_only_redis_takes_does_not_run(key: bytes) -> None:
    with serving() as redis:
        replies = redis.talk(transaction(("SET", "a", "1"), ("SET", key, "1")))
        assert b"\r\n-EXECABORT Transaction discarded because of: UNSUPPORTED keys " in replies
        assert redis.api.values() == {}


def test_transaction_that_writes_no_value_runs_whole_in_a_map_without_a_free_byte() -> None:
    with serving(store_limits=StoreLimits(store_bytes=10_000)) as redis, redis.client() as client:
        assert client.ask("SET", "old", bytes(9990)) == "+OK"
        assert redis.talk(transaction(("EXPIRE", "old", "60"), ("DEL", "x"))).endswith(b"*2\r\n:1\r\n:0\r\n")


def test_rename_in_a_nearly_full_map_needs_no_room_for_a_second_copy() -> None:
    with serving(store_limits=StoreLimits(store_bytes=10_000)) as redis, redis.client() as client:
        assert client.ask("SET", "old", bytes(9000)) == "+OK"
        assert [client.ask("RENAME", "old", "new"), client.ask("KEYS", "*")] == ["+OK", [b"new"]]


def test_conditional_transaction_that_finds_too_many_keys_is_decided_locally(monkeypatch) -> None:
    monkeypatch.setattr("gossip.atomic.messages.MAX_KEYS", 10)
    with serving(wait="all") as redis, redis.client() as client:
        client.ask("MSET", *[arg for number in range(20) for arg in (number, "value")])
        assert redis.talk(transaction(("FLUSHDB",), ("SET", "a", "1", "NX"))).endswith(b"*2\r\n+OK\r\n+OK\r\n")
        assert client.ask("KEYS", "*") == [b"a"]
