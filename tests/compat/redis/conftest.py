"""A lone node, three nodes with default settings, and Redis itself.

`REDIS_TEST_TARGET` replaces the three nodes. With the path of another checkout, they run its code. With `redis`, one
Redis server stands in for all three: a test that fails then expects something that Redis does not do.
"""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from gossip.client.ports import free_ports
from tests.compat.applications import is_listening
from tests.support.cluster import cluster
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.programs import program, run
from tests.support.resp import Servers

TARGET = os.environ.get("REDIS_TEST_TARGET", str(ROOT))


@pytest.fixture(scope="module")
def node() -> Iterator[RunningNode]:
    with RunningNode("--redis-port=0") as running:
        yield running
        assert "Traceback" not in running.log


@pytest.fixture(scope="session")
def checkout() -> Path:
    """The checkout whose code the nodes run: this repository, or the path in `REDIS_TEST_TARGET`."""
    if TARGET == "redis":
        pytest.skip("Redis can't stand in for the nodes in this test")
    return Path(TARGET)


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
        with _redis_server() as port:
            yield Servers((port, port, port), is_redis=True)
    else:
        yield Servers(tuple(node.redis_port for node in request.getfixturevalue("nodes")), is_redis=False)


@pytest.fixture(scope="session")
def reference() -> Iterator[Servers]:
    """One Redis server that all three pods share."""
    with _redis_server() as port:
        yield Servers((port, port, port), is_redis=True)


@pytest.fixture(scope="session")
def packages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder in which programs find the npm packages."""
    folder = tmp_path_factory.mktemp("npm")
    shutil.copy(Path(__file__).with_name("package.json"), folder)
    run(program("npm"), "install", "--silent", "--no-audit", "--no-fund", f"--prefix={folder}", seconds=300)
    return folder


@contextmanager
def _redis_server() -> Iterator[int]:
    (port,) = free_ports(1)
    options = ["--bind", "127.0.0.1", "--port", str(port), "--save", "", "--appendonly", "no"]
    server = subprocess.Popen([program("redis-server"), *options], stdout=subprocess.DEVNULL)
    try:
        wait_until(lambda: is_listening(port), what="Redis")
        yield port
    finally:
        server.terminate()
        server.wait()
