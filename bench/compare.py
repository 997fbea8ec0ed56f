"""Compares the CPU per operation of this checkout with that of another version, to within a few percent.

A machine's speed changes from one moment to the next. So a cluster of each version runs on the same single core, and
both get each request at the same moment. A sample is their CPU time during about 0.1 s, summed over their nodes. The
ratio is the median over the samples, and is below 1 if this checkout is cheaper. The interval holds the true median
with a probability of 95 percent.

Keys, values and headers are those of the headline benchmark. A row whose requests fail shows the error, and makes the
exit status 1. With the defaults, the comparison takes about three minutes.
"""

import math
import os
import select
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from itertools import groupby
from pathlib import Path
from statistics import median
from typing import NamedTuple

from bench import servers, workloads
from bench.common import argument_parser, machine, print_cells, print_table_head
from bench.load import REPLY_TIMEOUT_SECONDS, BadReply, Connection, Workload
from bench.measurement import cpu_seconds
from tests.support.nodes import ROOT

SAMPLE_SECONDS = 0.1
WARM_UP_SAMPLES = 3
BUSY_REQUESTS = 10
"""Requests that each of several clients sends in a step, each as soon as it has the previous reply."""


class Row(NamedTuple):
    """One line of the comparison."""

    name: str
    make_workload: Callable[[], Workload]
    clients: int = 1
    step_seconds: float = 0.0
    """If set, steps start at this interval, and go to all nodes in turn. Otherwise all go to the first node."""
    nodes: int = 3


ROWS = [
    Row("Redis GET", workloads.redis_get),
    Row("SETEX", workloads.redis_setex),
    Row("SETEX, 100 per second", workloads.redis_setex, step_seconds=0.01),
    Row("SETEX, 8 clients", workloads.redis_setex, clients=8),
    Row("SETEX of 10 kB", workloads.redis_setex_page),
    Row("SET NX", workloads.redis_set_nx),
    Row("SET NX, 8 clients", workloads.redis_set_nx, clients=8),
    Row("INCR", workloads.redis_incr_many_keys),
    Row("HTTP GET", workloads.http_get),
    Row("HTTP GET that accepts JSON", workloads.http_json_get),
    Row("HTTP PUT", workloads.http_put),
    Row("HTTP PUT, 100 per second", workloads.http_put, step_seconds=0.01),
    Row("HTTP PUT with wait=all", workloads.http_waiting_put),
    Row("HTTP PUT, 8 nodes, 80 per second", workloads.http_put, step_seconds=0.0125, nodes=8),
]


def run_step(connections: Sequence[Connection], requests: int) -> None:
    """Sends so many requests on each connection, one after the other. All connections start at the same moment."""
    left = dict.fromkeys(connections, requests)
    for connection in connections:
        connection.send()
    while left:
        readable, _, _ = select.select([*left], [], [], REPLY_TIMEOUT_SECONDS)
        if not readable:
            raise BadReply(f"no reply within {REPLY_TIMEOUT_SECONDS} s")
        for connection in readable:
            if connection.receive() is not None:
                left[connection] -= 1
                if left[connection]:
                    connection.send()
                else:
                    del left[connection]


def take_samples(row: Row, clusters: Sequence[servers.Cluster], count: int) -> list[list[float]]:
    """Returns the samples of a row. Each has the microseconds of CPU time per operation of each cluster."""
    loads = [row.make_workload() for _ in clusters]
    protocol, requests = loads[0].protocol, BUSY_REQUESTS if row.clients > 1 else 1
    samples, steps = [], 0

    def cpu() -> list[float]:
        return [sum(map(cpu_seconds, cluster.pids)) for cluster in clusters]

    for cluster in clusters:
        cluster.preload(protocol)
    with ExitStack() as stack:
        by_node = [
            [
                stack.enter_context(Connection(cluster.ports[protocol][node], workload))
                for _ in range(row.clients)
                for cluster, workload in zip(clusters, loads, strict=True)
            ]
            for node in range(row.nodes if row.step_seconds else 1)
        ]
        for _ in range(WARM_UP_SAMPLES + count):
            before, started, operations = cpu(), time.perf_counter(), 0
            while time.perf_counter() < started + SAMPLE_SECONDS:
                step_ends = time.perf_counter() + row.step_seconds
                connections = by_node[steps % len(by_node)]
                connections.reverse()  # each version is the first in every other step
                run_step(connections, requests)
                steps, operations = steps + 1, operations + requests * row.clients
                time.sleep(max(0.0, step_ends - time.perf_counter()))
            samples.append([(now - then) / operations * 1e6 for now, then in zip(cpu(), before, strict=True)])
    if unacked := sum(cluster.unacked_writes() for cluster in clusters):
        raise BadReply(f"{unacked:.0f} writes got too few acks in time")
    return samples[WARM_UP_SAMPLES:]


def compare_row(row: Row, clusters: Sequence[servers.Cluster], count: int) -> bool:
    """Measures this checkout's cluster and the other version's, and prints the row. Returns whether it is valid."""
    try:
        samples = take_samples(row, clusters, count)
    except BadReply as error:
        print_cells(row.name, f"FAILED: {error}")
        return False
    ratios = sorted(this / other for this, other in samples)
    outside = max(0, math.floor(count / 2 - math.sqrt(count)))  # the ranks of the sign test
    micros = (f"{median(column):,.0f}" for column in zip(*samples, strict=True))
    print_cells(row.name, *micros, f"{median(ratios):.2f}", f"{ratios[outside]:.2f} to {ratios[-1 - outside]:.2f}")
    return True


def main(arguments: list[str]) -> None:
    parser = argument_parser("compare", __doc__)
    parser.add_argument("other", help="a git revision, or a folder that contains gossipcar.py")
    parser.add_argument("--samples", type=int, default=60, help="samples for each row; default 60")
    parser.add_argument("--no-secret", action="store_true", help="run the nodes without a peer secret")
    parser.add_argument(
        "--only", action="append", metavar="SUBSTRING", help="measure only rows whose name contains this; repeatable"
    )
    options = parser.parse_args(arguments)
    rows = [row for row in ROWS if any(text.lower() in row.name.lower() for text in options.only or [""])]
    if not rows:
        wanted = " or ".join(map(repr, options.only))
        parser.error(f"no row contains {wanted}; the rows are:\n" + "\n".join(row.name for row in ROWS))
    if options.samples < 1:
        parser.error("--samples must be at least 1")
    print(f"{machine()}; this checkout beside {options.other}")
    os.sched_setaffinity(0, [max(os.sched_getaffinity(0))])  # the nodes inherit it
    valid = []
    with tempfile.TemporaryDirectory() as scratch:
        roots = ROOT, servers.find_code(options.other, Path(scratch))
        print_table_head(["workload"], ["CPU per operation, µs", "other", "ratio", "interval"])
        for nodes, group in groupby(rows, lambda row: row.nodes):
            with ExitStack() as stack:
                clusters = [
                    stack.enter_context(servers.cluster(nodes, root=root, has_secret=not options.no_secret))
                    for root in roots
                ]
                valid += [compare_row(row, clusters, options.samples) for row in group]
    if not all(valid):
        raise SystemExit(1)
