"""Three nodes with a peer secret and a small map, which is empty at the start of each test."""

from collections.abc import Iterator

import pytest

from tests.support.deployment import Deployment
from tests.support.eviction_policy import ask
from tests.support.full_map import Application
from tests.support.nodes import wait_until
from tests.support.probes import MIB


@pytest.fixture(scope="module")
def pods(is_full_run: bool) -> Iterator[Application]:
    map_bytes = (8 if is_full_run else 1) * MIB
    with Deployment(f"--max-store-bytes={map_bytes}") as deployment:
        yield Application(deployment.nodes, map_bytes)
        assert not any("Traceback" in node.log for node in deployment.nodes)


@pytest.fixture
def application(pods: Application) -> Application:
    assert ask(pods.nodes[0], "FLUSHALL") == "+OK"
    wait_until(lambda: {node.stats()["cacheEntries"] for node in pods.nodes} == {"0"}, what="empty maps")
    return pods
