"""Simulates a rolling update of three pods, while user sessions are written at one pod and read at another."""

import random
import time
from concurrent.futures import ThreadPoolExecutor
from threading import Event, Lock

from tests.support.netns.network import Confirmed, HostNode, Network
from tests.support.nodes import wait_until

PODS = 3
RECENT = 50


class Visits:
    """Background traffic: writes each session with `wait=all` at one pod, and immediately reads it at another pod.

    A context manager: the traffic continues until the end of the `with` block.
    """

    def __init__(self, nodes: list[HostNode]) -> None:
        self.writes: list[Confirmed] = []
        self.missing: set[str] = set()
        """Keys of sessions that a pod did not have, although all peers had acked the write."""
        self._confirmed: list[str] = []
        self._nodes = nodes.copy()
        """The nodes that currently receive traffic, ordered from oldest to newest."""
        self._lock = Lock()
        self._end = Event()
        self._thread = ThreadPoolExecutor(1)
        self._outcome = self._thread.submit(self._run)

    def __enter__(self) -> Visits:
        return self

    def __exit__(self, *error: object) -> None:
        self._end.set()
        self._thread.shutdown()
        self._outcome.result()

    def add(self, node: HostNode) -> None:
        """Waits until a new pod answers reads, checks that it has the recent sessions, and then sends traffic to it."""
        wait_until(lambda: node.get("key"), 60, "a pod with a copy of the map")
        self._read(node)
        with self._lock:
            self._nodes.append(node)

    def remove_oldest(self) -> HostNode:
        """Stops sending traffic to the oldest pod, and returns its node once the request in progress has finished."""
        with self._lock:
            return self._nodes.pop(0)

    def _run(self) -> None:
        # Sleep between visits, because otherwise other threads might never get the lock.
        while not self._end.wait(0.002):
            with self._lock:
                self._visit(f"session-{len(self.writes)}")

    def _visit(self, key: str) -> None:
        # The newest pod gets every second read, because it is the most likely to have missed a write.
        reader = self._nodes[-1] if len(self.writes) % 2 else random.choice(self._nodes)
        write = random.choice([node for node in self._nodes if node is not reader]).put_and_wait(key)
        self.writes.append(write)
        if write.enough:
            self._confirmed.append(key)
        self._read(reader)

    def _read(self, node: HostNode) -> None:
        recent = self._confirmed[-RECENT:]
        lines = (node.get("key", *recent) or b"").decode().splitlines()
        self.missing |= {*recent} - {line.partition("=")[0] for line in lines}


def roll_out(network: Network, seconds: float, **settings: str) -> Visits:
    """Replaces the pods one by one under traffic, waiting `seconds` before and after each start. Returns the visits.

    The network needs six hosts. As in Kubernetes, DNS answers are cached for 30 s, so old pods don't see the new pods
    in DNS yet, and new pods still see the removed ones. `settings` are further environment variables of the nodes.
    """

    def start(host: int) -> HostNode:
        return network.node(host, {"GOSSIP_INTERVAL": "1", "MY_POD_IP": network.address(host), **settings})

    network.dns.run(hosts=network.records(*range(PODS)), ttl=30)
    nodes = [start(host) for host in range(PODS)]
    wait_until(lambda: all(node.put_everywhere("key", b"value") == PODS - 1 for node in nodes), what="a cluster")
    with Visits(nodes) as visits:
        for host in range(PODS, 2 * PODS):
            time.sleep(seconds)
            network.dns.hosts(*network.records(*range(host + 1)))
            visits.add(start(host))
            time.sleep(seconds)
            old = visits.remove_oldest()
            network.vanish(old, old.stop)
        time.sleep(seconds)
    return visits
