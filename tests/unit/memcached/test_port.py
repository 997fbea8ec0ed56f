"""The settings of the memcached port: whether it opens, its connection limit, and how many acks a write waits for."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from gossip.address import Address
from gossip.frontends.connection.memory import ClientMemory
from gossip.frontends.http.ports import open_client_port
from gossip.frontends.memcached.connection import open_memcached_port
from gossip.metrics import Counter
from gossip.net.server import Server
from gossip.security.credentials import Credentials
from gossip.settings import load_settings
from tests.unit.api.api import Api

NO_CREDENTIALS = Credentials(None, None, tuple)


@contextmanager
def opened(api: Api, **settings: str) -> Iterator[list[Server]]:
    given = load_settings({}, {"CLIENT_PORT": "0", "CLIENT_HOST": "127.0.0.1", **settings})
    clients = open_client_port(given, api.services, NO_CREDENTIALS)
    servers = open_memcached_port(given, api.services, NO_CREDENTIALS, ClientMemory(Counter()), clients)
    for server in servers:
        server.start()
    try:
        yield servers
    finally:
        for server in servers + clients:
            server.stop()


def ask(server: Server, command: bytes) -> bytes:
    with socket.create_connection(("127.0.0.1", server.port), timeout=10) as client:
        client.sendall(command)
        return client.recv(1000)


@pytest.mark.parametrize(("settings", "connections"), [({}, 1024), ({"MAX_CONNECTIONS": "512"}, 512)])
def test_port_takes_as_many_connections_as_memcached(settings: dict[str, str], connections: int) -> None:
    with opened(Api(), MEMCACHED_PORT="0", **settings) as (server,):
        assert server.limits.connections == connections


def test_port_is_closed_by_default() -> None:
    with opened(Api()) as servers:
        assert servers == []


def test_writes_wait_for_as_many_peers_as_the_setting_says() -> None:
    api = Api(confirmed=(2, True), peers=[Address("10.0.0.2", 46747)])
    with opened(api, MEMCACHED_PORT="0", MEMCACHED_WAIT="majority") as (server,):
        assert ask(server, b"set a 0 0 1\r\n1\r\n") == b"STORED\r\n"
    ((keys, wanted, seconds),) = api.waits
    assert (keys[0], wanted, seconds) == (b"a", "majority", 1.0)
    assert api.services.faults.counts == {}


def test_write_of_a_node_without_peers_does_not_wait() -> None:
    api = Api()
    with opened(api, MEMCACHED_PORT="0", MEMCACHED_WAIT="all") as (server,):
        assert ask(server, b"set a 0 0 1\r\n1\r\n") == b"STORED\r\n"
    assert api.waits == []


def test_write_that_too_few_peers_have_is_stored_and_logged() -> None:
    api = Api(confirmed=(1, False), peers=[Address("10.0.0.2", 46747)])
    with opened(api, MEMCACHED_PORT="0", MEMCACHED_WAIT="all") as (server,):
        assert ask(server, b"set a 0 0 1\r\n1\r\n") == b"STORED\r\n"
    assert api.services.faults.counts == {"write not confirmed in time": 1}
