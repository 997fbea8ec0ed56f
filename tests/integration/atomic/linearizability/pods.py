"""Three nodes that can be replaced like the pods of a Deployment, without network namespaces.

On loopback, a node replicates only to the peers that it lists. So for a rollout, all nodes list a spare port from the
start: a new node takes the spare port, and the port of the node that it replaces becomes the spare.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import requests

from tests.support.cluster import are_in_sync, peers_flag
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports

PODS = 3


class Pods:
    """The nodes that serve clients. Apart from ports and `flags`, they have the default settings."""

    def __init__(self, stack: ExitStack, flags: Sequence[str], has_spare_port: bool, root: Path) -> None:
        self._stack = stack
        self._flags = flags
        self._peer_ports = free_ports(PODS + has_spare_port)
        self.started: list[RunningNode] = []
        """All nodes so far, also the replaced ones."""
        self._serving = [self._start(port, root) for port in self._peer_ports[:PODS]]
        wait_until(lambda: all(map(_is_ready, self._serving)) and are_in_sync(self._serving), what="a cluster in sync")

    def redis_ports(self) -> list[int]:
        return [node.redis_port for node in self._serving]

    def replace(self, index: int) -> None:
        """Starts a new node on the spare port, waits until it is ready, and stops the node at `index` with SIGTERM.

        `redis_ports` has the new node from just before the signal. Clients that are connected see the old node stop.
        """
        (spare_port,) = {*self._peer_ports} - {node.peer_port for node in self._serving}
        old, new = self._serving[index], self._start(spare_port)
        wait_until(lambda: _is_ready(new), what="a ready node")
        self._serving[index] = new
        old.process.terminate()
        assert old.process.wait(60) == 0, old.log

    def _start(self, peer_port: int, root: Path = ROOT) -> RunningNode:
        node = RunningNode("--redis-port=0", peers_flag(self._peer_ports), *self._flags, peer_port=peer_port, root=root)
        self.started.append(self._stack.enter_context(node))
        return node


def _is_ready(node: RunningNode) -> bool:
    return requests.get(f"{node.health_url}/readyz", timeout=10).ok


@contextmanager
def running_pods(*flags: str, has_spare_port: bool = False, root: Path = ROOT) -> Iterator[Pods]:
    """Runs three nodes for a `with` block, and then asserts that no node has logged a traceback.

    `root` has the code of these three. Their replacements run this checkout.
    """
    with ExitStack() as stack:
        pods = Pods(stack, flags, has_spare_port, root)
        yield pods
        for node in pods.started:
            assert "Traceback" not in node.log
