"""Measures the page views of web frameworks and rate limiters: at their sidecar, and at one Redis across the network.

A view is the commands that the library sends for a logged-in user (`workloads/views.py`), one after the other on an
open connection. Its time excludes the library's own work. Successive views go to the pods in turn, and belong to
different users. Each reply is checked.

Three nodes have a peer secret and default settings, apart from a map with room for all rows. Relays add the
same latency to the links between the nodes and to the link to Redis; the table shows the round trip that a PING
measures. The systems take turns, and a ratio is one of medians. On the quiet site, a turn is one view after a pause of
20 ms. On the busy site, a turn is 50 views at 200 a second. One view runs at a time, so views of over 5 ms lower that
rate.

The relays share the cores with the servers. That can count against the sidecar, whose writes pass two relays at once.

A cell has the sidecar's latency, and in parentheses its ratio to that of Redis. All rows take about two minutes.
"""

import argparse
import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from statistics import median
from typing import NamedTuple

from bench import servers
from bench.common import argument_parser, machine, print_cells, print_table_head, rounded
from bench.load import operations
from bench.relay import Link, Relays, add_round_trips_option
from bench.workloads import views
from bench.workloads.views import VIEWS
from tests.support.resp import connected

PODS = 3


class Site(NamedTuple):
    """How often a system gets views."""

    views_per_turn: int
    interval_seconds: float
    """The time from the start of a view to the start of the next. A turn begins with a pause of this length."""


SITES = {"quiet": Site(1, 0.02), "busy": Site(50, 0.005)}


def take_turn(view_page: Callable[[], float], site: Site) -> list[float]:
    """Sends the views of one turn, and returns their latencies in milliseconds."""
    start, latencies = time.perf_counter(), []
    for number in range(1, site.views_per_turn + 1):
        time.sleep(max(0.0, start + number * site.interval_seconds - time.perf_counter()))
        latencies.append(view_page() * 1000)
    return latencies


def measure_latency(systems: Sequence[Callable[[], float]], site: Site, seconds: float) -> list[float]:
    """Lets the systems take turns, and returns the median latency of each in milliseconds."""
    latencies: list[list[float]] = [[] for _ in systems]
    end = time.monotonic() + seconds
    while True:
        # In a fixed order, so that each system is idle equally long before its turn.
        for system, own in zip(systems, latencies, strict=True):
            own += take_turn(system, site)
        if time.monotonic() >= end:
            return [*map(median, latencies)]


def print_latencies(options: argparse.Namespace) -> None:
    """Prints a row for each view, with a column for each size and round trip."""
    with ExitStack() as stack:
        relays = stack.enter_context(Relays())
        redis = stack.enter_context(servers.redis())
        redis_port = relays.start(redis.ports["redis"][0])
        cluster = stack.enter_context(servers.cluster(PODS, "--max-store-bytes=256Mi", route=relays.start))
        bare = stack.enter_context(connected(redis_port))
        link = Link(relays, lambda: bare.ask("PING"))
        delays = [link.find_delay(round_trip) for round_trip in options.round_trips]
        round_trips = [rounded(link.round_trip_ms(delay, pings=200)) for delay in delays]
        columns = [f"{size:,} B, {round_trip} ms" for size in options.bytes for round_trip in round_trips]

        def measure(name: str, size: int) -> Iterator[str]:
            with cluster.demanding_acks(), ExitStack() as connections:
                systems = []
                for service, ports in (cluster, cluster.ports["redis"]), (redis, [redis_port] * PODS):
                    service.prepare(workload := views.workload(name, size))
                    systems.append(view_page := connections.enter_context(operations(ports, workload)))
                    for _ in ports:  # A node's first command of a kind may import modules or open links.
                        view_page()
                for delay in delays:
                    relays.set_delay(delay)
                    own, other = measure_latency(systems, SITES[options.site], options.seconds)
                    yield f"{rounded(own)} ms ({rounded(own / other)})"

        print_table_head(["view"], columns)
        for name in options.views:
            sizes = options.bytes if VIEWS[name].has_session else options.bytes[:1]
            cells = [cell for size in sizes for cell in measure(name, size)]
            print_cells(name, *cells, *[""] * (len(columns) - len(cells)))


def main(arguments: list[str]) -> None:
    parser = argument_parser("page-views", __doc__)
    parser.add_argument(
        "--views", nargs="+", choices=VIEWS, default=[*VIEWS], metavar="VIEW", help=f"default {' '.join(VIEWS)}"
    )
    parser.add_argument("--bytes", type=int, nargs="+", default=[200, 50_000], help="session sizes; default 200 50000")
    parser.add_argument("--site", choices=SITES, default="quiet", help="default quiet")
    add_round_trips_option(parser, default=[0.2, 1])
    parser.add_argument("--seconds", type=float, default=1.5, help="duration of a cell; default 1.5")
    options = parser.parse_args(arguments)
    if not all(10 <= size <= 100_000 for size in options.bytes):
        parser.error("each of --bytes must be from 10 to 100000")
    if not shutil.which("redis-server"):
        raise SystemExit("this benchmark needs Redis: install redis-server")
    print(machine())
    print_latencies(options)
