"""Flow control on the Redis and memcached ports: pipelining, slow readers, and the clients' shared memory limit."""

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from gossip.store.table import StoreLimits
from tests.support.fakes import receive_all
from tests.support.mentions import Mentions
from tests.support.nodes import wait_until
from tests.support.resp import encode
from tests.unit.frontends.connection.readers import MIB, SMALL_LIMIT, VALUE, slow_reader
from tests.unit.frontends.memcached.serving import Memcached
from tests.unit.frontends.redis.serving import Redis


@pytest.mark.slow
def test_client_that_reads_is_slowed_down_instead_of_refused() -> None:
    with Redis(**SMALL_LIMIT) as node, node.connect() as client:
        node.store.put(b"a", VALUE)
        client.sendall(encode("GETRANGE", "a", 1, -1) * 500)
        wait_until(lambda: node.memory.total > 0, what="a backlog")
        assert node.memory.total < MIB
        client.shutdown(socket.SHUT_WR)
        assert receive_all(client) == b"$99999\r\n%b\r\n" % VALUE[1:] * 500


@pytest.mark.slow
def test_value_that_many_clients_wait_for_counts_once() -> None:
    with Redis(**SMALL_LIMIT) as node, ExitStack() as stack:
        node.store.put(b"a", bytes(MIB))
        clients = [slow_reader(node, stack) for _ in range(30)]
        for client in clients:
            client.sendall(encode("GET", "a") * 8)
        wait_until(lambda: sum(account.size > 0 for account in [*node.memory.accounts]) == 30, what="30 backlogs")
        assert (node.memory.total < 2 * MIB, node.metrics.evicted_clients.total) == (True, 0)


@pytest.mark.slow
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
    error = Mentions("-OVERLIMIT ", "has run", "limit 2097152 bytes")
    with Redis(**SMALL_LIMIT) as node, node.client() as client:
        node.store.put(b"a", VALUE)
        assert client.ask("MGET", *["a"] * 21) == error
        for args in (["MULTI"], *[["GETRANGE", "a", 0, -2]] * 21, ["INCR", "n"]):
            client.ask(*args)
        assert client.ask("EXEC") == [*[VALUE[:-1]] * 20, error, 1]


@pytest.mark.slow
def test_many_clients_with_large_values_take_turns() -> None:
    with Redis(**SMALL_LIMIT) as node, ThreadPoolExecutor(50) as pool:
        assert {*pool.map(node.talk, [encode("SET", "a", bytes(MIB))] * 50)} == {b"+OK\r\n"}


@pytest.mark.slow
def test_client_without_a_token_reserves_nothing() -> None:
    with Redis(tokens=lambda: (b"secret",)) as node, ExitStack() as stack:
        for beginning in (b"*250000\r\n", b"*250000\r\n$1000000\r\n", encode("SET", "a", bytes(MIB))[:-10]) * 20:
            stack.enter_context(node.connect()).sendall(beginning)
        assert node.talk(encode("AUTH", "secret"), encode("SET", "a", VALUE)) == b"+OK\r\n+OK\r\n"
        assert node.memory.total < 2 * MIB
        assert node.talk(encode("SET", "a", VALUE), encode("AUTH", VALUE), encode("AUTH", "secret")) == (
            b"-NOAUTH Authentication required.\r\n" * 2 + b"+OK\r\n"
        )


@pytest.mark.parametrize("port", [Redis, Memcached])
def test_value_that_is_too_long_does_not_run_as_commands_while_a_write_waits(port: type) -> None:
    value = b"x\r\nDEL other\r\ndelete other\r\n" * 10_000
    if port is Redis:
        first, long = encode("SET", "small", "1"), encode("SET", "big", value)
        ok, error = b"+OK\r\n", b"-OVERLIMIT a key or value is too long: 280000 bytes (limit 1000); "
        error += b"write a shorter one, or raise MAX_VALUE_BYTES\r\n"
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


