"""Measures the cost of synchronizing two stores: bytes, requests and processor time.

    python bench/anti_entropy.py [--sizes 1000 10000 100000 1000000]

Two stores with n entries, d of which differ, synchronize over a real HTTP connection. All bytes in both directions
count, HTTP heads included. Both sides run in this process, so its processor time is that of both. At the end, the cost
of the hash tree for a write is measured.
"""

import argparse
import gc
import logging
import random
import socket
import sys
import time
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from gossip import settings
from gossip.address import Address
from gossip.node import Node
from gossip.store.entry import Entry, entry_size
from gossip.store.store import Store
from gossip.store.table import StoreLimits
from gossip.sync.wire import codec, transport
from gossip.sync.wire.codec import ENTRY_BYTES
from gossip.sync.wire.messages import Message
from tests.support.fakes import make_anti_entropy

NOISE = random.Random(1).randbytes(2**20)
SETTINGS = {"client_port": "0", "peer_port": "0", "peer_host": "127.0.0.1", "max_store_bytes": str(2**32)}

MAX_IDLE_BYTES = 700
"""For an exchange of equal stores."""
MAX_BYTES_FOR_ONE, MAX_BYTES_FOR_EACH = 4096, 1024
"""Overhead, without the entries themselves: for one difference, and for each of ten to a thousand."""
MAX_REQUESTS = 4
MAX_TREE_MICROS = 3.0
"""The time that the hash tree may add to a write."""


class Traffic:
    """Counts the bytes that this process sends and receives as a client of peers."""

    def __init__(self) -> None:
        self.bytes = 0
        traffic = self

        class Counting(socket.socket):
            def sendall(self, data: Any, *flags: int) -> None:
                traffic.bytes += len(data)
                super().sendall(data, *flags)

            def recv(self, *args: int) -> bytes:
                data = super().recv(*args)
                traffic.bytes += len(data)
                return data

            def recv_into(self, *args: Any, **kwargs: Any) -> int:
                count = int(super().recv_into(*args, **kwargs))
                traffic.bytes += count
                return count

        create_connection = socket.create_connection

        def connect(*args: Any) -> Counting:
            plain = create_connection(*args)
            timeout = plain.gettimeout()
            counting = Counting(fileno=plain.detach())
            counting.settimeout(timeout)
            return counting

        socket.create_connection = connect


class Cost(NamedTuple):
    """The cost of one synchronization."""

    differ: int
    bytes: int
    entries: int
    """Bytes of the entries that were transferred."""
    requests: int
    cpu: float
    """Milliseconds of processor time of both sides."""

    @property
    def overhead(self) -> int:
        return self.bytes - self.entries

    @property
    def met(self) -> bool:
        if not self.differ:
            return self.bytes <= MAX_IDLE_BYTES
        bound = MAX_BYTES_FOR_ONE if self.differ == 1 else MAX_BYTES_FOR_EACH * self.differ
        return self.overhead <= bound and self.requests <= MAX_REQUESTS


def key(number: int) -> bytes:
    return b"key-%010d" % number


def value(number: int) -> bytes:
    """Return 100 incompressible bytes."""
    start = number * 7919 % (len(NOISE) - 100)
    return NOISE[start : start + 100]


class Pair:
    """A node and a store that synchronizes with it, with the same n entries."""

    def __init__(self, n: int, traffic: Traffic) -> None:
        self._traffic = traffic
        self._node = Node(settings.load_settings(SETTINGS, {}))
        self._remote = self._node.store
        self._local = Store(1, limits=self._remote.limits)
        self._n = n
        self._start = self._local.clock.wall() - 10_000_000
        for store in (self._local, self._remote):
            store.merge((key(number), Entry(self._start + number % 1000, 3, value(number))) for number in range(n))
            store.fingerprint()
        gc.freeze()
        server = self._node.servers["peers"][0]
        server.start()
        self._address = Address("127.0.0.1", server.port)
        self._post = transport.Transport(2**24).post
        self._exchange = make_anti_entropy(self._local, "gossipcar")

    def close(self) -> None:
        self._node.stop()

    def synchronize(self, differ: int, new: bool = False) -> Cost:
        """Write this many keys locally, existing or new ones, and synchronize."""
        numbers = range(self._n, self._n + differ) if new else random.Random(differ).sample(range(self._n), differ)
        now = self._local.clock.wall()
        written = [(key(number), Entry(now, 3, value(number + 1))) for number in numbers]
        self._local.merge(written)
        self._traffic.bytes = 0
        cpu = time.process_time()
        result = self._exchange.sync_with(self._send)
        cpu = time.process_time() - cpu
        assert result.in_sync, "the stores are in sync"
        entries = sum(ENTRY_BYTES + entry_size(*item) for item in written)
        return Cost(differ, self._traffic.bytes, entries, result.requests, cpu * 1000)

    def _send(self, message: Message) -> Message:
        return codec.decode(self._post(self._address, codec.encode(message), 30.0))


def row(n: int, name: str, cost: Cost, has_target: bool = True) -> str:
    verdict = ("met" if cost.met else "MISSED") if has_target else ""
    each = f"{cost.overhead / cost.differ:,.0f}" if cost.differ else ""
    figures = f"{cost.bytes:,} | {cost.overhead:,} | {each} | {cost.requests} | {cost.cpu:.1f}"
    return f"| {n:,} | {name} | {figures} | {verdict} |"


def store_without_hash_tree() -> Store:
    """Return a store that never updates its hash tree, for comparison."""
    store = Store(1, limits=StoreLimits(2**40))
    store._table.update_hash_tree = store._table._dirty.clear
    return store


def micros_a_write(store: Store, keys: list[bytes]) -> float:
    began = time.perf_counter()
    for name in keys:
        store.put(name, NOISE[:100])
    store.fingerprint()
    return (time.perf_counter() - began) / len(keys) * 1e6


def writes(n: int) -> None:
    """Print the time of a write with and without the hash tree: medians of ten interleaved runs."""
    keys = [key(number) for number in random.Random(2).sample(range(n), n)]
    print("\n| writes | microseconds | without the hash tree | difference | target | |")
    print("| --- | ---: | ---: | ---: | ---: | --- |")
    stores = [Store(1, limits=StoreLimits(2**40)), store_without_hash_tree()]
    for what in ("new keys", "overwritten keys"):
        runs = [[micros_a_write(store, keys[number::10]) for store in stores] for number in range(10)]
        with_it, without = (median(figures) for figures in zip(*runs, strict=True))
        verdict = "met" if with_it - without <= MAX_TREE_MICROS else "MISSED"
        print(f"| {what} | {with_it:.1f} | {without:.1f} | {with_it - without:.1f} | {MAX_TREE_MICROS:g} | {verdict} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--sizes", type=int, nargs="*", default=[1_000, 10_000, 100_000, 1_000_000])
    options = parser.parse_args()
    logging.disable(logging.WARNING)  # about entries that are lost with these nodes
    traffic = Traffic()
    print("| n | d | bytes | overhead | overhead per difference | requests | CPU of both, ms | |")
    print("| ---: | ---: | ---: | ---: | ---: | ---: | ---: | --- |")
    for n in options.sizes:
        pair = Pair(n, traffic)
        pair.synchronize(0)
        for differ in (0, 1, 10, 100, 1000):
            print(row(n, f"{differ:,}", pair.synchronize(differ)), flush=True)
        print(row(n, "all new", pair.synchronize(n, new=True), has_target=False), flush=True)
        pair.close()
    writes(max(options.sizes))


if __name__ == "__main__":
    main()
