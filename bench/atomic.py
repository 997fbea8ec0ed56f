"""Measures atomic commands on nodes with default settings. Each figure is a median of the runs.

- uncontended: commands on different keys at one of three nodes, taking turns with a `SETEX` that waits for all pods.
  Keys and values are those of the headline benchmark. The script needs the extra `lupa`.
- hot-key: one client at each node increments the same field of a hash. The field must count each success.
- hashes: one client writes or reads one field of a hash, by the number of fields.

CPU per operation is summed over all nodes.
"""

import itertools
import random

from bench import servers, workloads
from bench.common import add_run_options, argument_parser, machine, print_cells, print_table_head, verdict
from bench.load import BadReply, Workload
from bench.measurement import Figures, Load, measure_interleaved
from tests.support.resp import connected, encode

NODES = 3
MAX_CPU_RATIO = 2.5
"""Target for the CPU of an uncontended atomic command, as a multiple of the CPU of a waiting `SETEX`."""
HASH_FIELDS = (10, 1_000, 10_000)
FIELD_VALUE_BYTES = 20

FIGURE_COLUMNS = ["operations/s", "median, ms", "p99, ms", "CPU per operation, µs"]


def figure_cells(figures: Figures) -> list[str]:
    """Returns the cells for `FIGURE_COLUMNS`."""
    latencies = f"{figures.median_ms:.2f}", f"{figures.p99_ms:.2f}"
    return [f"{figures.per_second:,.0f}", *latencies, f"{figures.cpu_micros:,.0f}"]


def runs_scripts() -> bool:
    """Returns whether a node with default settings runs Lua scripts."""
    with servers.cluster(1) as cluster, connected(cluster.nodes[0].redis_port) as client:
        return client.ask("EVAL", "return 1", 0) == 1


def measure_uncontended(runs: int, seconds: float) -> None:
    """Prints the figures of uncontended atomic commands, and their CPU relative to a waiting `SETEX`."""
    commands = {
        "`SETEX`, waits for all pods": workloads.redis_setex(),
        "`SET NX EX`": workloads.redis_set_nx(),
        "`HSET`": workloads.redis_hset(),
    }
    if runs_scripts():
        commands["`EVAL` that releases a lock"] = workloads.redis_release_lock()
    else:
        print("The nodes refuse scripts (they need the extra `lupa`), so the table has no rows for scripts.")
    print_table_head(["command"], ["clients", *FIGURE_COLUMNS, "CPU ratio", f"at most {MAX_CPU_RATIO:g}"])
    for clients in (1, 8):
        with servers.cluster(NODES) as cluster:
            subjects = [(cluster, workload) for workload in commands.values()]
            results = measure_interleaved(subjects, Load(clients), runs, seconds)
        for label, figures in zip(commands, results, strict=True):
            ratio = figures.cpu_micros / results[0].cpu_micros
            print_cells(label, clients, *figure_cells(figures), f"{ratio:.2f}", verdict(ratio <= MAX_CPU_RATIO))


class ReplyCounts:
    """Counts the replies to increments, where an error is a result instead of an invalid run."""

    def __init__(self) -> None:
        self.successes = 0
        self.failures = 0

    def is_complete(self, reply: bytes) -> bool:
        """Returns whether the bytes are a whole reply, and if so counts it."""
        if not reply.endswith(b"\r\n"):
            return False
        if reply.startswith(b":"):
            self.successes += 1
        else:
            self.failures += 1
        return True


def measure_hot_key(runs: int, seconds: float) -> None:
    """Prints the figures of `HINCRBY` on one key from all nodes. Raises `BadReply` if an increment is lost."""
    print_table_head([], ["nodes that increment one key", *FIGURE_COLUMNS, "failures", "of commands"])
    for size in (NODES, 8):
        counts = ReplyCounts()
        requests = itertools.repeat(encode("HINCRBY", "hot", "count", 1))
        workload = Workload("redis", requests, counts.is_complete, is_write=True)
        with servers.cluster(size) as cluster, connected(cluster.nodes[0].redis_port) as client:
            (figures,) = measure_interleaved([(cluster, workload)], Load(at_all_processes=True), runs, seconds)
            total = client.ask("HINCRBY", "hot", "count", 0)
        if not isinstance(total, int) or total < counts.successes:
            raise BadReply(f"{counts.successes} increments succeeded, but the field is {total!r}")
        print_cells(size, *figure_cells(figures), counts.failures, f"{counts.successes + counts.failures:,}")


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


PARTS = {"uncontended": measure_uncontended, "hot-key": measure_hot_key, "hashes": measure_hashes}


def main(arguments: list[str]) -> None:
    parser = argument_parser("atomic", __doc__)
    add_run_options(parser, runs=5, seconds=1)
    parser.add_argument("--only", choices=PARTS, help="measure only this part")
    options = parser.parse_args(arguments)
    print(machine())
    for name, measure_part in PARTS.items():
        if options.only in (None, name):
            measure_part(options.runs, options.seconds)
