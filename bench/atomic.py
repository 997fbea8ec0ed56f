"""Measures atomic commands on nodes with a peer secret.

- uncontended: commands on different keys at one of three nodes, taking turns with a `SETEX` that waits for all pods.
  `INCR` and `DEL` should cost no more CPU than `SET NX`. Keys and values are those of the headline benchmark.
- hot-key: 1 or 8 clients at each node increment the same field of a hash. The field must count each success. If nodes
  take fair turns, their shares of the successes are equal.
- slow-pod: one of three nodes is stopped for 80 of each 100 ms, while all three get 60 requests/s in total for one key.
  Latencies are those of the two healthy nodes' clients; errors are those of all clients.
- counters: 200 `INCR`/s in total for one key, over 3 and 8 nodes, with and without atomic counters.
- hashes: one client writes or reads one field of a hash, by the number of fields.
- memcached: one client's commands at one of three nodes, with the default `MEMCACHED_WAIT=all` and with 0.
- sorted-sets: the CPU, the memory and the delay of other clients, compared with the same work on a hash.

The parts slow-pod and counters are open loops: requests arrive at random times, and a slow reply delays no later
request. Their runs last four times `--seconds`, and their percentiles cover the replies of all runs, errors included.
In the other parts, latency, throughput and CPU are medians of the runs. CPU per operation is summed over all nodes.
Scripts need the extra `lupa`.
"""

import itertools
import random
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from statistics import median

from bench import servers, workloads
from bench.common import (
    add_run_options,
    argument_parser,
    machine,
    percentile_99,
    print_cells,
    print_table_head,
    verdict,
)
from bench.load import BadReply, Workload
from bench.measurement import WARM_UP_SECONDS, Figures, Load, measure_interleaved
from bench.sorted_sets import measure_sorted_sets
from tests.support.open_loop import Reply, run_open_loop
from tests.support.resp import connected, encode
from tests.support.slow_pod import rate_limit_request, run_beside_slow_pod

NODES = 3
SETEX = "`SETEX`, waits for all pods"
SET_NX = "`SET NX EX`"
NO_DEARER_THAN_SET_NX = ("`INCR`", "`DEL`")
"""The commands whose target is the CPU of `SET NX`."""
MAX_SLOW_POD_RATIO = 3
"""Target for the median latency beside a slow pod, as a multiple of the median of a waiting `SETEX`."""
OPEN_LOOP_FACTOR = 4
"""Duration of an open-loop run, as a multiple of `--seconds`. A backlog takes seconds to build up."""
INCREMENTS_PER_SECOND = 200
LOCAL_COUNTERS_FLAG = "--atomic-counters=off"
HASH_FIELDS = (10, 1_000, 10_000)
FIELD_VALUE_BYTES = 20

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


def measure_uncontended(runs: int, seconds: float) -> None:
    """Prints the figures of uncontended atomic commands, and their CPU relative to `SET NX`."""
    commands = {
        SETEX: workloads.redis_setex(),
        SET_NX: workloads.redis_set_nx(),
        "`HSET`": workloads.redis_hset(),
        "`INCR`": workloads.redis_incr_many_keys(),
        "`DEL`": workloads.redis_del(),
    }
    if runs_scripts():
        commands["`EVAL` that releases a lock"] = workloads.redis_release_lock()
    print_table_head(["command"], ["clients", *FIGURE_COLUMNS, "CPU ratio to `SET NX`", "at most 1"])
    for clients in (1, 8):
        with servers.cluster(NODES) as cluster:
            subjects = [(cluster, workload) for workload in commands.values()]
            results = dict(zip(commands, measure_interleaved(subjects, Load(clients), runs, seconds), strict=True))
        for label, figures in results.items():
            ratio = figures.cpu_micros / results[SET_NX].cpu_micros
            target = verdict(ratio <= 1) if label in NO_DEARER_THAN_SET_NX else ""
            print_cells(label, clients, *figure_cells(figures), f"{ratio:.2f}", target)


class SuccessCount:
    """Counts the successful increments of all runs, including the warm-up."""

    def __init__(self) -> None:
        self.successes = 0

    def is_complete(self, reply: bytes) -> bool:
        """Returns whether the bytes are a whole reply, and counts the reply if it is an integer."""
        is_complete = workloads.integer_or_error_reply(reply)
        if is_complete and reply.startswith(b":"):
            self.successes += 1
        return is_complete


