"""Compares the CPU per operation and the throughput of this checkout with those of another version.

Both versions run at the same time, and get the load in turns, in alternating order. Each figure is a median of the
runs. Each ratio is this checkout's figure divided by the other version's, so a lower CPU ratio is better. CPU is summed
over all nodes of the measured cluster, and includes replication. Keys and values are those of the headline benchmark.

Closed-loop clients connect to one node, unless the row says "at each node". Paced writes, such as "80/s", go to all
nodes in turn. `--only atomic` selects the atomic commands, and the non-atomic `SETEX` and `GET` as their controls. The
script needs the extra `lupa`.

A row whose requests fail shows the error, and makes the exit status 1. The exception is the hot key: its errors are
summed over the runs, and are not operations. With the defaults, the comparison takes about ten minutes.
"""

import secrets
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from bench import servers, workloads
from bench.common import add_run_options, argument_parser, machine, print_cells, print_table_head
from bench.load import BadReply, Workload
from bench.measurement import Load, measure_interleaved
from tests.support.nodes import ROOT

CLOSED_LOOP = (Load(clients=1), Load(clients=8))
EIGHT_CLIENTS = (Load(clients=8),)
PACED = (Load(per_second=80), Load(per_second=1000))


class Setup(NamedTuple):
    """The size and settings of a cluster. Rows with equal setups share one running cluster per version."""

    nodes: int
    has_secret: bool = False
    redis_waits: bool = True

    def flags(self, secret_file: Path) -> list[str]:
        """Returns the flags by which the nodes differ from the default settings."""
        flags = [f"--peer-secret-file={secret_file}"] if self.has_secret else []
        return flags if self.redis_waits else [*flags, "--redis-wait=0"]


class Row(NamedTuple):
    """One line of the comparison."""

    operation: str
    make_workload: Callable[[], Workload]
    setup: Setup
    load: Load

    @property
    def name(self) -> str:
        """The text in the row's first column, in which `--only` searches."""
        nodes = "lone node" if self.setup.nodes == 1 else f"{self.setup.nodes} nodes"
        return f"{self.operation}, {nodes}, {self.load}"


def all_rows() -> Iterator[Row]:
    """Yields the rows. Atomic rows come last in their setup, because they add and delete keys."""
    waiting_put = partial(workloads.http_put, wait_for_all=True)
    for operation, make_workload, setup, loads in (
        ("non-atomic waiting SETEX", workloads.redis_setex, Setup(3), CLOSED_LOOP),
        ("non-atomic Redis GET", workloads.redis_get, Setup(3), CLOSED_LOOP),
        ("HTTP PUT wait=all", waiting_put, Setup(3), CLOSED_LOOP),
        ("HTTP PUT no wait", workloads.http_put, Setup(3), CLOSED_LOOP),
        ("HTTP GET", workloads.http_get, Setup(3), CLOSED_LOOP),
        ("atomic SET NX", workloads.redis_set_nx, Setup(3), (*CLOSED_LOOP, Load(clients=50))),
        ("atomic INCR", workloads.redis_incr_many_keys, Setup(3), EIGHT_CLIENTS),
        ("atomic DEL", workloads.redis_del, Setup(3), EIGHT_CLIENTS),
        ("atomic HSET", workloads.redis_hset, Setup(3), EIGHT_CLIENTS),
        ("atomic EVAL of a rate limiter", workloads.redis_rate_limit, Setup(3), CLOSED_LOOP),
        ("atomic HINCRBY of a hot key", workloads.redis_hot_key, Setup(3), (Load(clients=8, at_all_processes=True),)),
        ("waiting SETEX", workloads.redis_setex, Setup(8), CLOSED_LOOP),
        ("HTTP PUT wait=all", waiting_put, Setup(8), CLOSED_LOOP),
        ("HTTP PUT no wait", workloads.http_put, Setup(8), PACED),
        ("waiting SETEX with secret", workloads.redis_setex, Setup(3, has_secret=True), CLOSED_LOOP),
        ("waiting SETEX with secret", workloads.redis_setex, Setup(8, has_secret=True), CLOSED_LOOP),
        ("SETEX", workloads.redis_setex, Setup(1), CLOSED_LOOP),
        ("SETEX no wait", workloads.redis_setex, Setup(3, redis_waits=False), CLOSED_LOOP),
        ("SETEX no wait", workloads.redis_setex, Setup(8, redis_waits=False), PACED),
    ):
        for load in loads:
            yield Row(operation, make_workload, setup, load)


def compare_row(row: Row, clusters: list[servers.Cluster], runs: int, seconds: float) -> bool:
    """Measures this checkout's cluster and the other version's, and prints the row. Returns whether it is valid."""
    subjects = [(cluster, row.make_workload()) for cluster in clusters]
    try:
        this, other = measure_interleaved(subjects, row.load, runs, seconds)
    except BadReply as error:
        print_cells(row.name, f"FAILED: {error}")
        return False
    cpu = f"{this.cpu_micros:,.1f}", f"{other.cpu_micros:,.1f}", f"{this.cpu_micros / other.cpu_micros:.2f}"
    throughput = f"{this.per_second:,.0f}", f"{other.per_second:,.0f}", f"{this.per_second / other.per_second:.2f}"
    print_cells(row.name, *cpu, *throughput, this.errors, other.errors)
    return True


def main(arguments: list[str]) -> None:
    parser = argument_parser("compare", __doc__)
    parser.add_argument("other", help="a git revision, or a folder that contains gossipcar.py")
    add_run_options(parser, runs=5, seconds=1)
    parser.add_argument(
        "--only", action="append", metavar="SUBSTRING", help="measure only rows whose name contains this; repeatable"
    )
    options = parser.parse_args(arguments)
    rows_by_setup: dict[Setup, list[Row]] = {}
    for row in all_rows():
        if any(text.lower() in row.name.lower() for text in options.only or [""]):
            rows_by_setup.setdefault(row.setup, []).append(row)
    if not rows_by_setup:
        wanted = " or ".join(map(repr, options.only))
        parser.error(f"no row contains {wanted}; the rows are:\n" + "\n".join(row.name for row in all_rows()))
    valid = []
    with tempfile.TemporaryDirectory() as scratch:
        roots = ROOT, servers.find_code(options.other, Path(scratch))
        secret_file = Path(scratch) / "secret"
        secret_file.write_text(secrets.token_hex(32))
        print(f"{machine()}; this checkout beside {options.other}")
        cpu_columns = "CPU per operation, µs", "other", "CPU ratio"
        print_table_head(["workload"], [*cpu_columns, "operations/s", "other", "throughput ratio", "errors", "other"])
        for setup, rows in rows_by_setup.items():
            with ExitStack() as stack:
                flags = setup.flags(secret_file)
                clusters = [stack.enter_context(servers.cluster(setup.nodes, *flags, root=root)) for root in roots]
                valid += [compare_row(row, clusters, options.runs, options.seconds) for row in rows]
    if not all(valid):
        raise SystemExit(1)
