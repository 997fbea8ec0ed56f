"""Backpressure on the Redis and memcached ports: timeouts, and the cases that need much data."""

import socket
import threading
import tracemalloc
from contextlib import ExitStack

import pytest

from gossip.net.limits import Limits
from tests.support.nodes import wait_until
from tests.support.resp import Client, encode
from tests.unit.frontends.connection.readers import MIB, SMALL_LIMIT, VALUE, set_and_get, slow_reader
from tests.unit.frontends.memcached.serving import Memcached
from tests.unit.frontends.redis.serving import Redis, serving


@pytest.mark.parametrize("port", [Redis, Memcached])
@pytest.mark.parametrize("confirm", [None, lambda _: None], ids=["alone", "with a peer"])
def test_pipeline_is_answered_although_the_client_sends_all_before_it_reads(port: type, confirm) -> None:
    with port(confirm=confirm) as node:
        replies = node.talk(*(set_and_get(port, number) for number in range(300)))
        assert (replies.count(VALUE), replies.count(b"+OK\r\n" if port is Redis else b"STORED\r\n")) == (300, 300)
        wait_until(lambda: node.memory.total == 0, what="the release of all memory")


@pytest.mark.parametrize("port", [Redis, Memcached])
def test_commands_past_the_limit_get_an_error_and_do_not_run(port: type, caplog: pytest.LogCaptureFixture) -> None:
    with port(**SMALL_LIMIT) as node:
        replies = node.talk(*(set_and_get(port, number) for number in range(400)))
        stored = replies.count(b"+OK\r\n" if port is Redis else b"STORED\r\n")
        errors = replies.count(b" too many replies are waiting")
        assert stored + replies.count(VALUE) + errors == 800
        assert 40 < stored == node.store.key_count < 400
    assert "does not read its replies" in caplog.text


def test_transaction_past_the_limit_does_not_run_in_part() -> None:
    with Redis(**SMALL_LIMIT) as node, node.connect() as client, client.makefile("rwb") as stream:
        for number in range(400):
            client.sendall(encode("MULTI") + set_and_get(Redis, number) + encode("INCR", "n") + encode("EXEC"))
        replies = [Client(stream).read() for _ in range(2000)]
        done = sum(isinstance(reply, list) for reply in replies)
        assert 40 < done < 400
        assert (Client(stream).ask("GET", "n"), Client(stream).ask("DBSIZE")) == (b"%d" % done, done + 1)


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


def test_client_that_does_not_read_cannot_keep_the_memory_for_large_commands() -> None:
    limits = Limits(request_seconds=3.0, large_bytes=MIB)
    with Redis(limits=limits) as node, ExitStack() as stack:
        stuck, budget = slow_reader(node, stack), node.server.memory_budgets.for_client(("", 0))
        stuck.sendall(encode("HELLO", 3) + encode("SUBSCRIBE", "c") + encode("SET", "a", bytes(900_000))[:100])
        wait_until(lambda: budget._free < MIB, what="the reservation")
        node.talk(encode("PUBLISH", "c", bytes(60_000)) * 150)
        stuck.sendall(b"more")
        wait_until(lambda: node.talk(encode("SET", "b", bytes(900_000))) == b"+OK\r\n", what="room for a large value")


def test_pipeline_with_reads_of_many_memcached_keys_is_answered() -> None:
    with Memcached() as node:
        pipeline = [set_and_get(Memcached, number) + b"get %d%b\r\n" % (number, b" x" * 300) for number in range(150)]
        assert node.talk(*pipeline).count(VALUE) == 300


def test_empty_line_in_two_packets_is_no_late_command(process_clock) -> None:
    with Redis() as node, node.connect() as client:
        client.sendall(encode("PING") + b"\r")
        assert client.recv(100) == b"+PONG\r\n"
        client.sendall(b"\n")
        for _ in range(2):
            assert node.talk(encode("PING")) == b"+PONG\r\n"  # so the event loop has caught up
            process_clock.now += 20
        assert node.talk(encode("PING")) == b"+PONG\r\n"
        client.sendall(encode("ECHO", "a"))
        assert client.recv(100) == b"$1\r\na\r\n"


def test_client_may_wait_for_an_answer_within_a_command_although_peers_are_slow(process_clock) -> None:
    """The wait for peers takes longer than the client has for a command."""
    confirmed = threading.Event()
    with (
        serving(confirm=lambda _: confirmed.wait(60), limits=Limits(request_seconds=0.5)) as redis,
        socket.create_connection(("127.0.0.1", redis.server.port), timeout=5) as client,
        socket.create_connection(("127.0.0.1", redis.server.port), timeout=5) as other,
    ):
        last = encode("SET", "b", b"x" * 30_000)
        client.sendall(encode("SET", "a", "1") + last[:20_000])
        for seconds in (0, 0.6, 0, 0):  # less than the second for which a write waits
            other.sendall(encode("PING"))
            assert other.recv(100) == b"+PONG\r\n"  # so the event loop has caught up
            process_clock.now += seconds
        confirmed.set()
        assert client.recv(100) == b"+OK\r\n"
        client.sendall(last[20_000:])
        assert client.recv(100) == b"+OK\r\n"
