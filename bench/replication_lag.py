"""Measures how long writes take to reach all nodes of a cluster.

    python bench/replication_lag.py [--nodes 8 32] [FLAGS OF THE NODES]

All nodes are real processes on loopback. First, single writes are made at each node in turn, and all nodes are polled
until they have the value. Then one of eight nodes gets 2,000 writes per second, and the lag of the others is measured.
"""

import argparse
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from bench.common import PacedWrites, percentile_99, verdict
from gossip.commands.demo.nodes import free_ports
from tests.support.load import Client
from tests.support.nodes import RunningNode, wait_until

TARGETS = {8: (40.0, 400.0), 32: (150.0, 1500.0)}
"""The median and the maximum in milliseconds, by number of nodes."""
MAX_TRANSFERS = 1.5
"""Entries that a node receives for each write."""
MAX_LAG_MS = 1000.0
MAX_GET_P99_MS = 10.0


class Cluster:
    """Nodes that are each other's peers, with a client for each."""

    def __init__(self, stack: ExitStack, size: int, *flags: str) -> None:
        ports = free_ports(size)
        peers = "--peers=" + ",".join(f"127.0.0.1:{port}" for port in ports)
        self.nodes = [stack.enter_context(RunningNode(peers, *flags, peer_port=port)) for port in ports]
        self.clients = [Client(node) for node in self.nodes]
        wait_until(self._pushes_reach_all, seconds=120, what="a cluster that pushes writes")

    def _pushes_reach_all(self) -> bool:
        """Return whether ten writes in a row arrive sooner than any gossip round would bring them."""
        return all(self.seconds_to_all(f"warmup{number}") < 0.5 for number in range(10))

    def seconds_to_all(self, key: str, writer: int = 0) -> float:
        """Write at one node, and return the seconds until all nodes have the value."""
        assert self.clients[writer].put(key, "v")
        start = time.perf_counter()
        missing = self.clients
        while missing := [client for client in missing if not client.get(key)]:
            time.sleep(0.001)
        return time.perf_counter() - start

    def entries_received(self) -> int:
        return sum(int(node.stats()["nEntriesIn"]) for node in self.nodes)


def single_writes(size: int, writes: int, flags: list[str]) -> str:
    """Return the table's row for a cluster of this size."""
    with ExitStack() as stack:
        cluster = Cluster(stack, size, *flags)
        before = cluster.entries_received()
        lags = []
        for number in range(writes):
            time.sleep(0.02)
            lags.append(cluster.seconds_to_all(f"key{number}", writer=number % size) * 1000)
        transfers = (cluster.entries_received() - before) / size / writes
    typical, worst = TARGETS.get(size, (float("inf"), float("inf")))
    met = verdict(median(lags) <= typical and max(lags) <= worst and transfers <= MAX_TRANSFERS)
    return (
        f"| {size} | {median(lags):.1f} | {typical:g} | {max(lags):.1f} | {worst:g} "
        f"| {transfers:.2f} | {MAX_TRANSFERS:g} | {met} |"
    )


def steady_writes(per_second: int, seconds: float, flags: list[str]) -> str:
    """Return the table's row for eight nodes, one of which gets writes at this rate."""
    with ExitStack() as stack:
        cluster = Cluster(stack, 8, *flags)
        latencies, lags = [], []
        start = time.perf_counter()
        with PacedWrites(Client(cluster.nodes[0]), per_second) as writes:
            while time.perf_counter() - start < seconds:
                for client in cluster.clients[1:]:
                    sent = time.perf_counter()
                    written = float(client.get("now") or start)
                    now = time.perf_counter()
                    latencies.append((now - sent) * 1000)
                    lags.append((now - written) * 1000)
                time.sleep(0.005)
        rate = writes.count / seconds
    p99 = percentile_99(latencies)
    met = verdict(max(lags) <= MAX_LAG_MS and p99 <= MAX_GET_P99_MS)
    return (
        f"| {rate:,.0f} | {median(lags):.0f} | {max(lags):.0f} | {MAX_LAG_MS:g} "
        f"| {p99:.1f} | {MAX_GET_P99_MS:g} | {met} |"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", type=int, nargs="*", default=[8, 32], help="cluster sizes; default 8 32")
    parser.add_argument("--writes", type=int, default=200, help="single writes for each size; default 200")
    parser.add_argument("--rate", type=int, default=2000, help="steady writes per second; 0 for none")
    parser.add_argument("--seconds", type=float, default=10.0, help="duration of the steady writes; default 10")
    options, flags = parser.parse_known_args()
    if options.nodes:
        print("| nodes | median ms | target | maximum ms | target | entries received per write | target | |")
        print("| ---: | ---: | ---: | ---: | ---: | ---: | ---: | --- |")
    for size in options.nodes:
        print(single_writes(size, options.writes, flags), flush=True)
    if options.rate:
        print("\n| writes/s at one of 8 nodes | lag, median ms | maximum ms | target | GET p99 ms | target | |")
        print("| ---: | ---: | ---: | ---: | ---: | ---: | --- |")
        print(steady_writes(options.rate, options.seconds, flags))


if __name__ == "__main__":
    main()
