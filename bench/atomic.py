"""Measures atomic commands under contention, on nodes with a peer secret. `features` has the uncontended ones.

- hot-key: 1 or 8 clients at each node increment the same field of a hash. The field must count each success. If nodes
  take fair turns, their shares of the successes are equal.
- slow-pod: one of three nodes is stopped for 80 of each 100 ms, while all three get 60 requests/s in total for one key.
  Latencies are those of the two healthy nodes' clients; errors are those of all clients.
- counters: 200 `INCR`/s in total for one key, over 3 and 8 nodes, with and without atomic counters.

The parts slow-pod and counters are open loops: requests arrive at random times, and a slow reply delays no later
request. Their runs last four times `--seconds`, and their percentiles cover the replies of all runs, errors included.
In the part hot-key, latency, throughput and CPU are medians of the runs. CPU per operation is summed over all nodes.
Scripts need the extra `lupa`.
"""

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from statistics import median

from bench import servers
from bench.common import (
    add_run_options,
    argument_parser,
    machine,
    percentile_99,
    print_cells,
    print_table_head,
    verdict,
)
from bench.load import BadReply
from bench.measurement import WARM_UP_SECONDS, Figures, Load, measure_runs
from bench.workloads import redis
from bench.workloads.checks import integer_or_error_reply
from bench.workloads.data import VALUE_BYTES
from tests.support.open_loop import Reply, run_open_loop
from tests.support.resp import connected, encode
from tests.support.slow_pod import rate_limit_request, run_beside_slow_pod

NODES = 3
SETEX = "`SETEX`, waits for all pods"
MAX_SLOW_POD_RATIO = 3
"""Target for the median latency beside a slow pod, as a multiple of the median of a waiting `SETEX`."""
OPEN_LOOP_FACTOR = 4
"""Duration of an open-loop run, as a multiple of `--seconds`. A backlog takes seconds to build up."""
INCREMENTS_PER_SECOND = 200
LOCAL_COUNTERS_FLAG = "--atomic-counters=off"

FIGURE_COLUMNS = ["operations/s", "median, ms", "p99, ms", "CPU per operation, µs"]


def figure_cells(figures: Figures) -> list[str]:
    """Returns the cells for `FIGURE_COLUMNS`."""
    latencies = f"{figures.median_ms:.2f}", f"{figures.p99_ms:.2f}"
    return [f"{figures.per_second:,.0f}", *latencies, f"{figures.cpu_micros:,.0f}"]


def runs_scripts() -> bool:
    """Returns whether a node with default settings runs Lua scripts. If not, prints a note."""
    with servers.cluster(1) as cluster, connected(cluster.nodes[0].redis_port) as client:
        if client.ask("EVAL", "return 1", 0) == 1:
            return True
    print("The nodes refuse scripts (they need the extra `lupa`), so the table has no rows for scripts.")
    return False


class SuccessCount:
    """Counts the successful increments of all runs, including the warm-up."""

    def __init__(self) -> None:
        self.successes = 0

    def is_complete(self, reply: bytes) -> bool:
        """Returns whether the bytes are a whole reply, and counts the reply if it is an integer."""
        is_complete = integer_or_error_reply(reply)
        if is_complete and reply.startswith(b":"):
            self.successes += 1
        return is_complete


def measure_hot_key(runs: int, seconds: float) -> None:
    """Prints the figures of `HINCRBY` on one key from all nodes. Raises `BadReply` if an increment is lost."""
    load_columns = "nodes that increment one key", "clients at each"
    print_table_head([], [*load_columns, *FIGURE_COLUMNS, "errors", "of commands", "successes by node, %"])
    for size in (NODES, 8):
        count = SuccessCount()
        workload = redis.hot_key()._replace(is_complete=count.is_complete)
        with servers.cluster(size) as cluster:
            for clients in (1, 8):
                load = Load(clients, at_all_processes=True)
                figures = measure_runs(cluster, workload, load, runs, seconds)
                with connected(cluster.nodes[0].redis_port) as client:
                    total = client.ask("HINCRBY", "hot", "count", 0)
                if not isinstance(total, int) or total < count.successes:
                    raise BadReply(f"{count.successes} increments succeeded, but the field is {total!r}")
                successes = sum(figures.operations_by_port)
                shares = " ".join(f"{100 * operations / successes:.0f}" for operations in figures.operations_by_port)
                commands = f"{successes + figures.errors:,}"
                print_cells(size, clients, *figure_cells(figures), figures.errors, commands, shares)


