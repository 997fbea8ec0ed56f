"""The settings of the memcached port: whether it opens, its connection limit, and how many acks a write waits for."""

import socket

import pytest

from gossip.frontends.connection.server import CommandServer
from gossip.parsing.address import Address
from tests.unit.frontends.http.api import Api


def ask(server: CommandServer, command: bytes) -> bytes:
    with socket.create_connection(("127.0.0.1", server.port), timeout=10) as client:
        client.sendall(command)
        return client.recv(1000)


@pytest.mark.parametrize(("settings", "connections"), [({}, 1024), ({"MAX_CONNECTIONS": "512"}, 512)])
def test_port_takes_as_many_connections_as_memcached(settings: dict[str, str], connections: int) -> None:
    with Api(MEMCACHED_PORT="0", **settings).serving("memcached") as (server,):
        assert server.limits.connections == connections


def test_port_is_closed_by_default() -> None:
    with Api().serving("memcached") as servers:
        assert servers == []


def test_writes_wait_for_as_many_peers_as_the_setting_says() -> None:
    api = Api(confirmed=(2, True), peers=[Address("10.0.0.2", 46747)], MEMCACHED_PORT="0", MEMCACHED_WAIT="majority")
    with api.serving("memcached") as (server,):
        assert ask(server, b"set a 0 0 1\r\n1\r\n") == b"STORED\r\n"
    ((keys, wanted, seconds),) = api.waits
    assert (keys[0], wanted, seconds) == (b"a", "majority", 0.75)
    assert api.services.faults.counts == {}


def test_write_of_a_node_without_peers_does_not_wait() -> None:
    api = Api(MEMCACHED_PORT="0")
    with api.serving("memcached") as (server,):
        assert ask(server, b"set a 0 0 1\r\n1\r\n") == b"STORED\r\n"
    assert api.waits == []


def test_write_that_too_few_peers_have_is_stored_and_logged() -> None:
    api = Api(confirmed=(1, False), peers=[Address("10.0.0.2", 46747)], MEMCACHED_PORT="0")
    with api.serving("memcached") as (server,):
        assert ask(server, b"set a 0 0 1\r\n1\r\n") == b"STORED\r\n"
    assert api.services.faults.counts == {"write not confirmed in time": 1}
