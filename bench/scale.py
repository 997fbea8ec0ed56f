"""Measures how the cost of a `SETEX` that waits for all pods grows with the size of the cluster.

One closed-loop client writes at one node, the writer. All nodes are real processes with default settings, and share
this machine's cores, so the latency in a large cluster is higher than with a machine for each pod.

The writer's new TCP connections are counted in its own process, by Python's audit event `socket.connect`, because the
counters in /proc/net cover all processes together. The count includes the writer's gossip rounds, one per second.
"""

import tempfile
from pathlib import Path

from bench import count_connects, servers, workloads
from bench.common import add_run_options, argument_parser, machine, print_cells, print_table_head
from bench.load import BadReply
from bench.measurement import Load, measure, medians, warm_up


def measure_cluster(size: int, runs: int, seconds: float) -> list[str]:
    """Starts a cluster of `size` nodes, and returns the figures of its table row."""
    workload, load = workloads.redis_setex(), Load(clients=1)
    with tempfile.NamedTemporaryFile() as tally_file:
        tally = Path(tally_file.name)
        with servers.cluster(size, writers=1, first_python_flags=[count_connects.__file__, str(tally)]) as cluster:
            warm_up(cluster, workload, load, seconds)
            connects_before = tally.stat().st_size
            results = [measure(cluster, workload, load, seconds) for _ in range(runs)]
            connects = tally.stat().st_size - connects_before
    figures = medians(results)
    return [
        f"{figures.per_second:,.0f}",
        f"{figures.median_ms:.2f}",
        f"{figures.p99_ms:.2f}",
        f"{figures.first_cpu_micros:,.0f}",
        f"{figures.cpu_micros:,.0f}",
        f"{connects / sum(result.operations for result in results):.3f}",
    ]


def main(arguments: list[str]) -> None:
    parser = argument_parser("scale", __doc__)
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 8, 16, 32, 64], help="default 3 8 16 32 64")
    add_run_options(parser, runs=3, seconds=2)
    options = parser.parse_args(arguments)
    print(machine())
    print("CPU and connections are per write. Connections are the writer's `socket.connect` audit events.")
    print_table_head(
        [], ["nodes", "writes/s", "median, ms", "p99, ms", "writer's CPU, µs", "all nodes' CPU, µs", "new connections"]
    )
    all_valid = True
    for size in options.nodes:
        try:
            print_cells(size, *measure_cluster(size, options.runs, options.seconds))
        except BadReply as error:
            print_cells(size, f"FAILED: {error}")
            all_valid = False
    if not all_valid:
        raise SystemExit(1)
