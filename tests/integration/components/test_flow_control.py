"""Pipelines, slow readers, and the memory that all clients share."""

import socket
import time
import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from gossip.command_port import connection
from gossip.http.limits import Limits
from gossip.store.table import StoreLimits
from tests.support.fakes import receive_all
from tests.support.nodes import wait_until
from tests.support.resp import Client, encode
from tests.unit.memcached.serving import Cache
from tests.unit.redis.serving import Redis, serving

MIB = 2**20
VALUE = b"v" * 100_000
SMALL_LIMIT = {"max_reply_bytes": 2 * MIB}
"""Leaves room for 5 MiB of queued replies, and for 12 MiB in all."""


@pytest.fixture(autouse=True)
def _short_stall(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "STALL_SECONDS", 0.05)


def set_and_get(port: type, number: int) -> bytes:
    if port is Redis:
        return encode("SET", number, VALUE) + encode("GET", number)
    return b"set %d 0 0 %d\r\n%b\r\nget %d\r\n" % (number, len(VALUE), VALUE, number)


def slow_reader(port: Redis, stack: ExitStack) -> socket.socket:
    client = stack.enter_context(socket.socket())
    client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    client.settimeout(30)
    client.connect(("127.0.0.1", port.server.port))
    return client


@pytest.mark.parametrize("port", [Redis, Cache])
@pytest.mark.parametrize("confirm", [None, lambda _: None], ids=["alone", "with a peer"])
def test_pipeline_is_answered_although_the_client_sends_all_before_it_reads(port: type, confirm) -> None:
    with port(confirm=confirm) as node:
        replies = node.talk(*(set_and_get(port, number) for number in range(300)))
        assert (replies.count(VALUE), replies.count(b"+OK\r\n" if port is Redis else b"STORED\r\n")) == (300, 300)
        wait_until(lambda: node.memory.total == 0, what="the release of all memory")


@pytest.mark.parametrize("port", [Redis, Cache])
def test_commands_past_the_limit_get_an_error_and_do_not_run(port: type, caplog: pytest.LogCaptureFixture) -> None:
    with port(**SMALL_LIMIT) as node:
        replies = node.talk(*(set_and_get(port, number) for number in range(400)))
        stored = replies.count(b"+OK\r\n" if port is Redis else b"STORED\r\n")
        errors = replies.count(b" not run, because too many replies are waiting;")
        assert stored + replies.count(VALUE) + errors == 800
        assert 40 < stored == node.store.key_count < 400
    assert "commands are refused, because a client does not read its replies" in caplog.text


def test_transaction_past_the_limit_does_not_run_in_part() -> None:
    with Redis(**SMALL_LIMIT) as node, node.connect() as client, client.makefile("rwb") as stream:
        for number in range(400):
            client.sendall(encode("MULTI") + set_and_get(Redis, number) + encode("INCR", "n") + encode("EXEC"))
        replies = [Client(stream).read() for _ in range(2000)]
        done = sum(isinstance(reply, list) for reply in replies)
        assert 40 < done < 400
        assert (Client(stream).ask("GET", "n"), Client(stream).ask("DBSIZE")) == (b"%d" % done, done + 1)


def test_client_that_reads_is_slowed_down_instead_of_refused() -> None:
    with Redis(**SMALL_LIMIT) as node, node.connect() as client:
        node.store.put(b"a", VALUE)
        client.sendall(encode("GETRANGE", "a", 1, -1) * 500)
        wait_until(lambda: node.memory.total > 0, what="a backlog")
        assert node.memory.total < MIB
        client.shutdown(socket.SHUT_WR)
        assert receive_all(client) == b"$99999\r\n%b\r\n" % VALUE[1:] * 500


def test_value_that_many_clients_wait_for_counts_once() -> None:
    with Redis(**SMALL_LIMIT) as node, ExitStack() as stack:
        node.store.put(b"a", bytes(MIB))
        clients = [slow_reader(node, stack) for _ in range(30)]
        for client in clients:
            client.sendall(encode("GET", "a") * 8)
        wait_until(lambda: sum(account.size > 0 for account in [*node.memory.accounts]) == 30, what="30 backlogs")
        assert (node.memory.total < 2 * MIB, node.metrics.evicted_clients.total) == (True, 0)


