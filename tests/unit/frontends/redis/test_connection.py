"""Redis connections: authentication, foreign protocols, oversized values, transactions, acks and pub/sub."""

import gc
import logging
import selectors
import socket
import threading
import weakref
from collections.abc import Collection

import pytest

from gossip.clock import MICROS
from gossip.frontends.redis import subscriber
from gossip.frontends.redis.connection import RedisConnection
from gossip.store.table import StoreLimits
from tests.support.fakes import NOON
from tests.support.mentions import Mentions
from tests.support.nodes import wait_until
from tests.support.resp import encode
from tests.unit.frontends.redis.serving import serving
from tests.unit.logged import logged


def test_all_protocols_see_one_map() -> None:
    with serving() as redis:
        redis.api.put("/map?k=a", b"1")
        assert redis.talk(encode("GET", "a"), encode("SET", "b", "2")) == b"$1\r\n1\r\n+OK\r\n"
        assert redis.api.get("/map?k=b").body == [b"b=2\n"]


def test_counter_of_an_http_client_has_its_ttl() -> None:
    with serving() as redis, redis.client() as client:
        redis.api.post("/add?k=hits&ttl=60")
        assert (client.ask("GET", "hits"), client.ask("TTL", "hits")) == (b"1", 60)
        redis.api.post("/add?k=hits&ttl=90")
        assert (client.ask("INCR", "hits"), client.ask("TTL", "hits")) == (3, 90)
        redis.api.post("/add?k=visits")
        assert client.ask("TTL", "visits") == -1


def test_time_of_expiry_is_rounded_as_by_redis() -> None:
    with serving() as redis, redis.client() as client:
        for micros, seconds in ((400_000, 100), (200_000, 101)):
            redis.api.wall.now += micros
            client.ask("SETEX", "a", "100", "1")
            assert client.ask("EXPIRETIME", "a") == NOON // MICROS + seconds


def test_values_of_another_database_have_a_prefix() -> None:
    with serving() as redis, redis.client() as client:
        client.ask("SET", "a", "in 0")
        assert client.ask("SELECT", "1") == "+OK"
        assert client.ask("SET", "a", "in 1") == "+OK"
        assert redis.api.get("/map?k=db1:a").body == [b"db1:a=in 1\n"]
        assert (client.ask("KEYS", "*"), client.ask("FLUSHDB"), client.ask("DBSIZE")) == ([b"a"], "+OK", 0)
        client.ask("SELECT", "0")
        assert (client.ask("GET", "a"), client.ask("KEYS", "*")) == (b"in 0", [b"a"])


def test_flush_spares_values_of_http_clients() -> None:
    with serving() as redis, redis.client() as client:
        redis.api.put("/map?k=flag", b"on")
        redis.api.post("/add?k=visits")
        for args in (("SET", "a", "1"), ("SET", "b", "1", "EX", "60"), ("INCR", "n")):
            client.ask(*args)
        assert client.ask("FLUSHALL") == "+OK"
        assert sorted(client.ask("KEYS", "*")) == [b"flag", b"visits"]


def test_increments_of_two_nodes_add_up() -> None:
    with serving() as one, serving(node_id=2) as other:
        one.talk(encode("SET", "visits", "5"))
        other.store.merge(one.store.items())
        assert (one.talk(encode("INCR", "visits")), other.talk(encode("INCRBY", "visits", 10))) == (
            b":6\r\n",
            b":15\r\n",
        )
        other.store.merge(one.store.items())
        assert other.talk(encode("GET", "visits")) == b"$2\r\n16\r\n"


def test_renewed_expiry_keeps_the_increments_of_other_nodes() -> None:
    """Many rate limiters send EXPIRE with each INCR."""
    with serving() as one, serving(node_id=2) as other:
        one.talk(encode("INCR", "hits"), encode("EXPIRE", "hits", 60))
        other.store.merge(one.store.items())
        for _ in range(3):
            for node in (one, other):
                node.api.wall.now += MICROS
                node.talk(encode("MULTI"), encode("INCR", "hits"), encode("EXPIRE", "hits", 60), encode("EXEC"))
            one.store.merge([*other.store.items()])
            other.store.merge([*one.store.items()])
        assert one.talk(encode("GET", "hits")) == other.talk(encode("GET", "hits")) == b"$1\r\n7\r\n"


def test_web_page_cannot_write(caplog: pytest.LogCaptureFixture) -> None:
    with serving() as redis:
        assert redis.talk(b"POST / HTTP/1.1\r\nHost: x\r\n\r\n" + encode("SET", "a", "1")) == b""
        assert redis.store.get(b"a") is None
    assert "REDIS_PORT is not for HTTP or TLS; HTTP clients need CLIENT_PORT" in caplog.text


