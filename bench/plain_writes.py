"""Compares the CPU of the original API with that of another version: `PUT /map?k=<key>`, without a TTL or a wait.

One client sends evenly spaced writes of 100 bytes to all nodes in turn. At a low rate, each write travels alone and
wakes every node; at a high rate, nodes push batches. Both versions run at the same time, and get the load in turns, in
alternating order. CPU is summed over all nodes of the measured cluster, and each figure is the median of the runs. The
ratio compares each run with the other version's run next to it, because a machine's speed drifts.

"Overloaded" means that the client fell behind in half of the runs or more. The target is relative to release 0.5.0.
"""

import tempfile
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from bench import servers, workloads
from bench.common import add_run_options, argument_parser, machine, print_cells, print_table_head, verdict
from bench.measurement import WARM_UP_SECONDS, cores_at_rate
from tests.support.nodes import ROOT
from tests.support.releases import RELEASES

MAX_CPU_RATIO = 1.1


def compare_at_rate(clusters: list[servers.Cluster], per_second: int, runs: int, seconds: float) -> list[str]:
    """Measures this checkout's cluster and the other version's in turns, and returns the table cells."""
    turns = [(cluster, workloads.http_plain_put()) for cluster in clusters]
    for cluster, workload in turns:
        cores_at_rate(cluster, workload, per_second, min(seconds, WARM_UP_SECONDS))
    pairs = []
    for _ in range(runs):
        cores = {cluster: cores_at_rate(cluster, workload, per_second, seconds) for cluster, workload in turns}
        if None not in cores.values():
            pairs.append([cores[cluster] for cluster in clusters])
        turns.reverse()
    if 2 * len(pairs) <= runs:
        return ["overloaded", "", "", ""]
    ratio = median(this / other for this, other in pairs)
    medians = (f"{median(column):.3f}" for column in zip(*pairs, strict=True))
    return [*medians, f"{ratio:.2f}", verdict(ratio <= MAX_CPU_RATIO)]


def main(arguments: list[str]) -> None:
    parser = argument_parser("plain-writes", __doc__)
    parser.add_argument(
        "other", nargs="?", default=RELEASES["0.5.0"], help="a git revision, or a folder with gossipcar.py; default 0.5"
    )
    parser.add_argument("--nodes", type=int, default=8, help="default 8")
    parser.add_argument("--rates", type=int, nargs="+", default=[80, 1000], help="writes per second; default 80 1000")
    add_run_options(parser, runs=15, seconds=2)
    options = parser.parse_args(arguments)
    with tempfile.TemporaryDirectory() as scratch, ExitStack() as stack:
        roots = ROOT, servers.find_code(options.other, Path(scratch))
        clusters = [stack.enter_context(servers.cluster(options.nodes, root=root)) for root in roots]
        print(f"{machine()}; {options.nodes} nodes of this checkout beside {options.other}")
        print_table_head([], ["writes/s", "cores", "other", "CPU ratio", f"at most {MAX_CPU_RATIO:g}"])
        for rate in options.rates:
            print_cells(f"{rate:,}", *compare_at_rate(clusters, rate, options.runs, options.seconds))
