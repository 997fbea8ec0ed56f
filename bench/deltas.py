"""Measures the CPU and the traffic of one change to a hash, set or sorted set, by the number of its members.

Three nodes have a peer secret and `MAX_VALUE_BYTES=8Mi`. Members have 36 random hex digits. One client sends 20 changes
per second to the nodes in turn, so that syncs count, too. CPU and traffic are those of all nodes, per change; traffic
is the bytes of the messages between them, without HTTP and TCP headers. The sizes take turns. CPU is the median of the
runs, and traffic the mean, because a few syncs make up much of it.

With `--other`, a cluster of that version gets the same changes in turns with this checkout's. With the defaults, the
benchmark takes about three minutes, and twice as long with `--other`.
"""

import itertools
import random
import re
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from statistics import mean, median
from typing import NamedTuple

import requests

from bench import servers
from bench.common import add_run_options, argument_parser, machine, print_cells, print_table_head, verdict
from bench.load import BadReply
from bench.measurement import cpu_seconds
from tests.support.nodes import ROOT
from tests.support.resp import Client, connected

CHANGES_PER_SECOND = 20
FEW, MANY, MOST = 10, 10_000, 100_000
MAX_CPU_RATIO, MAX_KILOBYTES = 1.6, 20
"""Targets for a change at `MANY` members: its CPU as a multiple of that at `FEW`, and its traffic."""
MAX_CPU_RATIO_TO_WHOLE, MAX_KILOBYTES_AT_MOST = 0.45, 500
"""Targets for a change at `MOST` members: its CPU relative to a version without deltas, and its traffic."""

_FILL_BATCH = 10_000
_SENT_BYTES = re.compile(r"^gossipcar_peer_sent_bytes_total\S* (\S+)$", re.MULTILINE)

Command = Sequence[str | int]
_rng = random.Random(1)


def member() -> str:
    return _rng.randbytes(18).hex()


def add_then_expire(key: str, *_: int) -> list[list[Command]]:
    """Returns two commands, of which the second is sent after the reply to the first."""
    return [[("SADD", key, member())], [("EXPIRE", key, 3600)]]


def window(key: str, size: int, number: int) -> list[Command]:
    """Returns a rate limiter's transaction, which drops the oldest member and adds the newest."""
    changes = ("ZREMRANGEBYSCORE", key, 0, number - size), ("ZADD", key, number, member())
    return [("MULTI",), *changes, ("ZCARD", key), ("EXPIRE", key, 3600), ("EXEC",)]


class Change(NamedTuple):
    """One kind of change. `number` counts the members that a collection has got."""

    name: str
    fill: str
    """The command that fills the collection."""
    round_trips: Callable[[str, int, int], list[list[Command]]]
    """Returns the pipelines of one change, for (key, size, number)."""
    sizes: Sequence[int] = (FEW, MANY)
    has_targets: bool = True


_FILL_ARGUMENTS = {
    "SADD": lambda number: (member(),),
    "HSET": lambda number: (member(), number),
    "ZADD": lambda number: (number, member()),
}

CHANGES = [
    Change("SADD", "SADD", lambda key, *_: [[("SADD", key, member())]], (FEW, MANY, MOST)),
    Change("SADD, then EXPIRE", "SADD", add_then_expire, has_targets=False),
    Change("HSET", "HSET", lambda key, _, number: [[("HSET", key, member(), number)]]),
    Change("ZADD", "ZADD", lambda key, size, _: [[("ZADD", key, _rng.randrange(size), member())]]),
    Change("sliding window", "ZADD", lambda *arguments: [window(*arguments)]),
]


class Cost(NamedTuple):
    """The cost of one change, summed over the nodes."""

    cpu_ms: float
    kilobytes: float


def send(client: Client, commands: Sequence[Command]) -> None:
    """Sends a pipeline, and reads its replies. Raises BadReply."""
    for reply in client.pipeline(commands):
        for part in reply if isinstance(reply, list) else [reply]:
            if isinstance(part, str) and part.startswith("-"):
                raise BadReply(f"{commands[0][0]} has failed: {part}")


def sent_bytes(cluster: servers.Cluster) -> float:
    pages = (requests.get(f"{node.health_url}/metrics", timeout=10).text for node in cluster.nodes)
    return sum(float(_SENT_BYTES.findall(page)[0]) for page in pages)


