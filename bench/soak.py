"""Checks that a node's memory, file descriptors and threads don't grow over time. Exits with status 1 if they do.

New keys with a TTL of 30 s are written to a cluster at a steady rate. Further keys have no TTL, and are deleted at
once. The nodes have default settings, and must refuse no write. Every minute one node is stopped, alternately by
SIGTERM and SIGKILL, and restarted. The first node is never restarted, and only the first node is measured.
"""

import http.client
import itertools
import math
import os
import sys
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from statistics import median
from typing import NamedTuple

from bench.common import argument_parser
from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.probes import MIB, resident

TTL_SECONDS = 30
VALUE = bytes(100)
SAMPLE_SECONDS = 10.0
RESTART_SECONDS = 60.0
WARM_UP = 0.25
"""Fraction of a run whose samples are discarded as warm-up, up to `MAX_WARM_UP` seconds."""
MAX_WARM_UP = 600.0
MAX_TOMBSTONES = 65_536
"""Number of tombstones that a node keeps with default settings. Memory grows until the node has that many, so the
warm-up is extended until then, but to at most half of the run."""
MEMORY_TOLERANCE = 0.05
"""Allowed change of the median memory between the first and the last quarter of the samples, as a fraction."""
COUNT_TOLERANCE = 2
"""Allowed change of the median number of file descriptors or threads between the first and the last quarter."""
ROWS = 12
"""Maximum number of rows in the progress table."""


class Sample(NamedTuple):
    """The first node's resource usage at one moment, and the number of writes to the cluster until then."""

    at: float
    """Seconds since the load began."""
    memory: float
    """Resident memory in MiB."""
    descriptors: int
    threads: int
    entries: int
    written: int


START = Sample(at=0, memory=0, descriptors=0, threads=0, entries=0, written=0)


