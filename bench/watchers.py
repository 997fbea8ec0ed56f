"""Measures the cost of clients of `GET /watch`: memory per watcher, and CPU and GET latency during steady writes.

All watchers are connections of one separate process, which only reads.
"""

import argparse
import selectors
import socket
import subprocess
import time
from contextlib import ExitStack
from statistics import median

from bench.common import PacedWrites, argument_parser, child_command, percentile_99, print_target_head, print_target_row
from bench.measurement import cpu_seconds
from tests.support.load import Client
from tests.support.nodes import RunningNode, wait_until
from tests.support.probes import KIB, resident

MAX_KIB_PER_WATCHER = 100.0
MAX_GET_P99_MS = 10.0
MAX_COST_OF_OTHER_KEYS = 1.5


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
    parser.add_argument("--watch", nargs=2, type=int, help=argparse.SUPPRESS)
    options = parser.parse_args(arguments)
    if options.watch:
        watch(*options.watch)
        return
    print_target_head()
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
