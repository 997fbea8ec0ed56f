"""Times each feature through each interface, with a small input and with one of ten times the usual size.

One client works at one of three nodes with a peer secret, on loopback, and waits for each reply. Writes wait for all
pods, unless they are renewals, messages or rate limits, or their name says otherwise. Each reply is checked.

Latency is a median. CPU is the mean for an operation, summed over the three nodes, and includes replication. For the
Python clients and the command line, it also includes the client. Beside the Redis port and the memcached port stands
one such server without replicas. Beside the Python clients stands redis-py, and beside the command line redis-cli, both
with that Redis server. The two sides take turns. With several --runs, each figure is the median of the turns.

All rows take about three minutes. Unknown options are passed to the nodes, such as --redis-wait=0.
"""

import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from statistics import median
from typing import NamedTuple

from bench import servers
from bench.common import add_run_options, argument_parser, machine, print_cells, print_table_head, rounded
from bench.features import clients
from bench.features.cases import GROUPS, Feature, Group
from bench.load import Workload
from bench.measurement import Cost, take_turn
from bench.workloads import redis
from gossip.client import Client

NODES = 3
INDEX_SECONDS = 1


class Servers(NamedTuple):
    nodes: servers.Service
    redis: servers.Service
    memcached: servers.Service


class Side(NamedTuple):
    """A service, with the workload that prepares it and the client that times it."""

    service: servers.Service
    workload: Workload
    connect: Callable[[], AbstractContextManager[clients.Operation]]


def interfaces(feature: Feature, group: Group, size: int, at: Servers) -> Iterator[tuple[str, list[Side]]]:
    """Yields each interface that has a feature, with the side of the nodes and, if there is one, that of the rival."""

    def bare(service: servers.Service, make: Callable[..., Workload]) -> Side:
        workload = group.workload(make, size)
        return Side(service, workload, partial(clients.bare, service, workload))

    def pair(client: Callable[..., AbstractContextManager], own: object, rival: object) -> list[Side]:
        return [
            Side(service, group.workload(make, size), partial(client, service, operation, group.inputs(size)))
            for service, make, operation in [(at.nodes, feature.http, own), (at.redis, feature.redis, rival)]
            if operation
        ]

    if feature.http:
        yield "HTTP", [bare(at.nodes, feature.http)]
    if feature.redis:
        yield "Redis", [bare(at.nodes, feature.redis), bare(at.redis, feature.redis)]
    if feature.memcached:
        yield "memcached", [bare(at.nodes, feature.memcached), bare(at.memcached, feature.memcached)]
    if feature.client:
        yield "`Client`", pair(partial(clients.library, is_async=False), feature.client, feature.redis_py)
        yield "`AsyncClient`", pair(partial(clients.library, is_async=True), feature.client, feature.redis_py)
    if feature.command:
        yield "command line", pair(clients.command_line, feature.command, feature.redis_cli)


def measure(sides: Sequence[Side], runs: int, seconds: float) -> list[Cost]:
    """Returns the cost of an operation at each side."""
    with ExitStack() as stack:
        turns = []
        for service, workload, connect in sides:
            service.prepare(workload)
            stack.enter_context(service.demanding_acks())
            operate = stack.enter_context(connect())
            operate()  # The first operation may import modules or open connections.
            turns.append(partial(take_turn, service, workload, operate, seconds))
        results = [[turn() for turn in turns] for _ in range(runs)]
    return [Cost(*map(median, zip(*costs, strict=True))) for costs in zip(*results, strict=True)]


def measure_size(
    group: Group, size: int, is_chosen: Callable[[str, str], bool], flags: Sequence[str], runs: int, seconds: float
) -> dict[tuple[str, str], list[Cost]]:
    """Starts new servers, and returns the costs of a group's chosen rows by (feature, interface)."""
    nodes = servers.cluster(NODES, "--memcached-port=0", *flags)
    with nodes as cluster, servers.redis() as redis_server, servers.memcached() as memcached_server:
        at = Servers(cluster, redis_server, memcached_server)
        if group.size_is_of_map:
            for service in at.nodes, at.redis:
                service.prepare(Workload("redis", iter([]), bool, setup=redis.filler(size)))
            with Client(cluster.nodes[0].url) as client:
                next(client.keys())  # The first listing starts a thread that builds the sorted index.
            time.sleep(INDEX_SECONDS)
        return {
            (feature.name, interface): measure(sides, runs, seconds)
            for feature in group.features
            for interface, sides in interfaces(feature, group, size, at)
            if is_chosen(feature.name, interface)
        }


def cells(costs_by_size: Sequence[list[Cost]]) -> list[str]:
    """Returns the latency and the CPU of both sides in milliseconds, with a figure for each size in each cell."""
    by_side = zip(*costs_by_size, strict=True)
    columns = [column for costs in by_side for column in zip(*costs, strict=True)]
    return [*(" / ".join(rounded(1000 * figure) for figure in column) for column in columns), "", ""][:4]


def main(arguments: list[str]) -> None:
    parser = argument_parser("features", __doc__)
    add_run_options(parser, runs=1, seconds=0.25)
    parser.add_argument("--only", action="append", metavar="SUBSTRING", help="only such features; repeatable")
    parser.add_argument("--through", default="", metavar="SUBSTRING", help="only such interfaces")
    options, flags = parser.parse_known_args(arguments)
    if missing := [name for name in ("redis-server", "redis-cli", "memcached") if not shutil.which(name)]:
        raise SystemExit(f"this benchmark needs {' and '.join(missing)} on the PATH")

    def is_chosen(feature: str, interface: str = options.through) -> bool:
        is_named = any(text.lower() in feature.lower() for text in options.only or [""])
        return is_named and options.through.lower() in interface.lower()

    groups = [group for group in GROUPS if any(is_chosen(feature.name) for feature in group.features)]
    if not groups:
        names = "\n".join(feature.name for group in GROUPS for feature in group.features)
        parser.error(f"no feature contains {' or '.join(map(repr, options.only))}; the features are:\n{names}")
    print(machine())
    for group in groups:
        results = [measure_size(group, size, is_chosen, flags, options.runs, options.seconds) for size in group.sizes]
        print(f"\n### {group.title}")
        print_table_head(["feature", "interface"], ["latency, ms", "CPU, ms", "rival's latency", "rival's CPU"])
        for row in results[0]:
            print_cells(*row, *cells([result[row] for result in results]))
