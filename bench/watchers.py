"""Measures the cost of clients of `GET /watch`: memory per watcher, and CPU and GET latency during steady writes.

All watchers are connections of one separate process, which only reads. The first rows are for a watch with `values=1`.
"""

import argparse
import json
import selectors
import socket
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from statistics import median
from urllib.request import urlopen

from bench.common import PacedWrites, argument_parser, child_command, percentile_99, print_target_head, print_target_row
from bench.measurement import cpu_seconds
from tests.support.load import Client
from tests.support.nodes import RunningNode, wait_until
from tests.support.probes import KIB, resident
from tests.support.watcher import Watcher

MAX_KIB_PER_WATCHER = 100.0
MAX_GET_P99_MS = 10.0
MAX_COST_OF_OTHER_KEYS = 1.5
MAX_COST_OF_VALUES = 1.5
MAX_WAIT_MS = 100.0


def count_paged(url: str) -> int:
    """Reads and parses the values in the largest pages of `/keys`, and returns their number."""
    count, after = 0, ""
    while after is not None:
        with urlopen(f"{url}/keys?prefix=config/&values=1&limit=10000&after={after}") as response:
            page = json.load(response)
        count, after = count + len(page["entries"]), page["next"]
    return count


def count_watched(url: str) -> int:
    """Reads and parses the events of a watch up to `synced`, and returns the number of values."""
    with Watcher(url, "?prefix=config/&values=1") as watcher:
        return [*iter(lambda: watcher.next().name, "synced")].count("put")


def measure_values(count: int) -> None:
    """Prints how long other clients wait while a watch brings values, and how long it takes compared with paging."""
    with RunningNode() as node:
        for first in range(0, count, 1000):
            values = {f"config/{number}": {"value": "v" * 100} for number in range(first, min(count, first + 1000))}
            urlopen(f"{node.url}/map", json.dumps(values).encode()).close()
        measure_waits(node)  # first, so that it includes building the index of keys
        seconds: dict[object, list[float]] = {count_paged: [], count_watched: []}
        for read in (count_paged, count_watched) * 3:
            start = time.perf_counter()
            assert read(node.url) == count
            seconds[read].append(time.perf_counter() - start)
    paged, watched = map(median, seconds.values())
    print_target_row(f"{count:,} values from /keys", paged, "s", digits=2)
    print_target_row(f"{count:,} values from /watch", watched, "s", digits=2)
    print_target_row("values from /watch, relative to /keys", watched / paged, "times", MAX_COST_OF_VALUES, digits=2)


def measure_waits(node: RunningNode) -> None:
    """Prints the longest wait for a GET and for a watcher's event, while another process watches with `values=1`."""
    reader, writer = Client(node), Client(node)

    def longest_ms(action: Callable[[], object]) -> float:
        longest = 0.0
        while child.poll() is None:
            start = time.perf_counter()
            action()
            longest = max(longest, time.perf_counter() - start)
            time.sleep(0.001)
        return longest * 1000

    with (
        Watcher(node.url, "?k=other") as other,
        subprocess.Popen(child_command("watchers", "--watch-values", node.url)) as child,
        ThreadPoolExecutor(2) as threads,
    ):
        actions = (lambda: reader.get("config/0"), lambda: (writer.put("other", "v"), other.next()))
        get, event = threads.map(longest_ms, actions)
    assert child.returncode == 0
    print_target_row("GET while a watch brings the values, maximum", get, "ms", MAX_WAIT_MS)
    print_target_row("from a write to another watcher's event meanwhile, maximum", event, "ms", MAX_WAIT_MS)


def measure_other_keys(watchers: int, per_second: float, seconds: float) -> None:
    """Prints the CPU of a node at which many clients watch keys that nobody writes, relative to one such client."""
    with ExitStack() as stack:
        nodes = [stack.enter_context(RunningNode()) for _ in range(2)]
        for node, count in zip(nodes, (1, watchers), strict=True):
            for number in range(count):
                connection = stack.enter_context(socket.create_connection(("127.0.0.1", node.client_port)))
                connection.sendall(b"GET /watch?k=user:%d HTTP/1.1\r\nHost: localhost\r\n\r\n" % number)
                connection.recv(65536)
        before = [cpu_seconds(node.process.pid) for node in nodes]
        with PacedWrites(Client(nodes[0]), per_second), PacedWrites(Client(nodes[1]), per_second):
            time.sleep(seconds)
        one, many = (cpu_seconds(node.process.pid) - cpu for node, cpu in zip(nodes, before, strict=True))
    label = f"CPU with {watchers} watchers of other keys, relative to one"
    print_target_row(label, many / one, "times", MAX_COST_OF_OTHER_KEYS, digits=2)


def watch(port: int, count: int) -> None:
    """Opens `count` watch streams and prints `watching`. When all streams have ended, prints the number of events."""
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
    """Prints the GET latency and the node's CPU during steady writes, and returns the number of writes."""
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
    print_target_row(f"GET with {load}, median", median(latencies), "ms", digits=2)
    print_target_row(f"GET with {load}, p99", percentile_99(latencies), "ms", at_most, digits=2)
    print_target_row(f"CPU with {load}", cpu / seconds * 100, "%", digits=0)
    return count


def main(arguments: list[str]) -> None:
    parser = argument_parser("watchers", __doc__)
    parser.add_argument("--watchers", type=int, default=200, help="default 200")
    parser.add_argument("--rate", type=float, default=1000, help="writes per second; default 1000")
    parser.add_argument("--seconds", type=float, default=10.0, help="duration of the writes; default 10")
    parser.add_argument("--values", type=int, default=100_000, help="values that a watch brings; default 100000")
    parser.add_argument("--watch-values", help=argparse.SUPPRESS)
    parser.add_argument("--watch", nargs=2, type=int, help=argparse.SUPPRESS)
    options = parser.parse_args(arguments)
    if options.watch:
        watch(*options.watch)
        return
    if options.watch_values:
        count_watched(options.watch_values)
        return
    print_target_head()
    measure_values(options.values)
    measure_other_keys(options.watchers, options.rate, options.seconds)
    with RunningNode() as node:
        measure_reads(node, "no watchers", options.rate, options.seconds, at_most=None)
    with RunningNode() as node:
        wait_until(lambda: "is up" in node.log)
        before = resident(node.process.pid)

        def print_memory(when: str) -> None:
            each = (resident(node.process.pid) - before) / KIB / options.watchers
            print_target_row(f"memory per watcher {when}", each, "KiB", MAX_KIB_PER_WATCHER)

        command = child_command("watchers", "--watch", node.client_port, options.watchers)
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watchers:
            assert watchers.stdout
            assert watchers.stdout.readline() == "watching\n"
            print_memory("when idle")
            name = f"{options.watchers} watchers"
            writes = measure_reads(node, name, options.rate, options.seconds, MAX_GET_P99_MS)
            print_memory("after the writes, with the change log")
            node.process.terminate()
            events = int(watchers.stdout.read()) / options.watchers
        print_target_row(
            "events per watcher and write, including those of the benchmark's own key `now`",
            events / writes,
            "",
            digits=2,
        )