def test_largest_client_is_disconnected_when_all_together_hold_too_much(caplog: pytest.LogCaptureFixture) -> None:
    with Redis(**SMALL_LIMIT) as node, node.client() as large, node.client() as small:
        for client, count in ((large, 90), (small, 50)):
            client.ask("MULTI")
            assert {client.ask("SET", "a", VALUE) for _ in range(count)} == {"+QUEUED"}
        assert large.stream.read() == b""
        assert small.ask("EXEC") == ["+OK"] * 50
        assert node.metrics.evicted_clients.total == 1
    assert "all clients together held too much memory" in caplog.text


def test_reply_that_is_too_large_is_an_error() -> None:
    error = "-ERR the command has run, but its reply is too large (limit 2097152 bytes); read less at once"
    with Redis(**SMALL_LIMIT) as node, node.client() as client:
        node.store.put(b"a", VALUE)
        assert client.ask("MGET", *["a"] * 21) == error
        for words in (["MULTI"], *[["GETRANGE", "a", 0, -2]] * 21, ["INCR", "n"]):
            client.ask(*words)
        assert client.ask("EXEC") == [*[VALUE[:-1]] * 20, error, 1]


def test_many_clients_with_large_values_take_turns() -> None:
    with Redis(**SMALL_LIMIT) as node, ThreadPoolExecutor(50) as pool:
        assert {*pool.map(node.talk, [encode("SET", "a", bytes(MIB))] * 50)} == {b"+OK\r\n"}


def test_client_without_a_token_reserves_nothing() -> None:
    with Redis(tokens=lambda: (b"secret",)) as node, ExitStack() as stack:
        for beginning in (b"*250000\r\n", b"*250000\r\n$1000000\r\n", encode("SET", "a", bytes(MIB))[:-10]) * 20:
            stack.enter_context(node.connect()).sendall(beginning)
        assert node.talk(encode("AUTH", "secret"), encode("SET", "a", VALUE)) == b"+OK\r\n+OK\r\n"
        assert node.memory.total < 2 * MIB
        assert node.talk(encode("SET", "a", VALUE), encode("AUTH", VALUE), encode("AUTH", "secret")) == (
            b"-NOAUTH Authentication required.\r\n" * 2 + b"+OK\r\n"
        )


@pytest.mark.parametrize("port", [Redis, Cache])
def test_value_that_is_too_long_does_not_run_as_commands_while_a_write_waits(port: type) -> None:
    value = b"x\r\nDEL other\r\ndelete other\r\n" * 10_000
    if port is Redis:
        first, long = encode("SET", "small", "1"), encode("SET", "big", value)
        ok, error = b"+OK\r\n", b"-ERR a key or value is too long: 280000 bytes (limit 1000)\r\n"
    else:
        first, long = b"set small 0 0 1\r\n1\r\n", b"set big 0 0 280000\r\n%b\r\n" % value
        ok, error = b"STORED\r\n", b"SERVER_ERROR object too large for cache\r\n"
    with port(store_limits=StoreLimits(value_bytes=1000), confirm=lambda _: None) as node, node.connect() as client:
        node.store.put(b"other", b"1")
        client.sendall(first + long[:100])
        replies = client.recv(len(ok))
        client.sendall(long[100:] + first)
        client.shutdown(socket.SHUT_WR)
        assert replies + receive_all(client) == ok + error + ok
        assert node.api.values() == {b"other": b"1", b"small": b"1"}


@pytest.mark.parametrize(("port", "command"), [(Redis, encode("INCR", "n")), (Cache, b"incr n 1\r\n")])
def test_command_that_fails_after_its_write_runs_once(port: type, command: bytes, monkeypatch) -> None:
    with port() as node:
        node.store.put(b"n", b"0")
        add = node.store.add

        def add_and_fail(*arguments: object, **options: object) -> None:
            add(*arguments, **options)
            raise RuntimeError("a bug")

        monkeypatch.setattr(node.store, "add", add_and_fail)
        assert node.talk(command).endswith(b" the node failed to process the command; see its log\r\n")
        assert node.store.get(b"n").value == b"1"


