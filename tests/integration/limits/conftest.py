from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial

import pytest

from tests.support.hostile.attack import SERVED, Attack, send
from tests.support.hostile.ports import PORTS
from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports

Cluster = tuple[RunningNode, RunningNode]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """The attacked node, and its honest peer."""
    ports = free_ports(2)
    peers = f"--peers=127.0.0.1:{ports[0]},127.0.0.1:{ports[1]}"
    flags = peers, "--gossip-interval=0.2", "--memcached-port=0", "--redis-port=0"
    with ExitStack() as stack:
        node, honest = (stack.enter_context(RunningNode(*flags, peer_port=port)) for port in ports)
        for port in PORTS:
            assert not port.refusal.search(send(port.number(node), port.write(b"kept", SERVED)))
        wait_until(lambda: honest.get("kept"))
        yield node, honest


@pytest.fixture
def node(cluster: Cluster) -> RunningNode:
    return cluster[0]


@pytest.fixture
def attack(cluster: Cluster) -> Callable[..., Attack]:
    """Makes the context manager in which the node is attacked. Takes the port and the memory limit in MiB."""
    return partial(Attack, *cluster)
