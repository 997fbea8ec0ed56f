"""Measures the page views of web frameworks and rate limiters: at their sidecar, and at one Redis across the network.

A view is the commands that the library sends for a logged-in user (`view_cases.py`), one after the other on an open
connection. Its time excludes the library's own work. Successive views go to the pods in turn, and belong to different
users. Each reply is checked.

Latency: three nodes have a peer secret and default settings, and Redis has no replicas. Relays add the same latency to
the links between the nodes and to the link to Redis; the table shows the round trip that a PING measures. The systems
take turns, and a ratio is one of medians. On the quiet site, a turn is one view after a pause of 20 ms. On the busy
site, a turn is 50 views at 200 a second. One view runs at a time, so views of over 5 ms lower that rate.

The relays share the cores with the servers. That can count against the sidecar, whose writes pass two relays at once.

CPU: the sum over all nodes for an Express view on the busy site, without relays, as the median of three runs. A run
ends when all nodes have all writes, so deferred replication counts.

With the defaults and --beside, the benchmark takes about five minutes.
"""

import argparse
import itertools
import secrets
import shutil
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from typing import NamedTuple

from bench import servers
from bench.common import argument_parser, machine, print_cells, print_table_head, rounded
from bench.load import BadReply
from bench.measurement import cpu_of
from bench.relay import Link, Relays, add_round_trips_option
from bench.view_cases import SCRIPT_HASHES, VIEWS, Step, User, View
from tests.support.nodes import ROOT
from tests.support.resp import Client, connected

PODS = 3
USERS = 101
"""A prime, so that a user's views go to changing pods. On the busy site, a user returns after half a second, so a node
can't merge two writes of one session into one push."""

CPU_RUNS = 3
DRAIN_SECONDS = 0.3
"""The time after a run for deferred replication. Polling instead would charge nodes that defer for more polls."""


class Site(NamedTuple):
    """How often a system gets views."""

    views_per_turn: int
    interval_seconds: float
    """The time from the start of a view to the start of the next. A turn begins with a pause of this length."""


SITES = {"quiet": Site(1, 0.02), "busy": Site(50, 0.005)}


def check(steps: Sequence[Step], replies: Sequence[object]) -> None:
    """Raises `BadReply` unless each step has got its right reply."""
    for step, reply in zip(steps, replies, strict=True):
        if not step.accepts(reply):
            raise BadReply(f"{step.command[0]} got the reply {reply!r:.200}")


class Visitors:
    """The logged-in users of one library at one system. `pods` has the connection of each pod's application."""

    def __init__(self, service: servers.Service, pods: Sequence[Client], view: View, users: Sequence[User]) -> None:
        self.service = service
        self._view = view
        self._visits = zip(itertools.cycle(pods), itertools.cycle(users))

    def view_page(self) -> float:
        """Sends the next user's view to the next pod, and returns its latency in milliseconds."""
        pod, user = next(self._visits)
        user.views += 1
        steps = [*self._view.steps(user)]
        start = time.perf_counter()
        replies = [pod.ask(*step.command) for step in steps]
        seconds = time.perf_counter() - start
        check(steps, replies)
        return seconds * 1000

    def take_turn(self, site: Site) -> list[float]:
        """Sends the views of one turn, and returns their latencies in milliseconds."""
        start, latencies = time.perf_counter(), []
        for number in range(1, site.views_per_turn + 1):
            time.sleep(max(0.0, start + number * site.interval_seconds - time.perf_counter()))
            latencies.append(self.view_page())
        return latencies


@contextmanager
def logged_in(service: servers.Service, ports: Sequence[int], view: View, session_bytes: int) -> Iterator[Visitors]:
    """Connects to each pod's port, and logs the users in. Removes their keys at the end, so that no map fills up."""
    # Users start with different counts, so that each turn has its share of the views that scs writes differently.
    users = [
        User(view.make_key(), secrets.token_urlsafe(session_bytes)[:session_bytes].encode(), views=number)
        for number in range(1, USERS + 1)
    ]
    with ExitStack() as stack:
        pods = [stack.enter_context(connected(port)) for port in ports]
        for pod, (script, name) in itertools.product(pods, SCRIPT_HASHES.items()):
            send_together(pod, [Step(("SCRIPT", "LOAD", script), name.encode())])
        send_together(pods[0], [step for user in users for step in view.log_in(user)])
        service.wait_until_replicated()
        visitors = Visitors(service, pods, view, users)
        for _ in pods:  # A node's first command of a kind may import modules or open links.
            visitors.view_page()
        yield visitors
        if unacked := service.unacked_writes():
            raise BadReply(f"{unacked:.0f} writes got too few acks in time")
        send_together(pods[0], [Step(("DEL", *(user.key for user in users)), USERS)])


def send_together(pod: Client, steps: Sequence[Step]) -> None:
    check(steps, pod.pipeline([step.command for step in steps]))


