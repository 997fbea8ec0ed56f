"""Compares the CPU per operation of this checkout with that of another version, to within a few percent.

A machine's speed changes from one moment to the next. So a cluster of each version runs on the same single core, and
both get each request at the same moment. Rows with several clients are the exception, because their requests form
batches by their timing: there, the versions take turns on all cores, and the interval is wider.

A sample is the CPU time of both versions for 0.1 to 1 s of requests, summed over their nodes. The ratio is the median
over the samples, and is below 1 if this checkout is cheaper. The interval holds the true median with a probability of
95 percent.

Rows that begin with "time of" compare latencies instead. There, the versions take turns on all cores, and operations go
to the nodes in turn. Relays can add a round trip to the links between the nodes.

A row whose requests fail shows the error, and makes the exit status 1. With the defaults, the comparison takes about
eight minutes.

With --commands, the rows are those of the whole Redis command table (`command_cases.py`): on values of three sizes,
plain, in a transaction and in a script, with 24 clients at three nodes. Each row gets one short sample, and only a
suspect gets more. The table lists the rows that take over 1.5 times the other version's CPU, and any such row makes the
exit status 1.
"""

import math
import os
import tempfile
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from itertools import cycle, islice, product
from pathlib import Path
from statistics import median
from time import perf_counter, sleep
from typing import NamedTuple

from bench import command_cases, servers
from bench.common import argument_parser, machine, print_cells, print_table_head
from bench.load import BadReply, Connection, Workload, operations, run_closed_loop
from bench.measurement import Cost, cpu_of, take_turn
from bench.relay import Link, Relays
from bench.workloads import http, memcached, redis, views
from tests.support.nodes import ROOT
from tests.support.resp import connected

SAMPLE_SECONDS = 0.1
WARM_UP_SAMPLES = 3

MAX_RATIO, SUSPECT_RATIO = 1.5, 1.3
"""A command is listed above the first ratio. It gets further samples while their median is above the second."""
COMMAND_CLIENTS_PER_NODE, COMMAND_SAMPLE_SECONDS = 8, 0.04


class Row(NamedTuple):
    """One line of the comparison."""

    name: str
    make_workload: Callable[[], Workload]
    clients: int = 1
    interval: float = 0.0
    """If set, requests are sent at this interval, and go to all nodes in turn. Otherwise all go to the first node."""
    nodes: int = 3
    warm_up_samples: int = WARM_UP_SAMPLES
    """Samples that don't count. Many nodes need seconds until they have opened their links to each other."""
    connections: int = 1
    """Number of connections to a node, which the one client uses in turn."""
    compares_time: bool = False
    round_trip_ms: float = 0.0
    """The latency of the links between the nodes, if it is not that of loopback."""
    samples: int = 60
    sample_seconds: float = SAMPLE_SECONDS


def renewing_row(name: str, make_workload: Callable[[], Workload], interval: float) -> Row:
    """Returns a row with long samples, because a node sends its renewals only four times a second."""
    return Row(name, make_workload, interval=interval, warm_up_samples=1, samples=9, sample_seconds=1)


def time_row(name: str, make_workload: Callable[[], Workload], **options: float) -> Row:
    return Row(f"time of {name}", make_workload, compares_time=True, **options)


VIEWS = "express", "flask", "asp.net", "spring", "laravel", "express-rate-limit", "rack-attack", "django-ratelimit"
"""One library for each pattern of commands."""

ROWS = [
    Row("Redis GET", redis.get),
    Row("SETEX", redis.setex),
    Row("SETEX, 100 per second", redis.setex, interval=0.01),
    Row("SETEX of 10 kB", partial(redis.setex, 10_000)),
    Row("SET NX", redis.lock),
    Row("INCR", redis.incr),
    Row("HSET at 10 fields", partial(redis.hset, 10)),
    Row("memcached get", memcached.get),
    Row("memcached set", memcached.store),
    Row("HTTP GET", http.get),
    Row("HTTP GET, 24 connections in turn", http.get, connections=24),
    Row("HTTP GET, 24 connections in turn, 100 per second", http.get, interval=0.01, connections=24),
    Row("HTTP GET that accepts JSON", http.get_json),
    Row("HTTP PUT", partial(http.put, query="")),
    Row("HTTP PUT, 100 per second", partial(http.put, query=""), interval=0.01),
    Row("HTTP PUT with wait=all", http.waiting_put),
    *(renewing_row(f"page view of {name}", partial(views.workload, name), interval=0.01) for name in VIEWS),
    renewing_row("renewal of a changed session by EXPIRE", partial(redis.renew_changed_session, False), interval=0.005),
    renewing_row("renewal of a changed session by SETEX", partial(redis.renew_changed_session, True), interval=0.005),
    # A key's renewals are over a quarter of a second apart, so that each reaches the peers.
    renewing_row("renewal of 200 kB", partial(redis.renew, 200_000), interval=0.025),
    renewing_row("renewal of 8 MB", partial(redis.renew, 8_000_000), interval=0.5),
    Row("pipelined INCR and EXPIRE of 200 new keys", partial(redis.counter_pipeline, 200), samples=20),
    Row("HTTP PUT, 8 nodes, 80 per second", partial(http.put, query=""), interval=0.0125, nodes=8),
    Row(
        "HTTP PUT, 16 nodes, 160 per second",
        partial(http.put, query=""),
        interval=1 / 160,
        nodes=16,
        warm_up_samples=60,
    ),
    Row("SETEX, 8 clients", redis.setex, clients=8),
    Row("SET NX, 8 clients", redis.lock, clients=8),
    time_row("a refused SET NX, round trip of 1 ms", redis.refused_lock, round_trip_ms=1, samples=20),
    time_row(
        "django-ratelimit's view, round trip of 1 ms",
        partial(views.workload, "django-ratelimit"),
        round_trip_ms=1,
        samples=20,
    ),
    time_row("DEL of 30,000 keys in one command", partial(redis.mass_delete, 30_000, 1), warm_up_samples=0, samples=3),
    time_row("DEL of 30,000 keys in thousands", partial(redis.mass_delete, 1000, 30), warm_up_samples=0, samples=3),
]


