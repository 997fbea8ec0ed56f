"""Measures how fast an empty node copies the map from a peer, and the peer's read latency during the copy.

First a new node copies twice `--entries` entries without other load. If `redis-server` is installed, a Redis replica
copies as many, with `repl-diskless-sync-delay 0`. Then another new node copies `--entries` entries while 8 closed-loop
clients read one key from the full node, in runs of one second. Three runs after the copy are the baseline.

Values have 100 bytes. With `--setex`, the new node must also index each entry by its expiry and its last use.
"""

import argparse
import itertools
import logging
import os
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from statistics import median

import requests

from bench.common import argument_parser, child_command, percentile_99, print_target_head, print_target_row, verdict
from bench.load import Run, Workload, run_closed_loop
from bench.measurement import cpu_seconds
from bench.servers import redis, secret_file
from bench.workloads.checks import http_reply
from gossip.cli.run_node import GIL_SWITCH_SECONDS
from gossip.clock import MICROS
from gossip.config import settings
from gossip.node import open_node
from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.entry import Entry
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.probes import MIB, peak_memory, resident
from tests.support.resp import connected

STORE_BYTES = 2**30
TTL_SECONDS = 86_400
IDLE_SECONDS = 20
MIN_ENTRIES_PER_SECOND = 100_000
MAX_EXTRA_MIB = 64.0
MAX_IDLE_PERCENT = 0.3
MAX_P99_MS = 10.0


def entry_at(stamp: int, is_setex: bool) -> Entry:
    """Returns an entry as Redis' `SETEX` writes it, or one without attributes."""
    attributes = encode_attributes(stamp + TTL_SECONDS * MICROS, flags=0) if is_setex else b""
    return Entry(stamp, 2, b"v" * 100, attributes)


def run_full_node(peer_port: int, client_port: int, count: int, is_setex: bool) -> None:
    """Runs a node with `count` entries in this process, until the process is killed."""
    flags = {"client_port": str(client_port), "peer_port": str(peer_port), "max_store_bytes": str(STORE_BYTES)}
    sys.setswitchinterval(GIL_SWITCH_SECONDS)  # `gossipcar.py` sets the same GIL switch interval.
    logging.disable(logging.WARNING)  # hides the warning about a missing peer: this node only answers syncs
    node = open_node(settings.load_settings(flags, {"PEER_SECRET_FILE": os.environ["PEER_SECRET_FILE"]}), {})
    now = node.storage.store.clock.wall()
    node.storage.store.merge((b"key-%07d" % number, entry_at(now + number, is_setex)) for number in range(count))
    node.storage.store.put(b"key", b"v" * 100)
    node.start()
    threading.Event().wait()


def responds(port: int) -> bool:
    """Returns whether a node responds on this client port."""
    try:
        return requests.get(f"http://127.0.0.1:{port}/stats", timeout=1).ok
    except requests.RequestException:
        return False


@contextmanager
def full_and_new_node(count: int, is_setex: bool) -> Iterator[tuple[int, int, RunningNode]]:
    """Starts a node with `count` entries and an empty node. Yields (full node's PID, its client port, empty node)."""
    peer_port, client_port = free_ports(2)
    command = child_command("bootstrap", "--run-full-node", peer_port, client_port, "--entries", count)
    if is_setex:
        command.append("--setex")
    with secret_file() as secret:
        environ = {"PEER_SECRET_FILE": str(secret)}
        full = subprocess.Popen(command, cwd=ROOT, env=os.environ | environ)
        try:
            wait_until(lambda: responds(client_port), seconds=120, what="start of the full node")
            flags = f"--peers=localhost:{peer_port}", f"--max-store-bytes={STORE_BYTES}"
            with RunningNode(*flags, environ=environ) as new:
                yield full.pid, client_port, new
        finally:
            full.kill()
            full.wait()


def is_ready(node: RunningNode) -> bool:
    """Returns whether the node's readiness probe succeeds, which it does when its bootstrap is done."""
    return requests.get(f"{node.peer_url}/readyz", timeout=5).ok


