"""A rolling update of three pods, while the requests of logged-in users go from pod to pod."""

import random
import time
from concurrent.futures import ThreadPoolExecutor
from threading import Event, Lock

from tests.support.netns.network import Confirmed, HostNode, Network
from tests.support.nodes import wait_until

PODS = 3
RECENT = 50


class Visits:
    """Writes sessions with `wait=all`, each at one pod, and reads them at another one at once.

    A context manager: this goes on until the end of the `with` block.
    """

    def __init__(self, nodes: list[HostNode]) -> None:
        self.writes: list[Confirmed] = []
        self.missing: set[str] = set()
        """Sessions that a pod didn't have, although the write was confirmed."""
        self._confirmed: list[str] = []
        self._nodes = nodes.copy()
        """Those that get traffic, the newest last."""
        self._lock = Lock()
        self._end = Event()
        self._thread = ThreadPoolExecutor(1)
        self._outcome = self._thread.submit(self._run)

    def __enter__(self) -> "Visits":
        return self

    def __exit__(self, *error: object) -> None:
        self._end.set()
        self._thread.shutdown()
        self._outcome.result()

    def add(self, node: HostNode) -> None:
        """Send traffic to a new pod from the moment when it answers reads."""
        wait_until(lambda: node.get("key"), 60, "a pod with a copy of the map")
        self._read(node)
        with self._lock:
            self._nodes.append(node)

    def remove_oldest(self) -> HostNode:
        """Send no more traffic to the oldest pod. Return its node when its last visit is over."""
        with self._lock:
            return self._nodes.pop(0)

    def _run(self) -> None:
        while not self._end.wait(0.002):  # without a pause, other threads might never get the lock
            with self._lock:
                self._visit(f"session-{len(self.writes)}")

    def _visit(self, key: str) -> None:
        # The newest pod gets every other read, because it is the most likely to miss something.
        reader = self._nodes[-1] if len(self.writes) % 2 else random.choice(self._nodes)
        write = random.choice([node for node in self._nodes if node is not reader]).put_confirmed(key)
        self.writes.append(write)
        if write.enough:
            self._confirmed.append(key)
        self._read(reader)

    def _read(self, node: HostNode) -> None:
        recent = self._confirmed[-RECENT:]
        lines = (node.get("key", *recent) or b"").decode().splitlines()
        self.missing |= {*recent} - {line.partition("=")[0] for line in lines}


def roll_out(network: Network, seconds: float) -> Visits:
    """Replace the pods one by one, with this time before and after each start. Return all visits.

    The network needs six hosts. As in Kubernetes, DNS caches answers for 30 s. So DNS doesn't show new pods to the old
    ones yet, and still shows pods that have gone to the new ones.
    """

    def start(host: int) -> HostNode:
        return network.node(host, {"GOSSIP_INTERVAL": "1", "MY_POD_IP": network.address(host)})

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