class CommandRow(NamedTuple):
    """One line of the comparison with --commands."""

    case: str
    form: str
    members: int

    @property
    def name(self) -> str:
        return f"{self.case}, {self.form}, {self.members} members"


def command_rows(sizes: Sequence[int]) -> list[CommandRow]:
    """Returns a row for each case in each of its forms, and for each size that matters to it."""
    cases = [*product(command_cases.ON_KEYS, command_cases.FORMS), *product(command_cases.ONLY_PLAIN, ["plain"])]
    return [
        CommandRow(case, form, members)
        for case, form in cases
        for members in (sizes if command_cases.has_size(case) else sizes[:1])
    ]


Side = tuple[servers.Cluster, Workload]
Samples = Generator[list[float]]
"""An endless series of samples, each with each side's seconds per operation."""


def sample_in_step(row: Row, sides: Sequence[Side]) -> Samples:
    """Sends each request to all sides at the same moment, and waits for all replies."""
    with ExitStack() as stack:
        by_node = cycle(
            [
                [stack.enter_context(Connection(cluster.ports[load.protocol][node], load)) for cluster, load in sides]
                for _ in range(row.connections)
                for node in range(row.nodes if row.interval else 1)
            ]
        )
        while True:
            before, ends_at, count = [cpu_of(cluster) for cluster, _ in sides], perf_counter() + row.sample_seconds, 0
            while (started := perf_counter()) < ends_at:
                connections = next(by_node)
                connections.reverse()  # each side is the first in every other step
                for _ in range(sides[0][1].steps):
                    for connection in connections:
                        connection.send()
                    for connection in connections:
                        connection.await_reply()
                count += 1
                sleep(max(0.0, started + row.interval - perf_counter()))
            yield [(cpu_of(cluster) - then) / count for (cluster, _), then in zip(sides, before, strict=True)]


def alternately(sides: Sequence[Side], measure: Callable[[servers.Cluster, Workload], float]) -> Samples:
    """Measures one side after the other, in alternating order."""
    while True:
        yield [measure(*side) for side in sides]
        yield [measure(*side) for side in reversed(sides)][::-1]


def sample_in_turns(sides: Sequence[Side], clients: int, nodes: int = 1, seconds: float = SAMPLE_SECONDS) -> Samples:
    """Runs closed-loop clients at each of the first nodes of one side after the other."""

    def cpu(cluster: servers.Cluster, load: Workload) -> float:
        before = cpu_of(cluster)
        run = run_closed_loop(cluster.ports[load.protocol][:nodes] * clients, load, seconds)
        return (cpu_of(cluster) - before) / len(run.latencies)

    return alternately(sides, cpu)


def median_latency(cluster: servers.Cluster, load: Workload) -> float:
    with operations(cluster.ports[load.protocol], load) as operate:
        return take_turn(cluster, load, lambda: Cost(operate(), 0), SAMPLE_SECONDS).latency


def take_samples(row: Row, clusters: Sequence[servers.Cluster], count: int) -> list[list[float]]:
    """Returns so many samples of a row. Raises BadReply."""
    sides = [(cluster, row.make_workload()) for cluster in clusters]
    if row.compares_time:
        series = alternately(sides, median_latency)
    else:
        series = sample_in_step(row, sides) if row.clients == 1 else sample_in_turns(sides, row.clients)
    with closing(series), ExitStack() as stack:
        for cluster, load in sides:
            if not (row.compares_time and load.max_operations):  # else each turn begins with the setup
                cluster.prepare(load)
            stack.enter_context(cluster.demanding_acks())
        return [*islice(series, row.warm_up_samples, row.warm_up_samples + count)]


