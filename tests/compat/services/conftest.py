"""Each test with `backend` runs twice: on three nodes with a peer secret, and on one Redis and one memcached server."""

from collections.abc import Iterator

import pytest

from tests.compat.services.backend import Backend
from tests.support.deployment import Deployment
from tests.support.programs import memcached_server, redis_server


@pytest.fixture(scope="module", params=["nodes", "servers"])
def backend(request: pytest.FixtureRequest) -> Iterator[Backend]:
    if request.param == "servers":
        with redis_server() as redis_port, memcached_server() as memcached_port:
            yield Backend([redis_port] * 3, [memcached_port] * 3, [])
        return
    with Deployment("--cache-prefixes=cache:", "--memcached-port=0") as deployment:
        nodes = deployment.nodes
        yield Backend([node.redis_port for node in nodes], [node.memcached_port for node in nodes], nodes)
        assert [node.log for node in nodes if "Traceback" in node.log] == []
