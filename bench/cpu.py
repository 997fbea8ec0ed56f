"""Measures the CPU that each pod needs for a steady load of writes, for the table in `docs/operate/sizing.md`.

One client sends evenly spaced `SETEX` commands of 300 bytes to all nodes in turn. Each figure is the CPU of an average
node in percent of a core, as the median of the runs. "Overloaded" means that the client fell behind, because it waits
for each reply and all nodes share this machine's cores. In the last columns, 8 clients at one node write as fast as
they can.
"""

from statistics import median

from bench import servers
from bench.common import add_run_options, argument_parser, machine, print_cells, print_table_head
from bench.measurement import Load, cores_at_rate, measure_runs
from bench.workloads import redis

BUSY_CLIENTS = 8


def measure_cluster(size: int, wait: str, rates: list[int], runs: int, seconds: float, has_tls: bool) -> list[str]:
    """Starts `size` nodes with this `REDIS_WAIT`, and returns the figures of their row."""
    workload, cells = redis.setex(), []
    with servers.cluster(size, f"--redis-wait={wait}", has_tls=has_tls) as cluster:
        for rate in rates:
            figures = [cores_at_rate(cluster, workload, rate, seconds) for _ in range(runs)]
            valid = [100 * cores / size for cores in figures if cores is not None]
            cells.append(f"{median(valid):.1f}" if 2 * len(valid) > runs else "overloaded")
        busy = measure_runs(cluster, workload, Load(BUSY_CLIENTS), runs, seconds)
    return [*cells, f"{busy.per_second:,.0f}", f"{busy.per_second * busy.cpu_micros / 1e4 / size:.1f}"]


def main(arguments: list[str]) -> None:
    parser = argument_parser("cpu", __doc__)
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 8, 32], help="default 3 8 32")
    parser.add_argument(
        "--rates", type=int, nargs="+", default=[0, 10, 100, 500], help="writes per second; default 0 10 100 500"
    )
    parser.add_argument("--waits", nargs="+", default=["all", "0"], help="values of REDIS_WAIT; default all 0")
    parser.add_argument("--tls", action="store_true", help="with TLS between the nodes")
    add_run_options(parser, runs=3, seconds=2)
    options = parser.parse_args(arguments)
    print(machine())
    rates = [f"{rate:,} writes/s" for rate in options.rates]
    print_table_head(["`REDIS_WAIT`"], ["pods", *rates, f"writes/s of {BUSY_CLIENTS} clients", "at that rate"])
    for wait in options.waits:
        for size in options.nodes:
            cells = measure_cluster(size, wait, options.rates, options.runs, options.seconds, options.tls)
            print_cells(f"`{wait}`", size, *cells)