@contextmanager
def clusters_for(row: Row, roots: Sequence[Path], has_secret: bool) -> Iterator[list[servers.Cluster]]:
    """Runs new nodes of each version for a row, so that no row's keys or background work affect another."""
    with ExitStack() as stack:
        cores = os.sched_getaffinity(0)
        stack.callback(os.sched_setaffinity, 0, cores)
        if row.clients == 1 and not row.compares_time:
            os.sched_setaffinity(0, {max(cores)})  # the nodes inherit it
        relays = stack.enter_context(Relays())
        route = {"route": relays.start} if row.round_trip_ms else {}
        nodes = servers.clusters_of(roots, row.nodes, "--memcached-port=0", has_secret=has_secret, **route)
        clusters = stack.enter_context(nodes)
        if row.round_trip_ms:
            with connected(relays.start(clusters[0].ports["redis"][0])) as bare:
                relays.set_delay(Link(relays, lambda: bare.ask("PING")).find_delay(row.round_trip_ms))
        yield clusters


def compare_row(row: Row, clusters: Sequence[servers.Cluster], count: int) -> bool:
    """Measures this checkout's cluster and the other version's, and prints the row. Returns whether it is valid."""
    try:
        samples = take_samples(row, clusters, count)
    except BadReply as error:
        print_cells(row.name, f"FAILED: {error}")
        return False
    print_row(row.name, samples)
    return True


def median_ratio(samples: Iterable[list[float]]) -> float:
    return median(this / other for this, other in samples)


def print_row(name: str, samples: Sequence[list[float]]) -> None:
    ratios, count = sorted(this / other for this, other in samples), len(samples)
    outside = max(0, math.floor(count / 2 - math.sqrt(count)))  # the ranks of the sign test
    micros = (f"{median(column) * 1e6:,.0f}" for column in zip(*samples, strict=True))
    print_cells(name, *micros, f"{median(ratios):.2f}", f"{ratios[outside]:.2f} to {ratios[-1 - outside]:.2f}")


def take_while_suspect(series: Iterable[list[float]], max_count: int) -> list[list[float]]:
    """Returns samples until their median ratio clears the row, or until there are `max_count`."""
    samples = []
    for sample in islice(series, max_count):
        samples.append(sample)
        if median_ratio(samples) <= SUSPECT_RATIO:
            break
    return samples


def compare_command(row: CommandRow, clusters: Sequence[servers.Cluster], count: int, is_chosen: bool) -> bool:
    """Returns whether a row is valid and within `MAX_RATIO`. Prints it if it is not, or if the user has chosen it."""
    sides = [(cluster, command_cases.workload(*row)) for cluster in clusters]
    try:
        for cluster in clusters:
            with Connection(cluster.ports["redis"][0], command_cases.preparation(row.case, row.members)) as connection:
                connection.round_trip()
        series = sample_in_turns(sides, COMMAND_CLIENTS_PER_NODE, nodes=3, seconds=COMMAND_SAMPLE_SECONDS)
        samples = [*islice(series, count)] if is_chosen else take_while_suspect(series, count)
    except BadReply as error:
        print_cells(row.name, f"FAILED: {error}")
        return False
    passes = median_ratio(samples) <= MAX_RATIO
    if is_chosen or not passes:
        print_row(row.name, samples)
    return passes


def main(arguments: list[str]) -> None:
    parser = argument_parser("compare", __doc__)
    parser.add_argument(
        "other", help="a release such as 0.16.0, a git revision, or a folder that contains gossipcar.py"
    )
    parser.add_argument("--commands", action="store_true", help="go through the Redis command table")
    parser.add_argument(
        "--members", type=int, nargs="+", help="with --commands: the sizes, in members of 50 bytes; default 10 800 5000"
    )
    parser.add_argument("--samples", type=int, help="samples for each row; default up to 60, or 11 with --commands")
    parser.add_argument("--no-secret", action="store_true", help="run the nodes without a peer secret")
    parser.add_argument(
        "--only", action="append", metavar="SUBSTRING", help="measure only rows whose name contains this; repeatable"
    )
    options = parser.parse_args(arguments)
    if options.members and not options.commands:
        parser.error("--members needs --commands")
    all_rows = command_rows(options.members or [10, 800, 5000]) if options.commands else ROWS
    rows = [row for row in all_rows if any(text.lower() in row.name.lower() for text in options.only or [""])]
    if not rows:
        wanted = " or ".join(map(repr, options.only))
        parser.error(f"no row contains {wanted}; the rows are:\n" + "\n".join(row.name for row in all_rows))
    if options.samples is not None and options.samples < 1:
        parser.error("--samples must be at least 1")
    print(f"{machine()}; this checkout beside {options.other}")
    valid = []
    with tempfile.TemporaryDirectory() as scratch:
        roots = ROOT, servers.find_code(options.other, Path(scratch))
        print_table_head(["workload"], ["µs per operation", "other", "ratio", "interval"])
        if options.commands:
            with servers.clusters_of(roots, 3, has_secret=not options.no_secret) as clusters:
                valid = [compare_command(row, clusters, options.samples or 11, bool(options.only)) for row in rows]
            print(f"\n{sum(valid)} of {len(rows)} rows take at most {MAX_RATIO} times the CPU")
        else:
            for row in rows:
                with clusters_for(row, roots, has_secret=not options.no_secret) as clusters:
                    valid.append(compare_row(row, clusters, options.samples or row.samples))
    if not all(valid):
        raise SystemExit(1)
