"""Measures how fast an empty node gets everything from a peer, and how clients are served during it. Needs wrk.

    python bench/bootstrap.py [--entries 500000]

First the new node receives a million entries undisturbed. Then it receives half a million while wrk reads from the full
node over 8 connections, in runs of a second. Runs afterwards, when both are idle, are for comparison.
"""

import argparse
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median

import requests

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from bench.common import print_header, print_row, verdict
from bench.http_throughput import Load, Result, measure
from gossip import settings
from gossip.cli import SWITCH_SECONDS
from gossip.commands.demo.nodes import free_ports
from gossip.node import Node
from gossip.store.entry import Entry
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.probes import MIB, cpu_seconds, peak_memory, resident

STORE_BYTES = 2**30
IDLE_SECONDS = 20
MIN_ENTRIES_PER_SECOND = 100_000
MAX_EXTRA_MIB = 64.0
MAX_IDLE_PERCENT = 0.3
MAX_P99_MS = 10.0


def run_full_node(peer_port: int, client_port: int, count: int) -> None:
    """Run a node with this many entries in this process."""
    flags = {"client_port": str(client_port), "peer_port": str(peer_port), "max_store_bytes": str(STORE_BYTES)}
    sys.setswitchinterval(SWITCH_SECONDS)  # as `gossipcar.py` does
    node = Node(settings.load_settings(flags, {}))
    now = node.store.clock.wall()
    node.store.merge((b"key-%07d" % number, Entry(now + number, 2, b"v" * 100)) for number in range(count))
    node.store.put(b"key", b"v" * 100)
    node.start()
    threading.Event().wait()


def answers(port: int) -> bool:
    try:
        return requests.get(f"http://127.0.0.1:{port}/stats", timeout=1).ok
    except requests.RequestException:
        return False


@contextmanager
def full_and_new_node(count: int) -> Iterator[tuple[int, str, RunningNode]]:
    """Start a node with this many entries and an empty one. Yield the first one's process ID and URL, and the other."""
    peer_port, client_port = free_ports(2)
    command = [sys.executable, __file__, "--run-full-node", str(peer_port), str(client_port), "--entries", str(count)]
    full = subprocess.Popen(command, cwd=ROOT)
    try:
        wait_until(lambda: answers(client_port), seconds=120, what="start of the full node")
        with RunningNode(f"--peers=127.0.0.1:{peer_port}", f"--max-store-bytes={STORE_BYTES}") as new:
            yield full.pid, f"http://127.0.0.1:{client_port}", new
    finally:
        full.kill()
        full.wait()


def is_ready(node: RunningNode) -> bool:
    return requests.get(f"{node.peer_url}/readyz", timeout=5).ok


def measure_undisturbed(count: int) -> None:
    with full_and_new_node(count) as (full, _, node):
        new = node.process.pid
        start, before, used_before = time.monotonic(), resident(full), cpu_seconds(full)
        wait_until(lambda: int(node.stats()["entries"]) >= count, 300, "all entries")
        rate = count / (time.monotonic() - start)
        costs = [seconds / count * 1e6 for seconds in (cpu_seconds(new), cpu_seconds(full) - used_before)]
        wait_until(lambda: is_ready(node), 300, "readiness")
        ready = time.monotonic() - start
        extra_of_new, extra_of_full = peak_memory(new) - resident(new), peak_memory(full) - before
        cpu = [cpu_seconds(pid) for pid in (full, new)]
        time.sleep(IDLE_SECONDS)
        idle = [(cpu_seconds(pid) - used) / IDLE_SECONDS * 100 for pid, used in zip((full, new), cpu, strict=True)]
    print_header()
    met = verdict(rate >= MIN_ENTRIES_PER_SECOND)
    print(f"| entries/s, {count:,} in all | {rate:,.0f} | >= {MIN_ENTRIES_PER_SECOND:,} | {met} |")
    print_row("processor time for each entry, new node", costs[0], "µs")
    print_row("processor time for each entry, full node", costs[1], "µs")
    print_row("time until the new node is ready", ready, "s")
    print_row("new node: peak memory above its final memory", extra_of_new / MIB, "MiB", MAX_EXTRA_MIB)
    print_row("full node: peak memory above its initial memory", extra_of_full / MIB, "MiB", MAX_EXTRA_MIB)
    print_row("processor when idle, answering an exchange per second", idle[0], "%", MAX_IDLE_PERCENT)
    print_row("processor when idle, starting an exchange per second", idle[1], "%", MAX_IDLE_PERCENT)


def measure_reads(count: int) -> None:
    """Print the figures of wrk during the transfer and afterwards."""
    with full_and_new_node(count) as (_, url, node):
        start = time.monotonic()
        load = Load("GET", f"{url}/map?k=key")
        during: list[Result] = []
        while int(node.stats()["entries"]) < count:
            during.append(measure(load, 1))
        rate = count / (time.monotonic() - start)
        wait_until(lambda: is_ready(node), 300, "readiness")
        after = [measure(load, 1) for _ in range(3)]
    for what, results in ((f"while the node sends {rate:,.0f} entries/s", during), ("the same node, idle", after)):
        p99 = [result.p99 for result in results]
        requests_per_second = median(result.rate for result in results)
        figures = f"{requests_per_second:,.0f} | {median(p99):.2f} | {max(p99):.2f}"
        print(f"| {what} | {figures} | {MAX_P99_MS:g} | {verdict(max(p99) < MAX_P99_MS)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--entries", type=int, default=500_000, help="default 500,000, and twice that undisturbed")
    parser.add_argument("--run-full-node", type=int, nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.run_full_node:
        run_full_node(options.run_full_node[0], options.run_full_node[1], options.entries)
        return
    if not shutil.which("wrk"):
        raise SystemExit("wrk is needed: apt-get install wrk")
    measure_undisturbed(2 * options.entries)
    print("\n| GET, 8 connections | requests/s | p99 ms, median | p99 ms, worst second | target | |")
    print("| --- | ---: | ---: | ---: | ---: | --- |")
    measure_reads(options.entries)


if __name__ == "__main__":
    main()
