"""Fixtures: a node with a memcached port, and a real memcached server."""

from collections.abc import Iterator

import pytest

from tests.support.nodes import RunningNode
from tests.support.ports import free_ports
from tests.support.programs import program, server_process


@pytest.fixture(scope="module")
def node() -> Iterator[RunningNode]:
    with RunningNode("--memcached-port=0") as running:
        yield running
        assert "Traceback" not in running.log


@pytest.fixture(scope="module")
def memcached_port() -> Iterator[int]:
    (port,) = free_ports(1)
    with server_process([program("memcached"), "-l", "127.0.0.1", "-p", str(port), "-u", "nobody"], port):
        yield port