def measure_latency(systems: Sequence[Visitors], site: Site, seconds: float) -> list[float]:
    """Lets the systems take turns, and returns the median latency of each in milliseconds."""
    latencies: dict[Visitors, list[float]] = {system: [] for system in systems}
    end = time.monotonic() + seconds
    while True:
        for system in systems:  # In a fixed order, so that each system is idle equally long before its turn.
            latencies[system] += system.take_turn(site)
        if time.monotonic() >= end:
            return [median(latencies[system]) for system in systems]


def measure_cpu(system: Visitors, seconds: float) -> float:
    """Runs the busy site, and returns the CPU time of all nodes for one view, in milliseconds."""
    site = SITES["busy"]
    views = max(1, round(seconds / site.interval_seconds))
    before = cpu_of(system.service)
    system.take_turn(site._replace(views_per_turn=views))
    time.sleep(DRAIN_SECONDS)
    system.service.wait_until_replicated()
    return (cpu_of(system.service) - before) * 1000 / views


def comparison_headings(others: Sequence[str]) -> list[str]:
    return ["sidecar", *(heading for other in others for heading in (other, f"ratio to {other}"))]


def comparison_cells(own_ms: float, *others_ms: float) -> list[str]:
    cells = [f"{rounded(own_ms)} ms"]
    for other_ms in others_ms:
        cells += [f"{rounded(other_ms)} ms", f"{own_ms / other_ms:.2f}"]
    return cells


def print_latencies(roots: Sequence[Path], options: argparse.Namespace) -> None:
    """Prints a row for each view, size, site and round trip. The first of the `roots` is this checkout."""
    with ExitStack() as stack:
        relays = stack.enter_context(Relays())
        redis = stack.enter_context(servers.redis(replicas=0))
        redis_port = relays.start(redis.ports["redis"][0])
        clusters = [stack.enter_context(servers.cluster(PODS, root=root, route=relays.start)) for root in roots]
        own, *releases = [(cluster, cluster.ports["redis"]) for cluster in clusters]
        services = [own, (redis, [redis_port] * PODS), *releases]
        bare = stack.enter_context(connected(redis_port))
        link = Link(relays, lambda: bare.ask("PING"))
        delays = [link.find_delay(round_trip) for round_trip in options.round_trips]
        print_table_head(["view", "session", "site"], ["round trip", *comparison_headings(["Redis", *options.beside])])
        for name in options.views:
            view = VIEWS[name]
            for size in options.bytes if view.has_session else [0]:
                with ExitStack() as sessions:
                    systems = [sessions.enter_context(logged_in(*service, view, size)) for service in services]
                    for site, delay in itertools.product(options.sites, delays):
                        round_trip = link.round_trip_ms(delay, pings=50)
                        cells = comparison_cells(*measure_latency(systems, SITES[site], options.seconds))
                        print_cells(name, f"{size:,} B" if size else "none", site, f"{round_trip:.2f} ms", *cells)


def print_cpu(roots: Sequence[Path], options: argparse.Namespace) -> None:
    """Prints a row for each number of pods and each size. The first of the `roots` is this checkout."""
    print_table_head(["all nodes' CPU for a view", "session"], ["pods", *comparison_headings(options.beside)])
    for pods in options.pods:
        with servers.clusters_of(roots, pods) as clusters:
            for size in options.bytes:
                with ExitStack() as sessions:
                    systems = [
                        sessions.enter_context(logged_in(cluster, cluster.ports["redis"], VIEWS["express"], size))
                        for cluster in clusters
                    ]
                    runs = [[measure_cpu(system, options.seconds) for system in systems] for _ in range(CPU_RUNS)]
                print_cells("express", f"{size:,} B", pods, *comparison_cells(*map(median, zip(*runs, strict=True))))


def main(arguments: list[str]) -> None:
    parser = argument_parser("page-views", __doc__)
    parser.add_argument(
        "--beside", nargs=1, default=[], metavar="VERSION", help="also measure a release, git revision or folder"
    )
    parser.add_argument("--only", choices=["latency", "cpu"], help="print only this table")
    parser.add_argument(
        "--views", nargs="+", choices=VIEWS, default=[*VIEWS], metavar="VIEW", help=f"default {' '.join(VIEWS)}"
    )
    parser.add_argument("--bytes", type=int, nargs="+", default=[200, 50_000], help="session sizes; default 200 50000")
    parser.add_argument("--sites", nargs="+", choices=SITES, default=[*SITES], help="default both")
    add_round_trips_option(parser, default=[0.2, 1])
    parser.add_argument("--pods", type=int, nargs="+", default=[3, 8], help="for the CPU table; default 3 8")
    parser.add_argument(
        "--seconds", type=float, default=1.8, help="duration of a row of latencies, and of a CPU run; default 1.8"
    )
    options = parser.parse_args(arguments)
    if not all(10 <= size <= 100_000 for size in options.bytes):
        parser.error("each of --bytes must be from 10 to 100000")
    if options.only != "cpu" and not shutil.which("redis-server"):
        raise SystemExit("this benchmark needs Redis: install redis-server")
    print(machine())
    with tempfile.TemporaryDirectory() as scratch:
        roots = [ROOT, *(servers.find_code(version, Path(scratch)) for version in options.beside)]
        if options.only != "cpu":
            print_latencies(roots, options)
        if options.only != "latency":
            print_cpu(roots, options)