def test_client_needs_a_token() -> None:
    with serving(tokens=lambda: (b"secret",)) as redis, redis.client() as client:
        assert client.ask("GET", "a") == "-NOAUTH Authentication required."
        assert str(client.ask("AUTH", "wrong")).startswith("-WRONGPASS ")
        assert str(client.ask("HELLO", "3")).startswith("-NOAUTH ")
        assert client.ask("HELLO", "3", "AUTH", "default", "secret")[:2] == [b"server", b"redis"]
        assert client.ask("GET", "a") is None


@pytest.mark.parametrize("size", [101, 100_000, 3_000_000])
def test_long_value_changes_nothing_and_is_skipped(size: int) -> None:
    with serving(store_limits=StoreLimits(value_bytes=100)) as redis:
        long = encode("SET", "a", b"\r\n*1\r\n$4\r\nQUIT\r\n".ljust(size, b"x"))
        replies = redis.talk(encode("SET", "a", b"x" * 100), long, encode("STRLEN", "a"))
        assert replies == Mentions("+OK\r\n-OVERLIMIT ", f"{size} bytes (limit 100)", "MAX_VALUE_BYTES\r\n:100\r\n")


@pytest.mark.parametrize(
    ("sent", "reply"),
    [
        (b"SET a 'two words'\r\nGET a\n", b"+OK\r\n$9\r\ntwo words\r\n"),
        (b"GET 'a\r\n", b"-ERR Protocol error: unbalanced quotes in request\r\n"),
        (b"*1\r\n+GET\r\n", b"-ERR Protocol error: expected '$' and a length\r\n"),
        (b"*99999999\r\n", Mentions("-ERR Protocol error: ", "(limit 250000)\r\n")),
        (b"*1\r\n$4\r\nPING__PING\r\n", Mentions("-ERR Protocol error: ", "longer than its length")),
        (b"\r\n*0\r\n*-1\r\nPING\r\n", b"+PONG\r\n"),
        *[(encode("SET", key, "1"), Mentions("-UNSUPPORTED keys must be UTF-8", "StringRedisSerializer\r\n"))
          for key in (b"\xe9", b"\xac\xed\x00\x05t\x00\x04cart")],  # the second is from Java's serialization
        (encode("SET", "caf\u00e9", "1"), b"+OK\r\n"),
        (encode("foo"), b"-ERR unknown command 'FOO'\r\n"),
        (encode("LCS", "a", "b"), Mentions("-UNSUPPORTED Gossipcar has no LCS; use GET")),
    ],
)  # fmt: skip
def test_unusual_commands(sent: bytes, reply: bytes) -> None:
    with serving() as redis:
        assert redis.talk(sent) == reply


def test_wrong_line_that_begins_like_tls_gets_its_error_in_several_packets() -> None:
    with serving() as redis, socket.create_connection(("127.0.0.1", redis.server.port), timeout=5) as client:
        client.sendall(encode("PING") + b"*1\r\n\x16" + b"a" * 20)
        assert client.recv(100) == b"+PONG\r\n"
        client.sendall(b"\r\n")
        assert client.recv(100) == b"-ERR Protocol error: expected '$' and a length\r\n"


def test_refused_command_cancels_a_transaction() -> None:
    with serving() as redis, redis.client() as client:
        client.ask("MULTI")
        assert (client.ask("SET", "a", "1"), str(client.ask("LPUSH", "l", "1"))[:12]) == ("+QUEUED", "-UNSUPPORTED")
        assert str(client.ask("EXEC")).startswith("-EXECABORT ")
        assert client.ask("GET", "a") is None


def test_commands_of_a_transaction_are_queued_in_any_packets() -> None:
    with serving() as redis, redis.client() as client:
        assert [client.ask("MULTI"), client.ask("GET", "a"), client.ask("SET", "a", "1")] == ["+OK", *["+QUEUED"] * 2]
        assert client.ask("EXEC") == [None, "+OK"]
        together = encode("MULTI") + encode("GET", "a") + encode("SELECT", "1") + encode("GET", "a") + encode("EXEC")
        assert redis.talk(together + encode("GET", "a")) == (
            b"+OK\r\n" + b"+QUEUED\r\n" * 3 + b"*3\r\n$1\r\n1\r\n+OK\r\n$-1\r\n" + b"$-1\r\n"
        )


def test_second_multi_does_not_cancel_the_transaction() -> None:
    with serving() as redis, redis.client() as client:
        client.ask("MULTI")
        client.ask("SET", "a", "1")
        assert client.ask("MULTI") == "-ERR MULTI calls can not be nested"
        assert client.ask("EXEC") == ["+OK"]


