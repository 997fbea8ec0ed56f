"""Measures pub/sub with a subscriber at each node: lost, duplicated and reordered messages, and their latency.

The last two columns are the CPU time per message of a publishing node and of any other node. All nodes run on this
machine, and share its cores with one more process that holds all subscribers.
"""

import argparse
import selectors
import socket
import subprocess
import time
from collections import Counter
from dataclasses import dataclass, field

from bench.common import argument_parser, child_command, percentile_99, print_table_head
from bench.measurement import cpu_seconds
from bench.servers import cluster
from tests.support.nodes import RunningNode

MESSAGE_BYTES = 200
LAST = b"last"
"""Stands in place of the sequence number in a publisher's final message."""
WAIT_SECONDS = 5.0
"""Seconds that subscribers keep reading after a final message, before missing messages count as lost."""


@dataclass
class Subscription:
    """The state of one subscriber's event stream."""

    active_publishers: int
    """Number of publishers whose final message has not arrived yet."""
    partial_line: bytes = b""
    """The received bytes after the last line break."""
    latest: Counter[bytes] = field(default_factory=Counter)
    """For each publisher, the sequence number of its most recently received message."""


def subscribe(ports: list[int], publishers: int) -> None:
    """Subscribes at each port until all publishers have finished, and prints one line of totals for the parent.

    The line has the numbers of received, duplicated and reordered messages, then the median and p99 latency in ms.
    """
    selector = selectors.DefaultSelector()
    for port in ports:
        connection = socket.create_connection(("127.0.0.1", port))
        connection.sendall(b"GET /subscribe?channel=bench HTTP/1.0\r\nHost: localhost\r\n\r\n")
        received = b""
        while b": connected\n" not in received:
            received += connection.recv(65536)
        selector.register(connection, selectors.EVENT_READ, Subscription(active_publishers=publishers))
    print("subscribed", flush=True)
    count = reordered = duplicated = 0
    latencies, deadline = [], float("inf")
    while selector.get_map() and time.monotonic() < deadline:
        for key, _ in selector.select(0.1):
            assert isinstance(key.fileobj, socket.socket)
            subscription: Subscription = key.data
            chunk, now = key.fileobj.recv(2**18), time.monotonic()
            *lines, subscription.partial_line = (subscription.partial_line + chunk).split(b"\n")
            for line in lines:
                if not line.startswith(b"data: "):
                    continue
                publisher, number, sent, _ = line.removeprefix(b"data: ").split(b" ", 3)
                if number == LAST:
                    subscription.active_publishers -= 1
                    deadline = now + WAIT_SECONDS
                    continue
                count += 1
                latencies.append((now - float(sent)) * 1000)
                if int(number) == subscription.latest[publisher]:
                    duplicated += 1
                elif int(number) < subscription.latest[publisher]:
                    reordered += 1
                subscription.latest[publisher] = int(number)
            if not chunk or not subscription.active_publishers:
                selector.unregister(key.fileobj)
    latencies = sorted(latencies) or [0.0]
    print(count, duplicated, reordered, latencies[len(latencies) // 2], percentile_99(latencies))


class Publisher:
    """An HTTP client that publishes messages with its name, a sequence number and the time of sending."""

    def __init__(self, node: RunningNode, name: int) -> None:
        self._socket = socket.create_connection(("127.0.0.1", node.client_port))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._name = name
        self.count = 0

    def publish(self, messages: int) -> None:
        """Publishes this number of messages in one pipeline, like a busy application with several connections."""
        if messages:
            self._send([b"%d" % (self.count + number) for number in range(1, messages + 1)])
            self.count += messages

    def finish(self) -> None:
        """Publishes the final message, which tells subscribers that this publisher is done."""
        self._send([LAST])

    def _send(self, numbers: list[bytes]) -> None:
        head = b"POST /publish?channel=bench HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n" % MESSAGE_BYTES
        bodies = [b"%d %b %.6f " % (self._name, number, time.monotonic()) for number in numbers]
        self._socket.sendall(b"".join(head + body.ljust(MESSAGE_BYTES, b".") for body in bodies))
        responses = b""
        while responses.count(b"\r\n\r\n") < len(numbers):
            responses += self._socket.recv(65536)
        assert responses.count(b"HTTP/1.1 204") == len(numbers), responses[:500]


def measure(nodes: list[RunningNode], publishing: int, per_second: int, seconds: float) -> None:
    """Publishes a total of `per_second` messages per second at the first `publishing` nodes, and prints a row."""
    command = child_command(
        "messages", "--publishers", publishing, "--subscribe", *(node.client_port for node in nodes)
    )
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as subscribers:
        assert subscribers.stdout
        assert subscribers.stdout.readline() == "subscribed\n"
        publishers = [Publisher(node, name) for name, node in enumerate(nodes[:publishing])]
        before = [cpu_seconds(node.process.pid) for node in nodes]
        start = time.monotonic()
        while (passed := time.monotonic() - start) < seconds:
            for publisher in publishers:
                publisher.publish(int(passed * per_second / publishing) - publisher.count)
            time.sleep(0.001)
        cpu = [cpu_seconds(node.process.pid) - used for node, used in zip(nodes, before, strict=True)]
        for publisher in publishers:
            publisher.finish()
        count, duplicated, reordered, median, p99 = map(float, subscribers.stdout.readline().split())
    sent = sum(publisher.count for publisher in publishers)
    lost = sent * len(nodes) - count
    load = f"{sent / seconds:,.0f}/s from {publishing} of {len(nodes)} nodes"
    own, others = (1_000_000 * sum(part) / (len(part) or 1) / sent for part in (cpu[:publishing], cpu[publishing:]))
    counts = f"{lost:,.0f} | {duplicated:,.0f} | {reordered:,.0f}"
    print(f"| {load} | {counts} | {median:.1f} ms | {p99:.1f} ms | {own:.0f} us | {others:.0f} us |", flush=True)


def main(arguments: list[str]) -> None:
    parser = argument_parser("messages", __doc__)
    parser.add_argument("--nodes", type=int, default=8, help="default 8")
    parser.add_argument("--publishers", type=int, default=1, help="number of nodes that publish; default 1")
    parser.add_argument("--rates", type=int, nargs="+", default=[100, 1000, 3000], help="messages per second")
    parser.add_argument("--seconds", type=float, default=10.0, help="duration for each rate; default 10")
    parser.add_argument("--subscribe", nargs="+", type=int, help=argparse.SUPPRESS)
    options = parser.parse_args(arguments)
    if options.subscribe:
        subscribe(options.subscribe, options.publishers)
        return
    with cluster(options.nodes) as running:
        counts, latencies = ["lost", "duplicated", "out of order"], ["median latency", "p99"]
        print_table_head(["messages"], [*counts, *latencies, "publisher's CPU", "other node's CPU"])
        for rate in options.rates:
            measure(running.nodes, options.publishers, rate, options.seconds)