def measure(cluster: servers.Cluster, change: Change, size: int, seconds: float) -> Cost:
    """Fills a new collection, changes it for some seconds, and deletes it. Raises BadReply."""
    key, count = "collection", max(1, round(seconds * CHANGES_PER_SECOND))
    with ExitStack() as stack:
        clients = [stack.enter_context(connected(port)) for port in cluster.ports["redis"]]
        for start in range(0, size, _FILL_BATCH):
            members = map(_FILL_ARGUMENTS[change.fill], range(start, min(size, start + _FILL_BATCH)))
            send(clients[0], [(change.fill, key, *itertools.chain.from_iterable(members))])
        cluster.wait_until_replicated()
        bytes_before = sent_bytes(cluster)
        cpu_before, began = sum(map(cpu_seconds, cluster.pids)), time.perf_counter()
        for done, client in zip(range(count), itertools.cycle(clients)):
            for commands in change.round_trips(key, size, size + done):
                send(client, commands)
            time.sleep(max(0.0, began + (done + 1) / CHANGES_PER_SECOND - time.perf_counter()))
        cpu = sum(map(cpu_seconds, cluster.pids)) - cpu_before
        cost = Cost(cpu / count * 1e3, (sent_bytes(cluster) - bytes_before) / count / 1e3)
        send(clients[0], [("DEL", key)])
    return cost


def rows(clusters: Sequence[servers.Cluster], change: Change, runs: int, seconds: float) -> Iterator[list[str]]:
    """Yields the cells of one row for each size. The first cluster is that of this checkout."""
    results: dict[tuple[int, int], list[Cost]] = {}
    turns = [*itertools.product(change.sizes, range(len(clusters)))]
    for _ in range(runs):
        for size, side in turns:
            results.setdefault((size, side), []).append(measure(clusters[side], change, size, seconds))
        turns.reverse()
    costs = {
        turn: Cost(median(run.cpu_ms for run in found), mean(run.kilobytes for run in found))
        for turn, found in results.items()
    }
    for size in change.sizes:
        own, other = costs[size, 0], costs.get((size, 1))
        to_few = own.cpu_ms / costs[FEW, 0].cpu_ms
        cells = [change.name, f"{size:,}", f"{own.cpu_ms:.1f}", f"{to_few:.2f}", f"{own.kilobytes:,.1f}"]
        if other:
            cells += f"{other.cpu_ms:.1f}", f"{own.cpu_ms / other.cpu_ms:.2f}", f"{other.kilobytes:,.1f}"
        if size == MANY and change.has_targets:
            cells.append(verdict(to_few <= MAX_CPU_RATIO and own.kilobytes <= MAX_KILOBYTES))
        elif size == MOST and other:
            is_cheap = own.cpu_ms / other.cpu_ms <= MAX_CPU_RATIO_TO_WHOLE
            cells.append(verdict(is_cheap and own.kilobytes <= MAX_KILOBYTES_AT_MOST))
        else:
            cells.append("")
        yield cells


def main(arguments: list[str]) -> None:
    parser = argument_parser("deltas", __doc__)
    parser.add_argument("--other", help="a git revision without deltas, or a folder with its gossipcar.py")
    names = [change.name for change in CHANGES]
    parser.add_argument("--only", action="append", choices=names, metavar="CHANGE", help=f"one of {names}; repeatable")
    add_run_options(parser, runs=3, seconds=5)
    options = parser.parse_args(arguments)
    print(machine())
    with ExitStack() as stack:
        roots, columns = [ROOT], ["members", "CPU, ms", f"ratio to {FEW} members", "traffic, kB"]
        if options.other:
            roots.append(servers.find_code(options.other, Path(stack.enter_context(tempfile.TemporaryDirectory()))))
            columns += "other's CPU, ms", "ratio to other", "other's traffic, kB"
        clusters = [stack.enter_context(servers.cluster(3, "--max-value-bytes=8Mi", root=root)) for root in roots]
        print_table_head(["change"], [*columns, "target"])
        for change in CHANGES:
            if change.name in (options.only or names):
                for cells in rows(clusters, change, options.runs, options.seconds):
                    print_cells(*cells)
