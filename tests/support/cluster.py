"""Clusters of real nodes on loopback, and clients that write to them in the background."""

import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import requests

from tests.support.gate import Gate
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports


def peers_flag(ports: Sequence[int]) -> str:
    """Returns the `--peers` flag that lists the nodes at these loopback ports."""
    return "--peers=" + ",".join(f"127.0.0.1:{port}" for port in ports)


@contextmanager
def cluster(
    flags_by_node: Sequence[Sequence[str]],
    in_sync: bool = True,
    fast_gossip: bool = True,
    root: Path = ROOT,
    gate: Gate | None = None,
) -> Iterator[list[RunningNode]]:
    """Runs a cluster for a `with` block: one node for each list of flags, and each node lists all others as peers.

    With `in_sync`, waits until each node is ready and in sync with all its peers. Nodes that a test adds to the yielded
    list are also killed at the end. Without `fast_gossip`, the nodes keep the default gossip interval. `root` is the
    folder with the nodes' source code. With `gate`, the nodes reach each other only through it.
    """
    interval = ["--gossip-interval=0.1"] if fast_gossip else []
    ports = free_ports(len(flags_by_node))
    routes = {port: gate.proxy(port) if gate else port for port in ports}

    def start(port: int, flags: Sequence[str]) -> RunningNode:
        peers = peers_flag([peer if peer == port else routes[peer] for peer in ports])
        return RunningNode(peers, *interval, *flags, peer_port=port, root=root)

    nodes: list[RunningNode] = []
    try:
        with ThreadPoolExecutor(len(ports)) as pool:
            starts = [pool.submit(start, port, flags) for port, flags in zip(ports, flags_by_node, strict=True)]
        nodes += [started.result() for started in starts if not started.exception()]
        for started in starts:
            started.result()  # raises a failure only now, so that the other nodes are killed
        if in_sync:
            wait_until(lambda: all(node.is_ready() for node in nodes), what="ready nodes")
            wait_until(lambda: are_in_sync(nodes), what="a cluster in sync")
        yield nodes
    finally:
        for node in nodes:
            node.kill()


def are_in_sync(nodes: Sequence[RunningNode]) -> bool:
    """Returns whether each node reports that all other nodes have the same data as itself."""
    counts = [requests.get(f"{node.url}/peers", timeout=5).json()["agreeing"] for node in nodes]
    return counts == [len(nodes) - 1] * len(nodes)


def syncs_succeed(nodes: Sequence[RunningNode]) -> bool:
    """Returns whether each node's latest sync with each other node has succeeded.

    Unlike `are_in_sync`, this also holds during steady writes, when some renewals are always on their way.
    """
    counts = [requests.get(f"{node.url}/peers", timeout=5).json()["inSync"] for node in nodes]
    return counts == [len(nodes) - 1] * len(nodes)


def know_each_other(nodes_by_address: Mapping[str, RunningNode]) -> bool:
    """Returns whether each node has the peer addresses of all others in its membership, so that writes wait for them.

    A pod introduces itself before it turns ready. A node at a loopback address can't, so its peers must find it in DNS.
    `are_in_sync` doesn't show that they have, because it also counts a node that only calls them.
    """
    for address, node in nodes_by_address.items():
        report = requests.get(f"{node.url}/peers", timeout=5).json()
        known = {address, *report["notHeard"], *(peer["address"] for peer in report["peers"])}
        if not known.issuperset(nodes_by_address):
            return False
    return True


def have_equal_stores(nodes: Sequence[RunningNode], entries: int) -> Callable[[], bool]:
    """Returns a condition for `wait_until`: all nodes have the same fingerprint and exactly `entries` entries."""

    def condition() -> bool:
        stats = [node.stats() for node in nodes]
        return {(stat["entries"], stat["fingerprint"]) for stat in stats} == {(str(entries), stats[0]["fingerprint"])}

    return condition


class BackgroundWrites:
    """A background thread that writes new keys to the nodes, round robin, until the end of the `with` block."""

    def __init__(self, nodes: Sequence[RunningNode], prefix: str = "key", pause: float = 0.0) -> None:
        """`pause` is the number of seconds between two writes. Without it, they keep a core busy."""
        self._nodes = nodes
        self._prefix = prefix
        self._pause = pause
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.count = 0

    def _run(self) -> None:
        while not self._stop.wait(self._pause):
            node = self._nodes[self.count % len(self._nodes)]
            assert node.put(f"{self._prefix}-{self.count}", b"value") == 201
            self.count += 1

    def __enter__(self) -> BackgroundWrites:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join(20)

    def wait_for_more(self, count: int = 20) -> None:
        """Waits until `count` more background writes have succeeded."""
        target = self.count + count
        wait_until(lambda: self.count >= target, what="more writes")


def authentication_failures(nodes: Sequence[RunningNode]) -> list[str]:
    """Returns the nodes' log lines about rejected peers and unusable credentials.

    The log suppresses repeats but always has the first line of each kind, so an empty result means no such failure.
    """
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


def start_node(port: int, peers: list[int], root: Path, *flags: str, python_flags: Sequence[str] = ()) -> RunningNode:
    """Starts the code in `root` as a node with the peer port `port`, which gossips quickly with the given ports."""
    return RunningNode(
        peers_flag(peers), "--gossip-interval=0.1", *flags, root=root, peer_port=port, python_flags=python_flags
    )
