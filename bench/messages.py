"""Measures how messages reach a subscriber at each node: how many are lost, doubled or out of order, and the delays.

    python bench/messages.py [--nodes 8] [--publishers 1] [--rates 100 1000 3000] [--seconds 10]

The last columns are the processor time of a node for each message. All nodes run on this machine, and share its
processors with the subscribers, which a separate process reads.
"""

import argparse
import selectors
import socket
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from bench.common import percentile_99
from tests.support.cluster import cluster
from tests.support.nodes import RunningNode
from tests.support.probes import cpu_seconds

MESSAGE_BYTES = 200
LAST = b"last"
"""The message after which a subscriber has got all."""
WAIT_SECONDS = 5.0
"""How long to wait for it."""


def subscribe(ports: list[int], publishers: int) -> None:
    """Subscribe at each port. Print the number of messages, of those out of order or doubled, and delays in ms."""
    selector = selectors.DefaultSelector()
    for port in ports:
        connection = socket.create_connection(("127.0.0.1", port))
        connection.sendall(b"GET /subscribe?channel=bench HTTP/1.0\r\nHost: localhost\r\n\r\n")
        received = b""
        while b": connected\n" not in received:
            received += connection.recv(65536)
        selector.register(connection, selectors.EVENT_READ, [b"", Counter(), publishers])
    print("subscribed", flush=True)
    count = disordered = doubled = 0
    delays, deadline = [], float("inf")
    while selector.get_map() and time.monotonic() < deadline:
        for key, _ in selector.select(0.1):
            assert isinstance(key.fileobj, socket.socket)
            chunk, now = key.fileobj.recv(2**18), time.monotonic()
            *lines, key.data[0] = (key.data[0] + chunk).split(b"\n")
            latest = key.data[1]
            for line in lines:
                if not line.startswith(b"data: "):
                    continue
                publisher, number, sent, _ = line[6:].split(b" ", 3)
                if number == LAST:
                    key.data[2] -= 1
                    deadline = now + WAIT_SECONDS
                    continue
                count += 1
                delays.append((now - float(sent)) * 1000)
                doubled += int(number) == latest[publisher]
                disordered += int(number) < latest[publisher]
                latest[publisher] = int(number)
            if not chunk or not key.data[2]:
                selector.unregister(key.fileobj)
    delays = sorted(delays) or [0.0]
    print(count, doubled, disordered, delays[len(delays) // 2], percentile_99(delays))


class Publisher:
    """A client with one connection."""

    def __init__(self, node: RunningNode, name: int) -> None:
        self._socket = socket.create_connection(("127.0.0.1", node.client_port))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._name = name
        self.count = 0

    def publish(self, messages: int) -> None:
        """Publish so many more messages. Sends them together, as a busy application does over several connections."""
        if messages:
            self._send([b"%d" % (self.count + number) for number in range(1, messages + 1)])
            self.count += messages

    def finish(self) -> None:
        self._send([LAST])

    def _send(self, numbers: list[bytes]) -> None:
        head = b"POST /publish?channel=bench HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n" % MESSAGE_BYTES
        bodies = [b"%d %b %.6f " % (self._name, number, time.monotonic()) for number in numbers]
        self._socket.sendall(b"".join(head + body.ljust(MESSAGE_BYTES, b".") for body in bodies))
        answers = b""
        while answers.count(b"\r\n\r\n") < len(numbers):
            answers += self._socket.recv(65536)
        assert answers.count(b"HTTP/1.1 204") == len(numbers), answers[:500]


def measure(nodes: list[RunningNode], publishing: int, per_second: int, seconds: float) -> None:
    """Print a row of the table."""
    command = [sys.executable, __file__, f"--publishers={publishing}", "--subscribe"]
    command += [str(node.client_port) for node in nodes]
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
        count, doubled, disordered, median, p99 = map(float, subscribers.stdout.readline().split())
    sent = sum(publisher.count for publisher in publishers)
    lost = sent * len(nodes) - count
    load = f"{sent / seconds:,.0f}/s from {publishing} of {len(nodes)} nodes"
    own, others = (1_000_000 * sum(part) / (len(part) or 1) / sent for part in (cpu[:publishing], cpu[publishing:]))
    counts = f"{lost:,.0f} | {doubled:,.0f} | {disordered:,.0f}"
    print(f"| {load} | {counts} | {median:.1f} ms | {p99:.1f} ms | {own:.0f} us | {others:.0f} us |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", type=int, default=8, help="default 8")
    parser.add_argument("--publishers", type=int, default=1, help="how many of them publish; default 1")
    parser.add_argument("--rates", type=int, nargs="+", default=[100, 1000, 3000], help="messages per second")
    parser.add_argument("--seconds", type=float, default=10.0, help="duration for each rate; default 10")
    parser.add_argument("--subscribe", nargs="+", type=int, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.subscribe:
        subscribe(options.subscribe, options.publishers)
        return
    with cluster([["--gossip-interval=1"]] * options.nodes) as nodes:
        print("| messages | lost | doubled | out of order | median delay | 99 % | publisher | other node |")
        print("| --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: |")
        for rate in options.rates:
            measure(nodes, options.publishers, rate, options.seconds)


if __name__ == "__main__":
    main()
