"""Measures how long writes take to reach all nodes of a cluster.

All nodes are real processes on loopback. First, single writes go to each node in turn, and all nodes are polled until
they have the value. Then one of eight nodes gets 2,000 writes per second, and the lag of the other nodes is measured.
Unknown options are passed to the nodes.
"""

import time
from statistics import median

from bench import servers
from bench.common import PacedWrites, argument_parser, percentile_99, verdict
from tests.support.load import Client
from tests.support.nodes import RunningNode

TARGETS = {3: (40.0, 400.0), 8: (40.0, 400.0), 32: (150.0, 1500.0)}
"""Targets for the (median, maximum) lag of a single write in milliseconds, by number of nodes."""
MAX_TRANSFERS = 1.5
"""Target for the number of times that each node receives a write's entry, on average."""
MAX_LAG_MS = 1000.0
MAX_GET_P99_MS = 10.0


def seconds_to_all(clients: list[Client], key: str, writer: int) -> float:
    """Writes a new key with the client at index `writer`, and returns the seconds until all clients can read it."""
    assert clients[writer].put(key, "v")
    start = time.perf_counter()
    missing = clients
    while missing := [client for client in missing if not client.get(key)]:
        time.sleep(0.001)
    return time.perf_counter() - start


def entries_received(nodes: list[RunningNode]) -> int:
    """Returns the number of entries that all nodes together have received from peers."""
    return sum(int(node.stats()["nEntriesIn"]) for node in nodes)


def single_writes(size: int, writes: int, flags: list[str]) -> str:
    """Makes single writes in a cluster of `size` nodes, and returns the table row with their lag."""
    with servers.cluster(size, *flags) as cluster:
        clients = [Client(node) for node in cluster.nodes]
        before = entries_received(cluster.nodes)
        lags = []
        for number in range(writes):
            time.sleep(0.02)
            lags.append(seconds_to_all(clients, f"key{number}", writer=number % size) * 1000)
        transfers = (entries_received(cluster.nodes) - before) / size / writes
    median_target, maximum_target = TARGETS.get(size, (float("inf"), float("inf")))
    met = verdict(median(lags) <= median_target and max(lags) <= maximum_target and transfers <= MAX_TRANSFERS)
    return (
        f"| {size} | {median(lags):.1f} | {median_target:g} | {max(lags):.1f} | {maximum_target:g} "
        f"| {transfers:.2f} | {MAX_TRANSFERS:g} | {met} |"
    )


def steady_writes(per_second: int, seconds: float, flags: list[str]) -> str:
    """Writes steadily at one of eight nodes, and returns the table row with the others' lag and read latency."""
    with servers.cluster(8, *flags) as cluster:
        writer, *readers = (Client(node) for node in cluster.nodes)
        latencies, lags = [], []
        start = time.perf_counter()
        with PacedWrites(writer, per_second) as writes:
            while time.perf_counter() - start < seconds:
                for client in readers:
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


def main(arguments: list[str]) -> None:
    parser = argument_parser("replication-lag", __doc__)
    parser.add_argument("--nodes", type=int, nargs="*", default=[3, 8, 32], help="cluster sizes; default 3 8 32")
    parser.add_argument("--writes", type=int, default=200, help="single writes for each size; default 200")
    parser.add_argument("--rate", type=int, default=2000, help="steady writes per second; 0 for none")
    parser.add_argument("--seconds", type=float, default=10.0, help="duration of the steady writes; default 10")
    options, flags = parser.parse_known_args(arguments)
    if options.nodes:
        print("| nodes | median ms | target | maximum ms | target | entries received per write | target | |")
        print("| ---: | ---: | ---: | ---: | ---: | ---: | ---: | --- |")
    for size in options.nodes:
        print(single_writes(size, options.writes, flags), flush=True)
    if options.rate:
        print("\n| writes/s at one of 8 nodes | lag, median ms | maximum ms | target | GET p99 ms | target | |")
        print("| ---: | ---: | ---: | ---: | ---: | ---: | --- |")
        print(steady_writes(options.rate, options.seconds, flags))
