"""Fixtures: a node with a memcached port, and a real memcached server."""

from collections.abc import Iterator

import pytest

from tests.support.nodes import RunningNode
from tests.support.programs import memcached_server


@pytest.fixture(scope="module")
def node() -> Iterator[RunningNode]:
    with RunningNode("--memcached-port=0") as running:
        yield running
        assert "Traceback" not in running.log


@pytest.fixture(scope="module")
def memcached_port() -> Iterator[int]:
    with memcached_server() as port:
        yield port