def measure_hot_key(runs: int, seconds: float) -> None:
    """Prints the figures of `HINCRBY` on one key from all nodes. Raises `BadReply` if an increment is lost."""
    load_columns = "nodes that increment one key", "clients at each"
    print_table_head([], [*load_columns, *FIGURE_COLUMNS, "errors", "of commands", "successes by node, %"])
    for size in (NODES, 8):
        count = SuccessCount()
        workload = workloads.redis_hot_key()._replace(is_complete=count.is_complete)
        with servers.cluster(size) as cluster:
            for clients in (1, 8):
                load = Load(clients, at_all_processes=True)
                (figures,) = measure_interleaved([(cluster, workload)], load, runs, seconds)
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
    requests = {SETEX: encode("SETEX", "session", 30, "v" * workloads.VALUE_BYTES)}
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


def create_hash(port: int, field_count: int) -> dict[str, Workload]:
    """Writes a hash with this many fields, and returns `HSET` and `HGET` of its fields in random order, by name."""
    key = f"hash:{field_count}"
    fields = [f"field:{number:05}" for number in range(field_count)]
    with connected(port) as client:
        pairs = (word for field in fields for word in (field, "v" * FIELD_VALUE_BYTES))
        if (reply := client.ask("HSET", key, *pairs)) != field_count:
            raise BadReply(f"expected {field_count} new fields, got {reply!r}")
    random.Random(1).shuffle(fields)
    # Each write has a new value, because a write that changes nothing needs no replication.
    writes = (
        encode("HSET", key, field, f"{number:0{FIELD_VALUE_BYTES}}")
        for number, field in enumerate(itertools.cycle(fields))
    )
    reads = itertools.cycle([encode("HGET", key, field) for field in fields])
    header = b"$%d\r\n" % FIELD_VALUE_BYTES
    return {
        "`HSET`": Workload("redis", writes, workloads.fixed_reply(b":0\r\n"), is_write=True),
        "`HGET`": Workload("redis", reads, workloads.fixed_reply(header, len(header) + FIELD_VALUE_BYTES + 2)),
    }


def measure_hashes(runs: int, seconds: float) -> None:
    """Prints the figures of `HSET` and `HGET` of one field, for each size of hash."""
    print_table_head(["command"], ["fields", *FIGURE_COLUMNS])
    with servers.cluster(NODES) as cluster:
        rows = [
            (label, field_count, workload)
            for field_count in HASH_FIELDS
            for label, workload in create_hash(cluster.nodes[0].redis_port, field_count).items()
        ]
        results = measure_interleaved([(cluster, workload) for *_, workload in rows], Load(), runs, seconds)
    for (label, field_count, _), figures in zip(rows, results, strict=True):
        print_cells(label, f"{field_count:,}", *figure_cells(figures))


def measure_memcached(runs: int, seconds: float) -> None:
    """Prints the latency and the CPU of memcached commands that don't wait, and that wait for all pods."""
    commands = {
        "`get`": workloads.memcached_get(),
        "`set`": workloads.memcached_set(),
        "`set` of 100 kB": workloads.memcached_set_large(100_000),
        "`set` of 1 MB": workloads.memcached_set_large(1_000_000),
        f"{workloads.BATCH} `set` in a pipeline": workloads.memcached_set_pipeline(),
        f"{workloads.BATCH} `set` with `noreply`": workloads.memcached_set_pipeline(noreply=True),
        "`touch`": workloads.memcached_touch(),
        "`add`": workloads.memcached_add(),
        "`incr`": workloads.memcached_incr(b"hits"),
        "`delete`": workloads.memcached_delete(),  # last, because the others need the keys
    }
    print_table_head(["command"], ["wait 0: median, ms", "CPU, µs", "wait all: median, ms", "CPU, µs"])
    with (
        servers.cluster(NODES, "--memcached-port=0", "--memcached-wait=0") as local,
        servers.cluster(NODES, "--memcached-port=0") as waiting,
    ):
        for cluster in (local, waiting):
            cluster.nodes[0].put("hits", b"0")
        for label, workload in commands.items():
            results = measure_interleaved([(local, workload), (waiting, workload)], Load(), runs, seconds)
            print_cells(
                label, *(cell for each in results for cell in (f"{each.median_ms:.2f}", f"{each.cpu_micros:,.0f}"))
            )


PARTS = {
    "uncontended": measure_uncontended,
    "hot-key": measure_hot_key,
    "slow-pod": measure_slow_pod,
    "counters": measure_counters,
    "hashes": measure_hashes,
    "memcached": measure_memcached,
    "sorted-sets": measure_sorted_sets,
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
