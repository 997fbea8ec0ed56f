"""Checks that a node's memory, descriptors and threads don't grow over time. Exits with status 1 if they do.

    python bench/soak.py --minutes 120

New keys, which expire after 30 s, are written to a cluster at a steady rate. Others have no expiry, but are deleted at
once. The nodes have default settings, and may refuse no write. Every minute one node is ended, by SIGTERM and by
SIGKILL in turns, and restarted. Only the first node runs all the time, and it is the one that is measured.
"""

import argparse
import http.client
import itertools
import os
import sys
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from gossip.commands.demo.nodes import free_ports
from tests.support.nodes import RunningNode, wait_until
from tests.support.probes import MIB, resident

TTL_SECONDS = 30
VALUE = bytes(100)
SAMPLE_SECONDS = 10.0
RESTART_SECONDS = 60.0
WARM_UP = 0.25
"""The fraction of a run that does not count, but at most `MAX_WARM_UP` seconds."""
MAX_WARM_UP = 600.0
MAX_TOMBSTONES = 65_536
"""Deleted keys that a node remembers with default settings. The warm-up lasts until there are as many, or for half of
the run."""
MEMORY_TOLERANCE = 0.05
"""The largest relative difference between the medians of the first and the last quarter."""
COUNT_TOLERANCE = 2
"""The same for descriptors and threads, as a number."""
ROWS = 12


class Sample(NamedTuple):
    """The first node's resources, and the writes so far."""

    at: float
    memory: float
    """Resident, in MiB."""
    descriptors: int
    threads: int
    entries: int
    written: int


START = Sample(0, 0, 0, 0, 0, 0)


class Soak:
    """The nodes, their writers, and the thread that restarts nodes."""

    def __init__(self, undo: ExitStack, nodes: int, rate: float, deletes: float) -> None:
        self._undo = undo
        self._ports = free_ports(2 * nodes)
        self._environ = {
            "PEERS": ",".join(f"127.0.0.1:{port}" for port in self._ports[nodes:]),
            "MALLOC_ARENA_MAX": "2",  # as in the image
        }
        self.nodes = [self._start(index) for index in range(nodes)]
        self.restarts = 0
        self.stop = threading.Event()
        self._rate = rate
        self._deleted_fraction = deletes / rate
        """Deleted keys for each key that expires."""
        self._written = [0] * nodes
        """Acknowledged writes of each writer."""
        self.began = time.monotonic()

    def _start(self, index: int) -> RunningNode:
        client_port, peer_port = self._ports[index], self._ports[index + len(self._ports) // 2]
        node = RunningNode(environ=self._environ, client_port=client_port, peer_port=peer_port)
        return self._undo.enter_context(node)

    def write(self, index: int) -> None:
        """Write to one node at its fraction of the rate. While the node is down, write to the first one."""
        own = http.client.HTTPConnection("127.0.0.1", self._ports[index], timeout=10)
        first = http.client.HTTPConnection("127.0.0.1", self._ports[0], timeout=10)
        due = self.began
        for number in itertools.count():
            if self.stop.wait(max(0.0, due - time.monotonic())):
                return
            due = max(due + len(self.nodes) / self._rate, time.monotonic() - 1)  # never far above the rate
            target = f"/map?k=soak-{index}-{number}&ttl={TTL_SECONDS}"
            self._written[index] += request(own, "PUT", target) or request(first, "PUT", target)
            if number * self._deleted_fraction % 1 < self._deleted_fraction:
                target = f"/map?k=deleted-{index}-{number}"
                for method in ("PUT", "DELETE"):
                    request(own, method, target) or request(first, method, target)

    def restart_nodes(self) -> None:
        """End and restart one node after the other, except the first."""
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
        pid = self.nodes[0].process.pid
        return Sample(
            time.monotonic() - self.began,
            resident(pid) / MIB,
            len(os.listdir(f"/proc/{pid}/fd")),
            len(os.listdir(f"/proc/{pid}/task")),
            int(self.nodes[0].stats()["entries"]),
            sum(self._written),
        )

    def is_in_sync(self) -> bool:
        return len({node.stats()["fingerprint"] for node in self.nodes}) == 1


def request(connection: http.client.HTTPConnection, method: str, target: str) -> bool:
    """Return whether the write was acknowledged."""
    try:
        connection.request(method, target, VALUE if method == "PUT" else None)
        answer = connection.getresponse()
        answer.read()
    except (OSError, http.client.HTTPException):
        connection.close()
        return False
    # A node that was killed may not have pushed the key before it is deleted at another one.
    assert answer.status in (201, 204, 503) or (method, answer.status) == ("DELETE", 404), f"got {answer.status}"
    return answer.status != 503


def run(soak: Soak, seconds: float) -> list[Sample]:
    """Run for this many seconds and print a row now and then. Return all samples once the cluster is in sync."""
    print("| minutes | memory, MiB | descriptors | threads | entries | writes/s |")
    print("| ---: | ---: | ---: | ---: | ---: | ---: |", flush=True)
    count = round(seconds / SAMPLE_SECONDS)
    samples: list[Sample] = []
    before, batch = START, list[Sample]()
    with ThreadPoolExecutor() as pool:
        work = [pool.submit(soak.write, index) for index in range(len(soak.nodes))]
        work.append(pool.submit(soak.restart_nodes))
        try:
            while len(samples) < count and not any(one.done() for one in work):
                time.sleep(max(0.0, soak.began + (len(samples) + 1) * SAMPLE_SECONDS - time.monotonic()))
                samples.append(soak.sample())
                batch.append(samples[-1])
                if len(batch) == -(-count // ROWS) or len(samples) == count:
                    print(row(before, batch), flush=True)
                    before, batch = batch[-1], []
        finally:
            soak.stop.set()
    for one in work:
        one.result()
    wait_until(soak.is_in_sync, 120, "a cluster in sync")  # a node may have been restarted just before
    return samples


def row(before: Sample, batch: Sequence[Sample]) -> str:
    """Return a table row with the medians of some samples."""
    _, memory, descriptors, threads, entries, _ = (median(column) for column in zip(*batch, strict=True))
    last = batch[-1]
    rate = (last.written - before.written) / (last.at - before.at)
    return (
        f"| {before.at / 60:.1f} to {last.at / 60:.1f} | {memory:.1f} | {descriptors:.0f} | {threads:.0f} "
        f"| {entries:,.0f} | {rate:.0f} |"
    )


def stayed_flat(samples: Sequence[Sample]) -> bool:
    """Print a summary of the samples, and return whether all resources stayed flat."""
    print("\n| after the warm-up | first quarter | last quarter | least | median | most | flat |")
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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=10, help="duration; default 10")
    parser.add_argument("--nodes", type=int, default=5, help="default 5")
    parser.add_argument("--rate", type=float, default=500, help="writes per second, of all nodes together; default 500")
    parser.add_argument("--deletes", type=float, default=200, help="keys written and deleted per second; default 200")
    options = parser.parse_args()
    with ExitStack() as undo:
        soak = Soak(undo, options.nodes, options.rate, options.deletes)
        samples = run(soak, options.minutes * 60)
    seconds = options.minutes * 60
    warm_up = max(min(WARM_UP * seconds, MAX_WARM_UP), min(MAX_TOMBSTONES / max(1, options.deletes), seconds / 2))
    flat = stayed_flat([sample for sample in samples if sample.at > warm_up])
    print(f"\n{options.nodes} nodes, {options.rate:g} writes/s, {options.minutes:g} minutes, {soak.restarts} restarts")
    sys.exit(0 if flat else 1)


if __name__ == "__main__":
    main()
