"""Measures how the cost of a `SETEX` that waits for all pods grows with the size of the cluster.

One closed-loop client writes at one node, the writer. All nodes are real processes, and share this machine's cores, so
the latency in a large cluster is higher than with a machine for each pod.

The *lag* is the time until all nodes have an HTTP write that doesn't wait, on a quiet cluster, polls included.

As in the install, the nodes have a peer secret and find each other by DNS, which needs dnsmasq. They start one by one,
and DNS lists only those that have started. On a few cores, a hundred nodes that start together, or that keep calling
missing peers, leave each other too little CPU to answer in time.

The writer's new TCP connections are counted in its own process, by Python's audit event `socket.connect`, because the
counters in /proc/net cover all processes together. The count includes the writer's syncs and DNS lookups by TCP.
"""

import math
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from ipaddress import ip_address
from pathlib import Path
from statistics import median

from bench import count_connects, servers
from bench.common import add_run_options, argument_parser, machine, print_cells, print_table_head
from bench.load import BadReply
from bench.measurement import Load, measure, medians
from bench.workloads import redis
from tests.support.dns_server import NO_DNSMASQ, Dnsmasq, find_dnsmasq
from tests.support.load import Client
from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports

SERVICE = "peers.test"
DNS_TTL_SECONDS = 30
"""Many clusters cache DNS answers for this long."""


@contextmanager
def scaled_out(size: int, tally: Path) -> Iterator[servers.Cluster]:
    """Runs `size` nodes, each at its own loopback address. The first one counts its connections in the file `tally`."""
    (peer_port,) = free_ports(1)
    hosts = [ip_address("127.0.0.2") + number for number in range(size)]
    with servers.secret_file() as secret, Dnsmasq(secret.parent) as dns, ExitStack() as stack:
        dns.run(ttl=DNS_TTL_SECONDS)
        nodes: list[RunningNode] = []
        for host in hosts:
            dns.hosts(*(f"{listed} {SERVICE}" for listed in hosts if listed <= host))
            counting = () if nodes else (count_connects.__file__, str(tally))
            node = RunningNode(
                f"--service-dns-name={SERVICE}",
                f"--peer-host={host}",
                f"--my-pod-ip={host}",
                f"--peer-secret-file={secret}",
                "--bootstrap-policy=strict",
                "--redis-port=0",
                peer_port=peer_port,
                python_flags=(*dns.python_flags, *counting),
            )
            nodes.append(stack.enter_context(node))
            node.health_url = node.peer_url = f"http://{host}:{peer_port}"
            wait_until(node.is_ready, servers.SETTLE_SECONDS, what=f"node {len(nodes)} to be ready", pause=0.1)
        cluster = servers.Cluster(nodes)
        cluster.wait_until_formed(writers=size)  # a push reaches only the nodes that its relays know
        yield cluster


def lag_ms(clients: Sequence[Client], key: str) -> float:
    """Writes a new key with the first client, and returns the time until all clients can read it."""
    time.sleep(0.05)  # A node that gets over 40 such writes a second sends them in batches.
    if not clients[0].put(key, "v"):
        raise BadReply("a write has failed")
    start, missing = time.perf_counter(), clients
    while missing := [client for client in missing if not client.get(key)]:
        time.sleep(0.001)
    return (time.perf_counter() - start) * 1000


def measure_cluster(size: int, runs: int, seconds: float) -> list[str]:
    """Starts a cluster of `size` nodes, and returns the figures of its table row."""
    workload, load = redis.setex(), Load(clients=1)
    with tempfile.NamedTemporaryFile() as tally_file:
        tally = Path(tally_file.name)
        with scaled_out(size, tally) as cluster:
            # The warm-up has no setup, because a bulk load at 128 nodes overloads a few cores.
            measure(cluster, workload, load, seconds)
            connects_before = tally.stat().st_size
            results = [measure(cluster, workload, load, seconds) for _ in range(runs)]
            connects = tally.stat().st_size - connects_before
            clients = [*map(Client, cluster.nodes)]
            lags = [lag_ms(clients, f"lag{number}") for number in range(math.ceil(10 * runs * seconds))]
    figures = medians(results)
    return [
        f"{figures.per_second:,.0f}",
        f"{figures.median_ms:.2f}",
        f"{figures.p99_ms:.2f}",
        f"{figures.first_cpu_micros:,.0f}",
        f"{figures.cpu_micros:,.0f}",
        f"{connects / sum(result.operations for result in results):.3f}",
        f"{median(lags):.1f}",
    ]


def main(arguments: list[str]) -> None:
    parser = argument_parser("scale", __doc__)
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 8, 16, 32, 64], help="default 3 8 16 32 64")
    add_run_options(parser, runs=3, seconds=2)
    options = parser.parse_args(arguments)
    if not find_dnsmasq():
        raise SystemExit(NO_DNSMASQ)
    print(machine())
    print("CPU and connections are per write. Connections are the writer's `socket.connect` audit events.")
    cpu = "writer's CPU, µs", "all nodes' CPU, µs"
    print_table_head([], ["nodes", "writes/s", "median, ms", "p99, ms", *cpu, "new connections", "median lag, ms"])
    all_valid = True
    for size in options.nodes:
        try:
            print_cells(size, *measure_cluster(size, options.runs, options.seconds))
        except BadReply as error:
            print_cells(size, f"FAILED: {error}")
            all_valid = False
    if not all_valid:
        raise SystemExit(1)