def test_paused_subscriber_gets_all_messages() -> None:
    with Redis() as node, node.client() as subscriber, node.client() as publisher:
        subscriber.ask("SUBSCRIBE", "a")
        assert {publisher.ask("PUBLISH", "a", VALUE) for _ in range(200)} == {1}
        assert all(subscriber.read() == [b"message", b"a", VALUE] for _ in range(200))
        wait_until(lambda: node.memory.total < 1000, what="the release of the messages")


def test_idle_connection_keeps_nothing_of_its_last_command() -> None:
    command = encode("MGET", *[b"%0200d" % number for number in range(10_000)])
    with Redis() as node, node.connect() as client, client.makefile("rwb") as stream:
        tracemalloc.start()
        try:
            client.sendall(command)
            assert Client(stream).read() == [None] * 10_000
            wait_until(lambda: tracemalloc.get_traced_memory()[0] < MIB, 10, "the release of the keys")
        finally:
            tracemalloc.stop()


def test_stopping_node_sends_the_rest_of_a_reply() -> None:
    with Redis() as node, node.connect() as client:
        node.store.put(b"a", VALUE)
        client.sendall(encode("MGET", *["a"] * 200))
        wait_until(lambda: node.memory.total > 0, what="a backlog")
        node.server.stop()
        assert receive_all(client).count(VALUE) == 200


def test_client_that_does_not_read_cannot_keep_the_memory_for_large_commands() -> None:
    limits = Limits(request_seconds=1.0, large_bytes=MIB)
    with Redis(limits=limits) as node, ExitStack() as stack:
        stuck, budget = slow_reader(node, stack), node.server.memory_budgets.for_client(("", 0))
        stuck.sendall(encode("HELLO", 3) + encode("SUBSCRIBE", "c") + encode("SET", "a", bytes(900_000))[:100])
        wait_until(lambda: budget._free < MIB, what="the reservation")
        node.talk(encode("PUBLISH", "c", bytes(60_000)) * 150)
        stuck.sendall(b"more")
        wait_until(lambda: node.talk(encode("SET", "b", bytes(900_000))) == b"+OK\r\n", what="room for a large value")


def test_memcached_client_gets_an_answer_of_any_size_as_it_reads() -> None:
    with Cache(**SMALL_LIMIT) as node:
        for number in range(200):
            node.store.put(b"%d" % number, b"%d%b" % (number, VALUE))
        assert node.talk(b"get %b\r\n" % b" ".join(b"%d" % number for number in range(200))).count(VALUE) == 200


def test_pipeline_with_reads_of_many_memcached_keys_is_answered() -> None:
    with Cache() as node:
        pipeline = [set_and_get(Cache, number) + b"get %d%b\r\n" % (number, b" x" * 300) for number in range(150)]
        assert node.talk(*pipeline).count(VALUE) == 300


def test_missed_majority_ends_an_answer_in_parts_between_two_values() -> None:
    with Cache(wait="majority") as node:
        node.api.services.peers.is_alone = lambda: False
        node.store.put(b"a", VALUE)
        assert node.talk(b"gat 60 a%b\r\n" % (b" x" * 300)).startswith(
            b"VALUE a 0 100000\r\n%b\r\nSERVER_ERROR the write is stored" % VALUE
        )


def test_empty_line_in_two_packets_is_no_late_command() -> None:
    with Redis(limits=Limits(request_seconds=0.5)) as node, node.connect() as client:
        client.sendall(encode("PING") + b"\r")
        assert client.recv(100) == b"+PONG\r\n"
        client.sendall(b"\n")
        client.settimeout(1.2)
        with pytest.raises(TimeoutError):
            client.recv(100)


def test_client_may_wait_for_an_answer_within_a_command_although_peers_are_slow() -> None:
    """The wait for peers takes longer than the client has for a command."""
    with (
        serving(confirm=lambda _: time.sleep(0.6), limits=Limits(request_seconds=0.5)) as redis,
        socket.create_connection(("127.0.0.1", redis.server.port), timeout=5) as client,
    ):
        last = encode("SET", "b", b"x" * 30_000)
        client.sendall(encode("SET", "a", "1") + last[:20_000])
        assert client.recv(100) == b"+OK\r\n"
        client.sendall(last[20_000:])
        assert client.recv(100) == b"+OK\r\n"