def open_loops_interleaved(
    loops: dict[str, Callable[[float, int], list[Reply]]], runs: int, seconds: float
) -> dict[str, list[Reply]]:
    """Returns the replies of all runs of each open loop, by label. A loop is a function of (seconds, seed).

    After a warm-up, the loops take turns in alternating order, and get the same times of arrival.
    """
    replies: dict[str, list[Reply]] = {label: [] for label in loops}
    turns = list(loops.items())
    for _, loop in turns:
        loop(min(seconds, WARM_UP_SECONDS), 0)
    for seed in range(1, runs + 1):
        for label, loop in turns:
            replies[label] += loop(OPEN_LOOP_FACTOR * seconds, seed)
        turns.reverse()
    return replies


def median_ms(replies: Sequence[Reply]) -> float:
    """Returns the median latency of the replies."""
    return median(reply.seconds for reply in replies) * 1e3


def latency_cells(replies: Sequence[Reply]) -> list[str]:
    """Returns the cells for the median and the p99 of the replies' latencies, in milliseconds."""
    return [f"{median_ms(replies):,.1f}", f"{percentile_99([reply.seconds for reply in replies]) * 1e3:,.1f}"]


def measure_slow_pod(runs: int, seconds: float) -> None:
    """Prints latencies and errors of commands on one key beside a slow pod, and each median relative to `SETEX`."""
    # With a TTL under a minute, writing the same bytes again is no renewal, and so waits for all pods.
    requests = {SETEX: encode("SETEX", "session", 30, "v" * VALUE_BYTES)}
    if runs_scripts():
        requests["`EVAL` of a rate limiter"] = rate_limit_request("limit")
    requests["`INCR`"] = encode("INCR", "counter")
    target_columns = "median ratio to `SETEX`", f"at most {MAX_SLOW_POD_RATIO}, no errors"
    print_table_head(["command beside a slow pod"], ["median, ms", "p99, ms", "errors", "of commands", *target_columns])
    with servers.cluster(NODES) as cluster:
        loops = {label: partial(run_beside_slow_pod, cluster.nodes, request) for label, request in requests.items()}
        results = open_loops_interleaved(loops, runs, seconds)
    slow_port = cluster.nodes[-1].redis_port
    healthy = {label: [reply for reply in replies if reply.port != slow_port] for label, replies in results.items()}
    for label, replies in results.items():
        errors = sum(reply.is_error for reply in replies)
        ratio = median_ms(healthy[label]) / median_ms(healthy[SETEX])
        target = "" if label == SETEX else verdict(ratio <= MAX_SLOW_POD_RATIO and not errors)
        print_cells(label, *latency_cells(healthy[label]), errors, f"{len(replies):,}", f"{ratio:.2f}", target)


def measure_counters(runs: int, seconds: float) -> None:
    """Prints the latencies of `INCR` on one key from all nodes, with atomic counters and with local counters."""
    settings: dict[str, list[str]] = {"default": [], f"`{LOCAL_COUNTERS_FLAG}`": [LOCAL_COUNTERS_FLAG]}
    print_table_head(["settings for `INCR` of one key"], ["nodes", "median, ms", "p99, ms", "errors", "of commands"])
    for size in (NODES, 8):
        with ExitStack() as stack:
            loops = {}
            for label, flags in settings.items():
                ports = stack.enter_context(servers.cluster(size, *flags)).ports["redis"]
                loops[label] = partial(run_open_loop, ports, encode("INCR", "counter"), INCREMENTS_PER_SECOND)
            results = open_loops_interleaved(loops, runs, seconds)
        for label, replies in results.items():
            errors = sum(reply.is_error for reply in replies)
            print_cells(label, size, *latency_cells(replies), errors, f"{len(replies):,}")


PARTS = {
    "hot-key": measure_hot_key,
    "slow-pod": measure_slow_pod,
    "counters": measure_counters,
}


def main(arguments: list[str]) -> None:
    parser = argument_parser("atomic", __doc__)
    add_run_options(parser, runs=5, seconds=1)
    parser.add_argument("--only", choices=PARTS, help="measure only this part")
    options = parser.parse_args(arguments)
    print(machine())
    for name, measure_part in PARTS.items():
        if options.only in (None, name):
            measure_part(options.runs, options.seconds)
