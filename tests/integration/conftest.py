"""A lone node with default settings, and its Python client. A module that needs other settings has its own `node`."""

from collections.abc import Iterator

import pytest

from gossip.client import Client
from tests.support.nodes import RunningNode


@pytest.fixture(scope="module")
def node() -> Iterator[RunningNode]:
    with RunningNode() as running:
        yield running


@pytest.fixture
def client(node: RunningNode) -> Iterator[Client]:
    with Client(node.url, timeout=10) as client:
        yield client
        client.delete(*client.keys())