def test_write_waits_for_peers() -> None:
    confirmed: list[Collection[bytes]] = []
    with serving(confirm=confirmed.append) as redis, redis.client() as client:
        client.ask("MSET", "a", "1", "b", "2")
        client.ask("SET", "a", "1", "NX")
        client.ask("DEL", "b", "c")
        client.ask("MULTI")
        client.ask("INCR", "n")
        client.ask("EXPIRE", "n", "60")
        client.ask("EXEC")
    assert confirmed == [{b"a", b"b"}, {b"b", b"c"}, {b"n"}]


def test_pipeline_waits_once_for_peers() -> None:
    """The pipeline spans several packets. All its writes are sent before the first ack, and no reply is."""
    sent: set[bytes] = set()
    early_replies: list[bytes] = []
    all_are_sent = threading.Event()

    def confirm(keys: Collection[bytes]) -> None:
        sent.update(keys)
        if len(sent) == 101 and not all_are_sent.is_set():
            with selectors.DefaultSelector() as selector:
                selector.register(client, selectors.EVENT_READ)
                if selector.select(0):
                    early_replies.append(client.recv(100, socket.MSG_PEEK))
            all_are_sent.set()
        all_are_sent.wait(30)

    writes = [encode("SET", f"k{number}", b"x" * 100) for number in range(100)]
    others = [encode("GET", "k99"), encode("LPUSH", "k1", "1"), encode("INCR", "n"), encode("GET", "n")]
    with serving(confirm=confirm) as redis, socket.create_connection(("127.0.0.1", redis.server.port)) as client:
        client.sendall(b"".join(writes + others))
        with client.makefile("rb") as replies:
            assert [replies.readline() for _ in writes] == [b"+OK\r\n"] * 100
            assert [replies.readline()[:20] for _ in range(6)] == [
                b"$100\r\n", b"x" * 20, b"-UNSUPPORTED Gossipc", b":1\r\n", b"$1\r\n", b"1\r\n",
            ]  # fmt: skip
    assert sent == {b"k%d" % number for number in range(100)} | {b"n"}
    assert early_replies == []


def test_write_that_waits_for_peers_delays_no_other_client() -> None:
    """Other clients read the value while its writer still waits."""
    is_over = threading.Event()
    with serving(confirm=lambda _: is_over.wait(10)) as redis, redis.client() as writer, redis.client() as other:
        writer.stream.write(encode("SET", "a", "1"))
        writer.stream.flush()
        wait_until(lambda: other.ask("GET", "a") == b"1", what="the value")
        is_over.set()
        assert writer.read() == "+OK"


def test_client_that_waits_within_a_command_gets_its_replies() -> None:
    with (
        serving(confirm=lambda _: None) as redis,
        socket.create_connection(("127.0.0.1", redis.server.port), timeout=5) as client,
    ):
        last = encode("GET", "a")
        client.sendall(encode("SET", "a", "1") + last[:9])
        assert client.recv(100) == b"+OK\r\n"
        client.sendall(last[9:])
        assert client.recv(100) == b"$1\r\n1\r\n"


def test_full_map_refuses_values_without_a_ttl() -> None:
    with serving(store_limits=StoreLimits(store_bytes=64_000, value_bytes=10_000)) as redis, redis.client() as client:
        replies = [client.ask("SET", f"kept-{number}", b"x" * 9000) for number in range(8)]
        assert replies[-1] == Mentions("-OOM ", "CACHE_PREFIXES", "MAX_STORE_BYTES")
        assert client.ask("GET", "kept-0") == b"x" * 9000


def test_message_reaches_subscribers_in_order() -> None:
    with serving() as redis, redis.client() as listener, redis.client() as client:
        assert listener.ask("SUBSCRIBE", "a", "b") == [b"subscribe", b"a", 1]
        assert listener.read() == [b"subscribe", b"b", 2]
        assert client.ask("PUBLISH", "a", b"1\r\n") == 1
        client.ask("PUBLISH", "b", "2")
        assert [listener.read(), listener.read()] == [[b"message", b"a", b"1\r\n"], [b"message", b"b", b"2"]]


