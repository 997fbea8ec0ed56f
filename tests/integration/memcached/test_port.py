"""The memcached port: the cases that take real time, such as timeouts."""

import socket

import pytest

from tests.unit.frontends.http.api import Api


def test_idle_connections_stay_open() -> None:
    with (
        Api(MEMCACHED_PORT="0", IDLE_SECONDS="0.1").serving("memcached") as (server,),
        socket.create_connection(("127.0.0.1", server.port), timeout=1.5) as client,
    ):
        with pytest.raises(TimeoutError):  # the port for HTTP closes them after a sweep, each 0.5 s
            client.recv(100)
        client.sendall(b"version\r\n")
        assert client.recv(100) == b"VERSION 1.6.18\r\n"
