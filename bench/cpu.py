"""Measures the CPU that each pod needs for a steady load of writes, for the table in `docs/sizing.md`.

One client sends evenly spaced `SETEX` commands to all nodes in turn, with the keys and values of the headline
benchmark. Each figure is the CPU of an average node in percent of a core, as the median of the runs. "Overloaded" means
that the client fell behind, because it waits for each reply and all nodes share this machine's cores.
"""

import time
from statistics import median

from bench import servers, workloads
from bench.common import add_run_options, argument_parser, machine, print_cells, print_table_head
from bench.load import Workload, run_paced
from bench.measurement import cpu_seconds

MIN_RATE_FRACTION = 0.95
"""A run counts only if the client has sent at least this fraction of the writes that were due."""


def percent_per_node(cluster: servers.Cluster, workload: Workload, per_second: int, seconds: float) -> float | None:
    """Returns the CPU of an average node in percent of a core during one run, or None if the client fell behind."""
    start, cpu_before = time.perf_counter(), sum(map(cpu_seconds, cluster.pids))
    if not per_second:
        time.sleep(seconds)
    else:
        run = run_paced(cluster.ports[workload.protocol], workload, per_second, seconds)
        if len(run.latencies) < MIN_RATE_FRACTION * per_second * seconds:
            return None
    cpu = sum(map(cpu_seconds, cluster.pids)) - cpu_before
    return 100 * cpu / (time.perf_counter() - start) / len(cluster.pids)


def measure_cluster(size: int, wait: str, rates: list[int], runs: int, seconds: float) -> list[str]:
    """Starts `size` nodes with this `REDIS_WAIT`, and returns a table cell for each rate."""
    workload, cells = workloads.redis_setex(), []
    with servers.cluster(size, f"--redis-wait={wait}") as cluster:
        for rate in rates:
            percents = [percent_per_node(cluster, workload, rate, seconds) for _ in range(runs)]
            valid = [percent for percent in percents if percent is not None]
            cells.append(f"{median(valid):.1f}" if 2 * len(valid) > runs else "overloaded")
    return cells


def main(arguments: list[str]) -> None:
    parser = argument_parser("cpu", __doc__)
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 8, 32], help="default 3 8 32")
    parser.add_argument(
        "--rates", type=int, nargs="+", default=[0, 10, 100, 500], help="writes per second; default 0 10 100 500"
    )
    add_run_options(parser, runs=3, seconds=2)
    options = parser.parse_args(arguments)
    print(machine())
    print_table_head(["`REDIS_WAIT`"], ["pods", *(f"{rate:,} writes/s" for rate in options.rates)])
    for wait in ("all", "0"):
        for size in options.nodes:
            print_cells(f"`{wait}`", size, *measure_cluster(size, wait, options.rates, options.runs, options.seconds))