def test_subscriber_with_too_much_waiting_is_disconnected(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(subscriber, "MAX_WAITING_BYTES", 50_000)
    monkeypatch.setattr(RedisConnection, "_may_send_messages", lambda _: False)
    with serving() as redis, redis.client() as listener, redis.client() as client:
        listener.ask("SUBSCRIBE", "a")
        assert [client.ask("PUBLISH", "a", b"x" * 60_000) for _ in range(2)] == [1, 1]
        assert listener.stream.read() == b""
        wait_until(lambda: client.ask("PUBLISH", "a", "x") == 0, what="the end of the subscription")
    assert "subscriber disconnected" in caplog.text


def test_refused_command_runs_once() -> None:
    with serving() as redis, redis.client() as client:
        client.ask("SET", "a", "1")
        assert client.ask("GETEX", "a", "EX", "0") == "-ERR invalid expire time in 'getex' command"
        assert "keyspace_hits:1\r\n" in client.ask("INFO").decode()
        assert redis.api.services.metrics.redis_commands.counts[("getex", 400)] == 1


def test_command_that_writes_many_keys_does_not_block_other_clients(monkeypatch: pytest.MonkeyPatch) -> None:
    is_over = threading.Event()
    with serving() as redis, redis.client() as deleting, redis.client() as other:
        monkeypatch.setattr(redis.store, "delete", lambda keys, *_: is_over.wait(10) and len(keys))
        deleting.stream.write(encode("DEL", *range(500)))
        deleting.stream.flush()
        assert other.ask("PING") == "+PONG"
        assert not is_over.is_set()
        is_over.set()
        assert deleting.read() == 500


def test_access_log(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "gossipcar.access")
    with serving(logs_commands=True) as redis:
        redis.talk(encode("SET", "a", "1"), encode("LPUSH", "a", "1"))
    lines = [line for line in logged(caplog) if "logger=access" in line]
    assert "command=set keys=a status=200" in lines[0]
    assert "status=400" in lines[1]


def test_access_log_includes_the_wait_for_peers(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "gossipcar.access")
    lines_before: list[int] = []
    with serving(logs_commands=True, confirm=lambda _: lines_before.append(len(caplog.records))) as redis:
        redis.talk(encode("SET", "a", "1"))
    assert lines_before == [0]
    assert "command=set keys=a status=200 bytes=5" in logged(caplog)[0]


def test_error_is_one_line() -> None:
    with serving() as redis:
        assert redis.talk(encode("EXPIRE", "a", "9", "x\r\n:1")) == b"-ERR Unsupported option x  :1\r\n"


def test_refused_transaction_has_ended() -> None:
    tokens = [b"secret"]
    with serving(tokens=lambda: tuple(tokens)) as redis, redis.client() as client:
        client.ask("HELLO", "2", "AUTH", "", "secret")
        client.ask("MULTI")
        client.ask("SET", "a", "1")
        tokens[0] = b"another"
        assert client.ask("EXEC") == "-NOAUTH Authentication required."
        assert client.ask("AUTH", "another") == "+OK"
        assert client.ask("GET", "a") is None


@pytest.mark.slow
def test_transaction_has_a_limit() -> None:
    with serving() as redis, redis.client() as client:
        client.ask("MULTI")
        replies = [str(client.ask("SET", "a", b"x" * 1_000_000)) for _ in range(51)]
        assert replies[-1].startswith("-OVERLIMIT the transaction is too large")
        assert str(client.ask("EXEC")).startswith("-EXECABORT ")


@pytest.mark.slow
def test_command_has_a_limit_for_all_its_values() -> None:
    with serving() as redis:
        values = [b"x" * 1_000_000] * 40
        reply = redis.talk(encode("MSET", *[arg for value in values for arg in ("a", value)]), encode("PING"))
        assert reply.startswith(b"-OVERLIMIT the command is too long")
        assert reply.endswith(b"+PONG\r\n")


def test_long_names_of_channels_are_harmless() -> None:
    with serving() as redis, redis.client() as client:
        assert client.ask("PUBSUB", "NUMSUB", "x" * 70_000) == [b"x" * 70_000, 0]
        too_long = Mentions("-OVERLIMIT ", "channel", "limit 1024 bytes")
        assert client.ask("PUBLISH", "x" * 70_000, "") == too_long
        assert str(client.ask("KEYS", "x" * 2000)).startswith("-OVERLIMIT the pattern is too long")
        assert client.ask("SUBSCRIBE", "a") == [b"subscribe", b"a", 1]


def test_closed_connection_takes_no_memory() -> None:
    """A connection must have no reference cycles: after the store's `gc.freeze`, they would never be collected."""
    connections: list[weakref.ref[RedisConnection]] = []

    with serving() as redis:
        connect = redis.connection_class

        def watched(*arguments: object) -> RedisConnection:
            connection = connect(*arguments)
            connections.append(weakref.ref(connection))
            return connection

        redis.connection_class = watched
        try:
            with redis.client() as client:
                assert client.ask("SUBSCRIBE", "a") == [b"subscribe", b"a", 1]
                gc.freeze()
            wait_until(lambda: redis.talk(encode("PING")) and not connections[0](), 30, "the end of the connection")
        finally:
            gc.unfreeze()


def test_each_key_is_listed_once_whether_it_is_a_counter_or_was_one() -> None:
    with serving() as redis, redis.client() as client:
        for args in (("INCR", "was"), ("SET", "was", 1), ("SET", "is", 1), ("INCR", "is"), ("INCR", "new")):
            client.ask(*args)
        assert (sorted(client.ask("KEYS", "*")), client.ask("DBSIZE")) == ([b"is", b"new", b"was"], 3)