class Soak:
    """A cluster under a soak test. `write` and `restart_nodes` each run on a thread until `stop` is set."""

    def __init__(self, stack: ExitStack, nodes: int, rate: float, deletes: float) -> None:
        self._stack = stack
        self._ports = free_ports(2 * nodes)
        self._environ = {"PEERS": ",".join(f"127.0.0.1:{port}" for port in self._ports[nodes:])}
        self.nodes = [self._start(index) for index in range(nodes)]
        self.restarts = 0
        self.stop = threading.Event()
        self._rate = rate
        self._deleted_fraction = deletes / rate
        """Number of keys that are written and deleted, per key that is written with a TTL."""
        self._written = [0] * nodes
        """For each writer thread, the number of its writes with a TTL that a node acknowledged."""
        self.began = time.monotonic()

    def _start(self, index: int) -> RunningNode:
        client_port, peer_port = self._ports[index], self._ports[index + len(self._ports) // 2]
        node = RunningNode(environ=self._environ, client_port=client_port, peer_port=peer_port)
        return self._stack.enter_context(node)

    def write(self, index: int) -> None:
        """Writes one node's share of the load to the node at `index`, or to the first node while that one is down."""
        own = http.client.HTTPConnection("127.0.0.1", self._ports[index], timeout=10)
        first = http.client.HTTPConnection("127.0.0.1", self._ports[0], timeout=10)
        due = self.began
        for number in itertools.count():
            if self.stop.wait(max(0.0, due - time.monotonic())):
                return
            # After a stall, catch up on at most one second of writes, so that no large burst follows.
            due = max(due + len(self.nodes) / self._rate, time.monotonic() - 1)
            target = f"/map?k=soak-{index}-{number}&ttl={TTL_SECONDS}"
            self._written[index] += request(own, "PUT", target) or request(first, "PUT", target)
            # The condition holds for the fraction `_deleted_fraction` of all numbers, evenly spread.
            if number * self._deleted_fraction % 1 < self._deleted_fraction:
                target = f"/map?k=deleted-{index}-{number}"
                for method in ("PUT", "DELETE"):
                    request(own, method, target) or request(first, method, target)

    def restart_nodes(self) -> None:
        """Stops and restarts one node every `RESTART_SECONDS`, taking all nodes but the first in turn."""
        for number in itertools.count():
            if self.stop.wait(RESTART_SECONDS):
                return
            node = self.nodes[index := 1 + number % (len(self.nodes) - 1)]
            if number % 2:
                node.kill()
            else:
                node.process.terminate()
                node.process.wait(60)
            self.nodes[index] = self._start(index)
            self.restarts += 1

    def sample(self) -> Sample:
        """Returns the first node's current resource usage."""
        pid = self.nodes[0].process.pid
        return Sample(
            at=time.monotonic() - self.began,
            memory=resident(pid) / MIB,
            descriptors=len(os.listdir(f"/proc/{pid}/fd")),
            threads=len(os.listdir(f"/proc/{pid}/task")),
            entries=int(self.nodes[0].stats()["entries"]),
            written=sum(self._written),
        )

    def is_in_sync(self) -> bool:
        """Returns whether the stores of all nodes have the same fingerprint."""
        return len({node.stats()["fingerprint"] for node in self.nodes}) == 1


def request(connection: http.client.HTTPConnection, method: str, target: str) -> bool:
    """Sends a PUT or DELETE, and returns whether the node acknowledged it; False if the node is down or not ready."""
    try:
        connection.request(method, target, VALUE if method == "PUT" else None)
        response = connection.getresponse()
        response.read()
    except (OSError, http.client.HTTPException):
        connection.close()
        return False
    # A DELETE gets 404 if the node that took the PUT was killed before it replicated the key.
    assert response.status in (201, 204, 503) or (method, response.status) == ("DELETE", 404), f"got {response.status}"
    return response.status != 503


def run(soak: Soak, seconds: float) -> list[Sample]:
    """Runs the load for `seconds` and prints progress rows. Returns all samples once the cluster is in sync."""
    print("| minutes | memory, MiB | descriptors | threads | entries | writes/s |")
    print("| ---: | ---: | ---: | ---: | ---: | ---: |", flush=True)
    count = round(seconds / SAMPLE_SECONDS)
    samples: list[Sample] = []
    before, batch = START, list[Sample]()
    with ThreadPoolExecutor() as pool:
        futures = [pool.submit(soak.write, index) for index in range(len(soak.nodes))]
        futures.append(pool.submit(soak.restart_nodes))
        try:
            while len(samples) < count and not any(future.done() for future in futures):
                time.sleep(max(0.0, soak.began + (len(samples) + 1) * SAMPLE_SECONDS - time.monotonic()))
                samples.append(soak.sample())
                batch.append(samples[-1])
                if len(batch) == math.ceil(count / ROWS) or len(samples) == count:
                    print(row(before, batch), flush=True)
                    before, batch = batch[-1], []
        finally:
            soak.stop.set()
    for future in futures:
        future.result()
    # A node that was restarted just before the end needs time to copy the map.
    wait_until(soak.is_in_sync, 120, "a cluster in sync")
    return samples


def row(before: Sample, batch: Sequence[Sample]) -> str:
    """Returns a table row with the medians of a batch of samples, and the writes per second since `before`."""
    _, memory, descriptors, threads, entries, _ = (median(column) for column in zip(*batch, strict=True))
    last = batch[-1]
    rate = (last.written - before.written) / (last.at - before.at)
    return (
        f"| {before.at / 60:.1f} to {last.at / 60:.1f} | {memory:.1f} | {descriptors:.0f} | {threads:.0f} "
        f"| {entries:,.0f} | {rate:.0f} |"
    )


def stayed_flat(samples: Sequence[Sample]) -> bool:
    """Prints a summary of the samples, and returns whether memory, descriptors and threads stayed within tolerance."""
    print("\n| after the warm-up | first quarter | last quarter | minimum | median | maximum | flat |")
    print("| --- | ---: | ---: | ---: | ---: | ---: | --- |")
    quarter = max(1, len(samples) // 4)
    flat = []
    for name in ("memory", "descriptors", "threads"):
        column = [float(getattr(sample, name)) for sample in samples]
        first, last, middle = median(column[:quarter]), median(column[-quarter:]), median(column)
        flat.append(abs(last - first) <= (MEMORY_TOLERANCE * first if name == "memory" else COUNT_TOLERANCE))
        figures = " | ".join(f"{value:.1f}" for value in (first, last, min(column), middle, max(column)))
        print(f"| {name} | {figures} | {'yes' if flat[-1] else 'NO'} |")
    return all(flat)


def main(arguments: list[str]) -> None:
    parser = argument_parser("soak", __doc__)
    parser.add_argument("--minutes", type=float, default=10, help="duration; default 10")
    parser.add_argument("--nodes", type=int, default=5, help="default 5")
    parser.add_argument("--rate", type=float, default=500, help="writes per second, of all nodes together; default 500")
    parser.add_argument("--deletes", type=float, default=200, help="keys written and deleted per second; default 200")
    options = parser.parse_args(arguments)
    with ExitStack() as stack:
        soak = Soak(stack, options.nodes, options.rate, options.deletes)
        samples = run(soak, options.minutes * 60)
    seconds = options.minutes * 60
    warm_up = max(min(WARM_UP * seconds, MAX_WARM_UP), min(MAX_TOMBSTONES / max(1, options.deletes), seconds / 2))
    flat = stayed_flat([sample for sample in samples if sample.at > warm_up])
    print(f"\n{options.nodes} nodes, {options.rate:g} writes/s, {options.minutes:g} minutes, {soak.restarts} restarts")
    sys.exit(0 if flat else 1)
