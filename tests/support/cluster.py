"""Clusters of real nodes on loopback, and clients that write to them in the background."""

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import requests

from gossip.commands.demo.nodes import free_ports
from tests.support.nodes import ROOT, RunningNode, wait_until


def peers_flag(ports: Sequence[int]) -> str:
    """Return the flag that lists the nodes at these loopback ports as peers."""
    return "--peers=" + ",".join(f"127.0.0.1:{port}" for port in ports)


@contextmanager
def cluster(
    flags_by_node: Sequence[Sequence[str]], in_sync: bool = True, fast_gossip: bool = True, root: Path = ROOT
) -> Iterator[list[RunningNode]]:
    """Run nodes that list each other as peers: one for each list of flags.

    With `in_sync`, wait until all of them have met. Nodes that a test puts into the list are killed at the end, too.
    Without `fast_gossip`, the nodes keep the default gossip interval. `root` is the folder with their code.
    """
    interval = ["--gossip-interval=0.1"] if fast_gossip else []
    ports = free_ports(len(flags_by_node))
    nodes: list[RunningNode] = []
    try:
        for port, flags in zip(ports, flags_by_node, strict=True):
            nodes.append(RunningNode(peers_flag(ports), *interval, *flags, peer_port=port, root=root))
        if in_sync:
            wait_until(lambda: are_in_sync(nodes), what="a cluster in sync")
        yield nodes
    finally:
        for node in nodes:
            node.kill()


def are_in_sync(nodes: Sequence[RunningNode]) -> bool:
    """Return whether each node has found each other node in sync."""
    counts = [requests.get(f"{node.url}/peers", timeout=5).json()["agreeing"] for node in nodes]
    return counts == [len(nodes) - 1] * len(nodes)


def have_equal_stores(nodes: Sequence[RunningNode], entries: int) -> Callable[[], bool]:
    """Return a condition for `wait_until`: all nodes store the same entries, and this many."""

    def condition() -> bool:
        stats = [node.stats() for node in nodes]
        return {(stat["entries"], stat["fingerprint"]) for stat in stats} == {(str(entries), stats[0]["fingerprint"])}

    return condition


class BackgroundWrites:
    """Writes new keys, one after the other, at all nodes in turn. Runs until the end of the `with` block."""

    def __init__(self, nodes: Sequence[RunningNode]) -> None:
        self._nodes = nodes
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.count = 0

    def _run(self) -> None:
        while not self._stop.is_set():
            node = self._nodes[self.count % len(self._nodes)]
            assert node.put(f"key-{self.count}", b"value") == 201
            self.count += 1

    def __enter__(self) -> "BackgroundWrites":
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join(20)

    def wait_for_more(self, count: int = 20) -> None:
        """Wait until this many more writes were acknowledged."""
        target = self.count + count
        wait_until(lambda: self.count >= target, what="more writes")


def authentication_failures(nodes: Sequence[RunningNode]) -> list[str]:
    """Return the log lines about rejected peers and unusable credentials. A kind's first line is always logged."""
    kinds = (
        'msg="missing signature"',
        'msg="wrong signature"',
        'msg="clock off"',
        'msg="message replayed"',
        'msg="too many messages"',
        'msg="peer refused"',
        'error="TLS with ',
        "cannot be used",
    )
    return [line for node in nodes for line in node.log.splitlines() if any(kind in line for kind in kinds)]
