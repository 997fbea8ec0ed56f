"""What Redis and memcached clients get from a node that stops, or still copies the map.

Clients take an error for a miss, and retry only after a closed connection or their own timeout.
"""

import socket
import time

import pytest

from gossip.parsing.address import Address
from gossip.sync import read_gate
from tests.support.fakes import skip_bootstrap
from tests.support.nodes import wait_until
from tests.support.sockets import receive_all
from tests.unit.frontends.memcached.serving import serving as serving_memcached
from tests.unit.frontends.redis.serving import serving as serving_redis

PEERS = [Address("10.0.0.2", 1)]
GET = b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n"


@pytest.mark.parametrize(
    ("serving", "commands", "replies"),
    [
        (serving_redis, b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n2\r\n", b""),
        (serving_redis, b"GET a\r\nSET a 2\r\nGET a\r\n", b"$1\r\n1\r\n"),
        (serving_redis, b"INCR a\r\nPING\r\nHSET b c 1\r\nGET a\r\n", b""),
        (serving_redis, b"SET b 1 NX\r\nPING\r\n", b""),
        (serving_redis, b"MULTI\r\nSET a 2\r\nEXEC\r\nPING\r\n", b"+OK\r\n+QUEUED\r\n"),
        (serving_redis, b"EVAL redis.call([[INCR]],KEYS[1]) 1 a\r\n", b""),
        (serving_redis, b"PUBLISH channel 1\r\n", b""),
        (serving_memcached, b"set a 0 0 1\r\n2\r\n", b""),
        (serving_memcached, b"get a\r\nincr a 1\r\nget a\r\n", b"VALUE a 0 1\r\n1\r\nEND\r\n"),
        (serving_memcached, b"add b 0 0 1\r\n2\r\n", b""),
        (serving_memcached, b"md a q\r\nmn\r\n", b""),
        (serving_memcached, b"set a 0 0 1 noreply\r\n2\r\nversion\r\n", b""),
    ],
)
@pytest.mark.parametrize(("peers", "wait"), [([], "all"), (PEERS, "all"), (PEERS, "majority"), (PEERS, "0")], ids=str)
def test_stopping_node_closes_the_connection_at_the_first_write(serving, commands, replies, peers, wait):
    node = serving(peers=peers, wait=wait)
    skip_bootstrap(node.api.bootstrap)
    node.store.put(b"a", b"1")
    node.store.start_draining()
    with node, node.connect() as client:
        client.sendall(commands)
        assert receive_all(client) == replies
    assert (node.store.get(b"a").value, node.store.get(b"b")) == (b"1", None)


@pytest.mark.parametrize(
    ("serving", "write", "reply"),
    [(serving_redis, b"SET %b 1\r\n", b"+OK\r\n"), (serving_memcached, b"set %b 0 0 1\r\n1\r\n", b"STORED\r\n")],
    ids=["redis", "memcached"],
)
def test_write_before_the_stop_gets_its_reply_before_the_connection_closes(serving, write, reply, monkeypatch):
    monkeypatch.setattr("gossip.frontends.connection.replies.WAIT_SECONDS", 60)
    node, writes = serving(peers=PEERS, wait="all"), []
    skip_bootstrap(node.api.bootstrap)
    node.api.replicate = writes.append
    with node, node.connect() as client:
        client.sendall(write % b"a")
        wait_until(lambda: writes)
        node.store.start_draining()
        client.sendall(write % b"b")
        writes[0].finish(True)
        assert receive_all(client) == reply


@pytest.mark.parametrize(("serving", "read"), [(serving_redis, GET), (serving_memcached, b"get a\r\n")])
@pytest.mark.parametrize("has_map", [True, False])
def test_read_that_still_waits_at_the_end_of_a_stop_closes_the_connection(serving, read, has_map):
    node = serving(peers=PEERS)
    if has_map:
        skip_bootstrap(node.api.bootstrap)
        node.api.bootstrap.reads.hold_for_stop()
    with node, node.connect() as client:
        client.sendall(read)
        node.api.bootstrap.reads.refuse_held_reads()
        assert receive_all(client) == b""


class Copying:
    """A port of a node that copies the map. Counts how often waiting commands have asked whether the copy is done."""

    def __init__(self, serving, monkeypatch):
        self.node, self._checks = serving(peers=PEERS, wait="0"), 0
        self.node.store.put(b"a", b"1")
        reads = self.node.api.bootstrap.reads
        delay_reason = reads.delay_reason

        def counted():
            self._checks += 1
            return delay_reason()

        monkeypatch.setattr(reads, "delay_reason", counted)

    def let_command_wait(self):
        enough = self._checks + 2
        wait_until(lambda: self._checks >= enough, what="a waiting command")

    def finish(self):
        skip_bootstrap(self.node.api.bootstrap)


@pytest.mark.parametrize(
    ("serving", "read", "value", "error"),
    [
        (serving_redis, GET, b"$1\r\n1\r\n", b"-LOADING "),
        (serving_memcached, b"mg a v\r\n", b"VA 1\r\n1\r\n", b"SERVER_ERROR "),
    ],
    ids=["redis", "memcached"],
)
@pytest.mark.parametrize("seconds", [14, 15])
def test_read_waits_15_seconds_for_the_map(serving, read, value, error, seconds, monkeypatch):
    class Time:
        now = time.monotonic()
        monotonic = staticmethod(lambda: Time.now)

    monkeypatch.setattr(read_gate, "time", Time)
    port = Copying(serving, monkeypatch)
    with port.node, port.node.connect() as client:
        client.sendall(read)
        port.let_command_wait()
        Time.now += seconds
        if seconds == 14:
            port.let_command_wait()
            port.finish()
        assert client.recv(1000).startswith(value if seconds == 14 else error)


INCREMENTS = pytest.mark.parametrize(
    ("serving", "increment", "reply"),
    [(serving_redis, b"INCR a\r\n", b":2\r\n"), (serving_memcached, b"incr a 1\r\n", b"2\r\n")],
    ids=["redis", "memcached"],
)


@INCREMENTS
def test_command_that_its_client_gives_up_while_it_waits_for_the_map_never_runs(serving, increment, reply, monkeypatch):
    port = Copying(serving, monkeypatch)
    with port.node, port.node.connect() as first, port.node.connect() as second:
        first.sendall(increment)
        port.let_command_wait()
        first.shutdown(socket.SHUT_WR)
        second.sendall(increment)
        port.finish()
        assert (receive_all(first), second.recv(100)) == (b"", reply)


@INCREMENTS
def test_client_that_closes_its_side_right_after_its_command_gets_the_reply(serving, increment, reply, monkeypatch):
    port = Copying(serving, monkeypatch)
    with port.node, port.node.connect() as client:
        client.sendall(increment)
        client.shutdown(socket.SHUT_WR)
        port.let_command_wait()
        port.let_command_wait()
        port.finish()
        assert receive_all(client) == reply


def test_noreply_command_runs_although_its_client_leaves_while_it_waits_for_the_map(monkeypatch):
    port = Copying(serving_memcached, monkeypatch)
    with port.node:
        with port.node.connect() as client:
            client.sendall(b"delete a noreply\r\n")
            port.let_command_wait()
        port.let_command_wait()
        port.finish()
        wait_until(lambda: port.node.store.get(b"a") is None, what="the delete")