@pytest.mark.parametrize("size", [500, 5000], ids=["stored", "too long"])
@pytest.mark.parametrize("port", [Redis, Memcached])
def test_packet_within_a_value_does_not_run_although_it_is_a_whole_command(port: type, size: int) -> None:
    if port is Redis:
        head, inner = b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$%d\r\n" % size, encode("SET", "inner", "1")
    else:
        head, inner = b"set a 0 0 %d\r\n" % size, b"set inner 0 0 1\r\n1\r\n"
    with port(store_limits=StoreLimits(value_bytes=1000)) as node, node.connect() as client:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for packet in (head, inner, bytes(size - len(inner)) + b"\r\n"):
            client.sendall(packet)
            for _ in range(2):  # after two round trips of other clients, the event loop has read the packet
                node.talk(b"\r\n")
        client.shutdown(socket.SHUT_WR)
        assert receive_all(client).count(b"\r\n") == 1
        assert [*node.api.values()] == ([b"a"] if size == 500 else [])


@pytest.mark.slow
def test_client_that_sends_one_get_at_a_time_without_reading_is_slowed_down() -> None:
    with Redis() as node, ExitStack() as stack:
        node.store.put(b"a", bytes(MIB))
        client = slow_reader(node, stack)
        for _ in range(30):
            client.sendall(encode("GET", "a"))
            node.talk(encode("PING"))
        assert node.metrics.cache_hits.total < 20
        client.shutdown(socket.SHUT_WR)
        assert receive_all(client) == b"$1048576\r\n%b\r\n" % bytes(MIB) * 30


@pytest.mark.parametrize(("port", "command"), [(Redis, encode("INCR", "n")), (Memcached, b"incr n 1\r\n")])
def test_command_that_fails_after_its_write_runs_once(port: type, command: bytes, monkeypatch) -> None:
    with port() as node:
        node.store.put(b"n", b"0")
        add = node.store.counters.add

        def add_and_fail(*arguments: object, **options: object) -> None:
            add(*arguments, **options)
            raise RuntimeError("a bug")

        monkeypatch.setattr(node.store.counters, "add", add_and_fail)
        assert node.talk(command).endswith(b"; see its log\r\n")
        assert node.store.get(b"n").value == b"1"


@pytest.mark.slow
def test_paused_subscriber_gets_all_messages() -> None:
    with Redis() as node, node.client() as subscriber, node.client() as publisher:
        subscriber.ask("SUBSCRIBE", "a")
        assert {publisher.ask("PUBLISH", "a", VALUE) for _ in range(200)} == {1}
        assert all(subscriber.read() == [b"message", b"a", VALUE] for _ in range(200))
        wait_until(lambda: node.memory.total < 1000, what="the release of the messages")


@pytest.mark.slow
def test_stopping_node_sends_the_rest_of_a_reply() -> None:
    with Redis() as node, node.connect() as client:
        node.store.put(b"a", VALUE)
        client.sendall(encode("MGET", *["a"] * 200))
        wait_until(lambda: node.memory.total > 0, what="a backlog")
        node.server.stop()
        assert receive_all(client).count(VALUE) == 200


@pytest.mark.slow
def test_memcached_client_gets_a_reply_of_any_size_as_it_reads() -> None:
    with Memcached(**SMALL_LIMIT) as node:
        for number in range(200):
            node.store.put(b"%d" % number, b"%d%b" % (number, VALUE))
        assert node.talk(b"get %b\r\n" % b" ".join(b"%d" % number for number in range(200))).count(VALUE) == 200


def test_missed_majority_ends_a_streamed_reply_between_two_values() -> None:
    with Memcached(wait="majority") as node:
        node.api.sync.peers.is_alone = lambda: False
        node.store.put(b"a", VALUE)
        assert node.talk(b"gat 60 a%b\r\n" % (b" x" * 300)).startswith(
            b"VALUE a 0 100000\r\n%b\r\nSERVER_ERROR the write is stored" % VALUE
        )
