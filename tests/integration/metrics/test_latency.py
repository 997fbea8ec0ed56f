"""Each protocol's histogram has the latency that its clients see, whatever a request waits for.

A gate delays the peer for `HOLD_SECONDS` after the node has read the requests. So each latency lies between that time
and the client's own measurement, on a machine of any speed.
"""

import re
import socket
import time
from contextlib import ExitStack

from tests.integration.metrics.scraping import scrape
from tests.support.cluster import cluster, peers_flag
from tests.support.gate import Gate
from tests.support.nodes import RunningNode, wait_until
from tests.support.resp import encode

HOLD_SECONDS = 0.1
FLAGS = ["--redis-port=0", "--memcached-port=0"]


def http(line: str, *headers: str) -> bytes:
    return "\r\n".join((f"{line} HTTP/1.1", "Host: localhost", "Content-Length: 0", *headers, "\r\n")).encode()


HISTOGRAMS = {"http": "http_request", "redis": "redis_command", "memcached": "memcached_command"}
PINGS = {"http": http("GET /stats"), "redis": encode("PING"), "memcached": b"version\r\n"}
READS = {"http": http("GET /map?k=a"), "redis": encode("GET", "a"), "memcached": b"get a\r\n"}
SET = b"set a 0 0 1\r\n1\r\n"

PATHS = {
    "fast path": ("redis", [encode("SET", "a", 1)], 1),
    "acks": ("redis", [encode("MSET", "a", 1)], 1),
    "atomic job": ("redis", [encode("HSET", "b", "f", 1)], 1),
    "worker thread": ("redis", [encode("WAIT", 2, 200), READS["redis"]], 2),
    "transaction": ("redis", [encode("MULTI"), encode("INCR", "c"), encode("EXEC")], 1),
    "script": ("redis", [encode("EVAL", "return redis.call('INCR', KEYS[1])", 1, "c")], 1),
    "pipeline": ("redis", [encode("SET", "a", 1), encode("INCR", "c"), encode("GET", "c"), encode("GET", "d")], 4),
    "memcached, fast path": ("memcached", [SET], 1),
    "memcached, atomic job": ("memcached", [b"add e 0 0 1\r\n1\r\n"], 1),
    "memcached, pipeline": ("memcached", [SET, b"incr e 1\r\n", b"get d\r\n"], 3),
    "HTTP, acks": ("http", [http("PUT /map?k=a&wait=all")], 1),
    "HTTP, atomic job": ("http", [http("PUT /map?k=f&wait=all", "If-None-Match: *")], 1),
    "HTTP, pipeline": ("http", [http("PUT /map?k=a&wait=all"), READS["http"], READS["http"]], 3),
}
"""For each path: its protocol, the requests that are sent together, and how many of their replies wait."""


def histogram(node: RunningNode, protocol: str) -> tuple[float, float]:
    """Returns the number of a protocol's requests, and the sum of their latencies."""
    pattern = rf"^gossipcar_{HISTOGRAMS[protocol]}_duration_seconds_(?:sum|count) (.+)"
    seconds, count = map(float, re.findall(pattern, scrape(node).text, re.MULTILINE))
    return count, seconds


def answered(node: RunningNode, protocol: str) -> int:
    """Returns the number of a protocol's requests. Unlike the histogram, this counter grows before a reply is sent."""
    return sum(
        map(int, re.findall(rf"^gossipcar_{HISTOGRAMS[protocol]}s_total.* (.+)", scrape(node).text, re.MULTILINE))
    )


class Measurement:
    """Sends requests, and returns once the node has read them. `check` waits for their replies."""

    def __init__(self, stack: ExitStack, node: RunningNode, protocol: str, requests: list[bytes]) -> None:
        self._node, self._protocol, self._requests = node, protocol, len(requests)
        port = {"http": node.client_port, "redis": node.redis_port, "memcached": node.memcached_port}[protocol]
        client, other = (stack.enter_context(socket.create_connection(("127.0.0.1", port), 30)) for _ in range(2))
        wait_until(lambda: histogram(node, protocol)[0] == answered(node, protocol), what="earlier latencies")
        self._count, self._seconds = histogram(node, protocol)
        self._started = time.monotonic()
        client.sendall(b"".join(requests))
        for _ in range(2):  # the event loop serves the second ping in a later turn than the requests
            other.sendall(PINGS[protocol])
            other.recv(2**16)
            self._count += 1
        wait_until(lambda: histogram(node, protocol)[0] >= self._count, what="the pings")
        self._ping_seconds = time.monotonic() - self._started

    def check(self, path: str, waiting: int) -> None:
        count = self._count + self._requests
        wait_until(lambda: histogram(self._node, self._protocol)[0] == count, what=f"the replies: {path}")
        seconds = histogram(self._node, self._protocol)[1] - self._seconds
        measured = self._requests * (time.monotonic() - self._started) + 2 * self._ping_seconds
        assert waiting * HOLD_SECONDS <= seconds <= measured, path


def test_histograms_have_the_latency_that_clients_see() -> None:
    with Gate() as gate, cluster([FLAGS, FLAGS], gate=gate) as nodes, ExitStack() as stack:
        for protocol, read in READS.items():
            Measurement(stack, nodes[0], protocol, [read]).check(f"{protocol}, no wait", waiting=0)
        for path, (protocol, requests, waiting) in PATHS.items():
            with gate.closed():
                measurement = Measurement(stack, nodes[0], protocol, requests)
                time.sleep(HOLD_SECONDS)
            measurement.check(path, waiting)
        with gate.closed():
            peers = peers_flag([gate.proxy(nodes[0].peer_port)])
            nodes.append(RunningNode(peers, "--bootstrap-policy=strict", "--gossip-interval=0.1", *FLAGS))
            reads = {name: Measurement(stack, nodes[-1], name, [read, read]) for name, read in READS.items()}
            time.sleep(HOLD_SECONDS)
        for protocol, measurement in reads.items():
            measurement.check(f"{protocol}, bootstrap", waiting=2)
