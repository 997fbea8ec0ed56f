"""A lone node, three nodes with default settings, and Redis itself. `tests/compat/target.py` can replace the three."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.compat.target import TARGET
from tests.support.cluster import cluster
from tests.support.gate import Gate
from tests.support.nodes import RunningNode
from tests.support.programs import redis_server
from tests.support.resp import Servers


@pytest.fixture(scope="module")
def node() -> Iterator[RunningNode]:
    with RunningNode("--redis-port=0") as running:
        yield running
        assert "Traceback" not in running.log


@pytest.fixture(scope="module")
def nodes(checkout: Path) -> Iterator[list[RunningNode]]:
    """Three nodes that were given only their ports and peers."""
    with cluster([["--redis-port=0", "--memcached-port=0"]] * 3, fast_gossip=False, root=checkout) as running:
        yield running
        for node in running:
            assert "Traceback" not in node.log


@pytest.fixture(scope="module")
def servers(request: pytest.FixtureRequest) -> Iterator[Servers]:
    """The Redis ports of the three nodes, for tests that Redis passes too."""
    if TARGET == "redis":
        with redis_server() as port:
            yield Servers((port, port, port), is_redis=True)
    else:
        yield Servers(tuple(node.redis_port for node in request.getfixturevalue("nodes")), is_redis=False)


@pytest.fixture(scope="module")
def gate() -> Iterator[Gate]:
    """The gate between the nodes of `plain_servers`."""
    with Gate() as gate:
        yield gate


@pytest.fixture(scope="module")
def plain_servers(request: pytest.FixtureRequest, gate: Gate) -> Iterator[Servers]:
    """The Redis ports of three nodes whose writes don't wait for peers, and so reply while the gate is closed."""
    if TARGET == "redis":
        yield request.getfixturevalue("servers")
        return
    with cluster(
        [["--redis-port=0", "--redis-wait=0"]] * 3, fast_gossip=False, root=Path(TARGET), gate=gate
    ) as running:
        yield Servers(tuple(node.redis_port for node in running), is_redis=False)


@pytest.fixture(scope="session")
def reference() -> Iterator[Servers]:
    """One Redis server that all three pods share."""
    with redis_server() as port:
        yield Servers((port, port, port), is_redis=True)
