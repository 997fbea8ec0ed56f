"""Checks that an old node costs what a new one costs. Exits with status 1 if it costs over 1.25 times as much.

Each workload runs on three nodes with a peer secret, whose wall clock jumps from hour to hour. After each hour a pod is
replaced, and the new node copies the map. The first node is never replaced. A row compares:

- the resident memory of the first node with that of the newest, each at its highest in the last two hours. A node keeps
  the memory of a map that was emptied, and uses it again;
- the last ten hours with the first ten: the map's highest bytes per key, the median CPU time of an INCR at all nodes,
  and the first node's median number of descriptors and threads. The CPU time is that of a lasting counter over that of
  a new counter, measured in turns, because a machine's speed varies from minute to minute.
"""

import statistics
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from bench.common import argument_parser, machine, print_cells, print_table_head, verdict
from tests.support.ageing.run import POLICIES, AgeingCluster, Hour
from tests.support.ageing.workloads import Cache, Counters, FillAndEmpty, Sessions, ShortLived, Transactions, Workload
from tests.support.nodes import ROOT
from tests.support.probes import MIB

MAX_RATIO = 1.25
COMPARED_HOURS = 10

WORKLOADS: dict[str, tuple[type[Workload], int, int]] = {
    "sessions": (Sessions, 250_000, 20),
    "cache": (Cache, 12_000, 20),
    "fill-and-empty": (FillAndEmpty, 40_000, 24),
    "counters": (Counters, 1000, 200),
    "transactions": (Transactions, 100, 20),
    "short-lived": (ShortLived, 1000, 20),
}
"""By name: a workload, its size per hour, and its hours."""


def ratios(hours: Sequence[Hour]) -> list[float]:
    """Returns the ratios of memory, bytes per key, CPU per INCR, and descriptors and threads."""
    first, last = hours[:COMPARED_HOURS], hours[-COMPARED_HOURS:]
    sizes = [bytes_per_key(some) for some in (first, last)]
    cpu = [statistics.median(hour.cpu_per_increment for hour in some) for some in (first, last)]
    handles = [statistics.median(hour.old_handles for hour in some) for some in (first, last)]
    old_memory, new_memory = peak_memory(hours)
    return [old_memory / new_memory, *(late / early for early, late in (sizes, cpu, handles))]


def peak_memory(hours: Sequence[Hour]) -> tuple[int, int]:
    """Returns the bytes of the oldest and of the newest node, each at its highest in the last two hours."""
    return max(hour.old_memory for hour in hours[-2:]), max(hour.new_memory for hour in hours[-2:])


def bytes_per_key(hours: Sequence[Hour]) -> float:
    """Returns the map's highest size per key, leaving out the hours in which the map was emptied."""
    most = max(hour.keys for hour in hours)
    return max(hour.map_bytes / hour.keys for hour in hours if hour.keys >= most / 2)


def main(arguments: list[str]) -> None:
    parser = argument_parser("ageing", __doc__)
    parser.add_argument("workloads", nargs="*", help=f"the workloads, by default all: {', '.join(WORKLOADS)}")
    parser.add_argument("--hours", type=int, help="by default 20 to 200, which take minutes")
    parser.add_argument("--scale", type=float, default=1, help="factor for the traffic of an hour; default 1")
    parser.add_argument("--policy", choices=POLICIES, default="volatile-lru")
    parser.add_argument("--root", type=Path, default=ROOT, help="folder with the nodes' code; default this checkout")
    options = parser.parse_args(arguments)
    if unknown := {*options.workloads} - {*WORKLOADS}:
        parser.error(f"there is no workload {unknown.pop()!r}; choose from: {', '.join(WORKLOADS)}")
    print(machine())
    columns = "hours", "writes", "old node", "new node", "memory", "bytes per key", "CPU per INCR", "handles", ""
    print_table_head(["workload"], columns)
    is_met = True
    for name in options.workloads or WORKLOADS:
        kind, size, default_hours = WORKLOADS[name]
        workload = kind(round(size * options.scale))
        with (
            tempfile.TemporaryDirectory() as folder,
            AgeingCluster(Path(folder), [workload], options.policy, options.root.resolve()) as cluster,
        ):
            hours = [*cluster.age(options.hours or default_hours, increments=100)]
        found = ratios(hours)
        memory = (f"{size / MIB:.0f} MiB" for size in peak_memory(hours))
        figures = (f"{ratio:.2f}" for ratio in found)
        print_cells(name, len(hours), f"{workload.writes:,}", *memory, *figures, verdict(max(found) <= MAX_RATIO))
        is_met = is_met and max(found) <= MAX_RATIO
    sys.exit(0 if is_met else 1)
