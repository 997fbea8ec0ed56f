"""Measures what watchers cost a node: memory for each, and the latency of a GET while all receive many events.

    python bench/watchers.py [--watchers 200] [--rate 1000]

The watchers are connections of a separate process that only reads.
"""

import argparse
import selectors
import socket
import subprocess
import sys
import time
from pathlib import Path
from statistics import median

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from bench.common import PacedWrites, percentile_99, print_header, print_row
from tests.support.load import Client
from tests.support.nodes import RunningNode, wait_until
from tests.support.probes import KIB, cpu_seconds, resident

MAX_KIB_PER_WATCHER = 100.0
MAX_GET_P99_MS = 10.0


def watch(port: int, count: int) -> None:
    """Open this many watchers, report that they are connected, and print how many events they received at the end."""
    selector = selectors.DefaultSelector()
    for _ in range(count):
        connection = socket.create_connection(("127.0.0.1", port))
        connection.sendall(b"GET /watch HTTP/1.1\r\nHost: localhost\r\n\r\n")
        while b"\nid: " not in connection.recv(65536):
            pass
        selector.register(connection, selectors.EVENT_READ)
    print("watching", flush=True)
    events = 0
    while selector.get_map():
        for key, _ in selector.select():
            assert isinstance(key.fileobj, socket.socket)
            chunk = key.fileobj.recv(2**18)
            events += chunk.count(b"\nevent: put\n")
            if not chunk:
                selector.unregister(key.fileobj)
    print(events)


def measure_reads(node: RunningNode, watchers: str, per_second: float, seconds: float, at_most: float | None) -> int:
    """Print the latency of GETs during steady writes. Return the number of writes."""
    client, latencies = Client(node), []
    client.put("read", "v" * 100)
    cpu = cpu_seconds(node.process.pid)
    with PacedWrites(Client(node), per_second) as writes:
        start = time.perf_counter()
        while time.perf_counter() - start < seconds:
            sent = time.perf_counter()
            client.get("read")
            latencies.append((time.perf_counter() - sent) * 1000)
            time.sleep(0.001)
        count = writes.count
    cpu = cpu_seconds(node.process.pid) - cpu
    load = f"{count / seconds:,.0f} writes/s and {watchers}"
    print_row(f"GET with {load}, median", median(latencies), "ms", digits=2)
    print_row(f"GET with {load}, p99", percentile_99(latencies), "ms", at_most, digits=2)
    print_row(f"processor with {load}", cpu / seconds * 100, "%", digits=0)
    return count


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--watchers", type=int, default=200, help="default 200")
    parser.add_argument("--rate", type=float, default=1000, help="writes per second; default 1000")
    parser.add_argument("--seconds", type=float, default=10.0, help="duration of the writes; default 10")
    parser.add_argument("--watch", nargs=2, type=int, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.watch:
        watch(*options.watch)
        return
    print_header()
    with RunningNode() as node:
        measure_reads(node, "no watchers", options.rate, options.seconds, None)
    with RunningNode() as node:
        wait_until(lambda: "is up" in node.log)
        before = resident(node.process.pid)

        def print_memory(when: str) -> None:
            each = (resident(node.process.pid) - before) / KIB / options.watchers
            print_row(f"memory per watcher {when}", each, "KiB", MAX_KIB_PER_WATCHER)

        command = [sys.executable, __file__, "--watch", str(node.client_port), str(options.watchers)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watchers:
            assert watchers.stdout
            assert watchers.stdout.readline() == "watching\n"
            print_memory("when idle")
            name = f"{options.watchers} watchers"
            writes = measure_reads(node, name, options.rate, options.seconds, MAX_GET_P99_MS)
            print_memory("after the writes, with the change log")
            node.process.terminate()
            events = int(watchers.stdout.read()) / options.watchers
        print_row(
            "events per watcher and write, including those of the benchmark's own key `now`",
            events / writes,
            "",
            digits=2,
        )


if __name__ == "__main__":
    main()
