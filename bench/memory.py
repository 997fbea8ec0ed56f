"""Measures the memory of entries, and a node's start time, idle memory, threads and processor time.

    python bench/memory.py [--max-entries 1000000]

Memory per entry is the growth of a new process's resident memory, without keys and values. In small stores an entry
takes more, because fewer entries share each of the hash tree's 65,536 leaves. The target is for a million: it is
what the store assumes when it decides how many cache entries fit into the memory.
"""

import argparse
import os
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median

import requests

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from bench.common import print_header, print_row
from gossip.clock import MICROS
from gossip.store.entry import Entry, encode_attributes
from gossip.store.store import Store
from gossip.store.table import CACHE_OVERHEAD, ENTRY_OVERHEAD, NUMBER_OVERHEAD, StoreLimits
from tests.support.nodes import RunningNode, wait_until
from tests.support.probes import MIB, cpu_seconds, resident

IDLE_SECONDS = 20
CONNECTIONS = 512
BATCH = 10_000


def write_cached(store: Store, key: bytes, value: bytes, ttl: int = 0) -> None:
    """Write what a memcached client would write, and then read."""
    expiry = store.clock.wall() + ttl * MICROS if ttl else 0
    store.write(key, value, encode_attributes(expiry, flags=0))
    store.touch(bytes([*key]))  # each request has its own copy of the key
    if len(store.cache.reads) > BATCH:
        store.cache.renew_used()


def write_cached_counter(store: Store, key: bytes, _: bytes) -> None:
    write_cached(store, key, b"1")
    store.add(key, 1)


KINDS: dict[str, tuple[Callable[[Store, bytes, bytes], object], int]] = {
    "written": (Store.put, ENTRY_OVERHEAD),
    "received": (lambda store, key, value: store.merge([(key, Entry(store.clock.wall(), 2, value))]), ENTRY_OVERHEAD),
    "counters": (lambda store, key, _: store.add(key, 1), ENTRY_OVERHEAD + NUMBER_OVERHEAD),
    "cached": (write_cached, ENTRY_OVERHEAD + CACHE_OVERHEAD),
    "cached with expiry": (partial(write_cached, ttl=86_400), ENTRY_OVERHEAD + CACHE_OVERHEAD),
    "cached counters": (write_cached_counter, 2 * ENTRY_OVERHEAD + CACHE_OVERHEAD + NUMBER_OVERHEAD),
}
"""How to write each kind of entry, and what the store assumes that it takes besides key and value, in bytes."""


def fill(kind: str, count: int, value_bytes: int) -> None:
    """Fill a store in this process, and print the overhead of each key in bytes."""
    store = Store(1, limits=StoreLimits(store_bytes=2**40))
    write, before = KINDS[kind][0], resident()
    for number in range(count):
        write(store, b"key-%07d" % number, b"%0*d" % (value_bytes, number))
    store.cache.renew_used()
    store.fingerprint()
    print((resident() - before - store.total_bytes) / count)


def measure_entries(max_entries: int) -> None:
    for kind, (_, assumed) in KINDS.items():
        for count in (10_000, 100_000, 1_000_000):
            for value_bytes in (10, 100):
                if count <= max_entries:
                    command = [sys.executable, __file__, "--fill", kind, str(count), str(value_bytes)]
                    overhead = float(subprocess.run(command, check=True, capture_output=True, text=True).stdout)
                    what = f"overhead of an entry: {count:,} {kind}, values of {value_bytes} B"
                    print_row(what, overhead, "B", assumed if count >= 1_000_000 else None)


def start_milliseconds() -> float:
    start = time.monotonic()
    with RunningNode() as node:
        requests.get(f"{node.url}/stats", timeout=5)
        return (time.monotonic() - start) * 1000


def measure_idle_node() -> None:
    print_row("start to first response", median(start_milliseconds() for _ in range(9)), "ms", 250)
    with RunningNode() as node, ExitStack() as stack:
        pid = node.process.pid
        wait_until(lambda: "is up" in node.log)
        print_row("resident memory after the start", resident(pid) / MIB, "MiB", 26)
        print_row("threads", len(os.listdir(f"/proc/{pid}/task")), "", 8)
        before = cpu_seconds(pid)
        time.sleep(IDLE_SECONDS)
        print_row("processor when idle, without peers", (cpu_seconds(pid) - before) / IDLE_SECONDS * 100, "%", 0.3)
        memory = resident(pid)
        for _ in range(CONNECTIONS):
            session = stack.enter_context(requests.Session())
            session.get(f"{node.url}/map?k=a", timeout=5)
        print_row(f"{CONNECTIONS} idle connections", (resident(pid) - memory) / MIB, "MiB", 20)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument(
        "--max-entries", type=int, default=1_000_000, help="size of the largest store; default 1,000,000"
    )
    parser.add_argument("--fill", nargs=3, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.fill:
        fill(options.fill[0], int(options.fill[1]), int(options.fill[2]))
        return
    print_header()
    measure_idle_node()
    measure_entries(options.max_entries)


if __name__ == "__main__":
    main()
