"""Measures three nodes each of Gossipcar, etcd and NATS KV on loopback, through each system's asyncio client.

Latencies are medians for a quiet application: values of 300 bytes, at most 20 requests a second, and the nodes in turn.
The systems take turns too. etcd and NATS KV replicate by consensus, so their plain write also waits for a majority.
Gossipcar has its default settings and a peer secret. The modules in bench/rivals/ explain the settings of the rivals.

All rows take about four minutes. If a server or a client is missing, the command says how to install it.
"""

import asyncio
import tempfile
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from bench.common import argument_parser, machine, print_cells, print_table_head
from bench.rivals import failures, gossipcar, idle, latency
from bench.rivals.installation import missing_packages
from bench.rivals.system import System
from bench.servers import find_code
from tests.support.nodes import ROOT

Rows = dict[str, Callable[[Sequence[System]], Awaitable[list[str]]]]
"""By the name of a row: the measurement, which returns a cell for each system."""


def all_rows(samples: int) -> Rows:
    """Returns the rows in the order in which they must run: unused nodes first, and killed nodes last."""
    tenth = max(1, samples // 10)
    return {
        "an idle node: memory, and percent of a core": idle.memory_and_cpu,
        "a read": partial(latency.read, samples),
        "a plain write": partial(latency.plain_write, samples),
        "a write that a majority has": partial(latency.majority_write, samples),
        f"a majority's write after {latency.QUIET_SECONDS} quiet seconds": partial(latency.quiet_write, tenth),
        "from a write to another node's watcher": partial(latency.to_watcher, samples),
        "from a write to another node's watcher, with `follow`": partial(latency.to_follow, samples),
        "each node hangs in turn: the longest wait for a majority's write": failures.hung_node,
        "writes after two of three nodes are killed": failures.killed_nodes,
    }


async def compare(roots: dict[str, Path], rows: Rows) -> None:
    """Starts the rivals and, under its name, the Gossipcar of each folder. Prints their versions and the table."""
    from bench.rivals import etcd, nats_kv  # only now, so that --help works without their clients

    async with AsyncExitStack() as stack:
        starts = [*(gossipcar.running(name, root) for name, root in roots.items()), etcd.running(), nats_kv.running()]
        systems = [await stack.enter_async_context(start) for start in starts]
        print(machine())
        for system in systems:
            print(f"{system.name}: {system.versions}")
            await system.wait_until_healthy()
        print_table_head(["measurement"], [system.name for system in systems])
        for name, measure in rows.items():
            print_cells(name, *await measure(systems))


def main(arguments: list[str]) -> None:
    parser = argument_parser("rivals", __doc__)
    parser.add_argument(
        "--beside", metavar="VERSION", help="add a column for this git revision or folder, with its own client"
    )
    parser.add_argument(
        "--only", action="append", metavar="SUBSTRING", help="measure only rows whose name contains this; repeatable"
    )
    parser.add_argument(
        "--samples", type=int, default=90, help="samples for each latency, a tenth after quiet seconds; default 90"
    )
    options = parser.parse_args(arguments)
    if options.samples < 1:
        parser.error("--samples must be at least 1")
    rows, wanted = all_rows(options.samples), [text.lower() for text in options.only or [""]]
    for text in wanted:
        if not any(text in name for name in rows):
            parser.error(f"no row contains {text!r}; the rows are:\n" + "\n".join(rows))
    if missing := missing_packages():
        raise SystemExit("\n".join(missing))
    with tempfile.TemporaryDirectory() as scratch:
        roots = {"Gossipcar": ROOT}
        if options.beside:
            roots[f"Gossipcar at {options.beside}"] = find_code(options.beside, Path(scratch))
        asyncio.run(compare(roots, {name: row for name, row in rows.items() if any(text in name for text in wanted)}))