def measure_undisturbed(count: int, is_setex: bool) -> None:
    """Prints the speed, CPU time and peak memory of copying `count` entries, and both nodes' idle CPU afterwards."""
    with full_and_new_node(count, is_setex) as (full, _, node):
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
    print_target_head()
    met = verdict(rate >= MIN_ENTRIES_PER_SECOND)
    print(f"| entries/s, {count:,} in all | {rate:,.0f} | >= {MIN_ENTRIES_PER_SECOND:,} | {met} |")
    print_target_row("CPU per entry, new node", costs[0], "µs")
    print_target_row("CPU per entry, full node", costs[1], "µs")
    print_target_row("time until the new node is ready", ready, "s")
    print_target_row("new node: peak memory above its final memory", extra_of_new / MIB, "MiB", MAX_EXTRA_MIB)
    print_target_row("full node: peak memory above its initial memory", extra_of_full / MIB, "MiB", MAX_EXTRA_MIB)
    print_target_row("CPU when idle, answering an exchange per second", idle[0], "%", MAX_IDLE_PERCENT)
    print_target_row("CPU when idle, starting an exchange per second", idle[1], "%", MAX_IDLE_PERCENT)


def redis_full_sync_seconds(count: int, is_setex: bool) -> float:
    """Returns the time from `REPLICAOF` until an empty Redis serves `count` such keys."""
    ttl = ("EX", TTL_SECONDS) if is_setex else ()
    with redis() as full, redis() as new:
        (port,) = full.ports["redis"]
        with connected(port) as primary, connected(*new.ports["redis"]) as replica:
            primary.ask("FLUSHALL")
            for first in range(0, count, 1000):
                numbers = range(first, min(first + 1000, count))
                primary.pipeline([("SET", b"key-%07d" % number, b"v" * 100, *ttl) for number in numbers])
            start = time.monotonic()
            replica.ask("REPLICAOF", "127.0.0.1", port)
            wait_until(lambda: replica.ask("DBSIZE") == count, 300, "the replica's full sync")
            return time.monotonic() - start


def measure_reads(count: int, is_setex: bool) -> None:
    """Prints the full node's read throughput and latency, while a new node copies `count` entries and afterwards."""
    request = b"GET /map/key HTTP/1.1\r\nHost: localhost\r\n\r\n"
    workload = Workload("http", itertools.repeat(request), http_reply((b"200",), min_body_bytes=100))
    with full_and_new_node(count, is_setex) as (_, port, node):
        start = time.monotonic()
        during: list[Run] = []
        while not during or int(node.stats()["entries"]) < count:
            during.append(run_closed_loop([port] * 8, workload, seconds=1))
        rate = count / (time.monotonic() - start)
        wait_until(lambda: is_ready(node), 300, "readiness")
        after = [run_closed_loop([port] * 8, workload, seconds=1) for _ in range(3)]
    for label, runs in ((f"while the node sends {rate:,.0f} entries/s", during), ("the same node, idle", after)):
        p99 = [percentile_99(run.latencies) * 1000 for run in runs]
        requests_per_second = median(len(run.latencies) / run.seconds for run in runs)
        figures = f"{requests_per_second:,.0f} | {median(p99):.2f} | {max(p99):.2f}"
        print(f"| {label} | {figures} | {MAX_P99_MS:g} | {verdict(max(p99) < MAX_P99_MS)} |", flush=True)


def main(arguments: list[str]) -> None:
    parser = argument_parser("bootstrap", __doc__)
    parser.add_argument("--entries", type=int, default=500_000, help="default 500,000, and twice that undisturbed")
    parser.add_argument("--setex", action="store_true", help="evictable entries with a TTL, as `SETEX` writes them")
    parser.add_argument("--skip-reads", action="store_true", help="print only the first table")
    parser.add_argument("--run-full-node", type=int, nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args(arguments)
    if options.run_full_node:
        run_full_node(options.run_full_node[0], options.run_full_node[1], options.entries, options.setex)
        return
    measure_undisturbed(2 * options.entries, options.setex)
    if shutil.which("redis-server"):
        seconds = redis_full_sync_seconds(2 * options.entries, options.setex)
        print_target_row("full sync of a Redis replica", seconds, "s")
    if options.skip_reads:
        return
    print("\n| GET, 8 connections | requests/s | p99 ms, median | p99 ms, worst second | target | |")
    print("| --- | ---: | ---: | ---: | ---: | --- |")
    measure_reads(options.entries, options.setex)
