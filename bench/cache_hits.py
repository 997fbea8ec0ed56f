"""Compares the hit ratio of a full cache with that of memcached and of an exact LRU cache.

Clients read keys with a Zipf distribution, and write each key that misses. There are ten times as many keys as fit. All
caches have the same capacity in items, and get the same reads. The nodes run the real code, in virtual time. The first
half of the reads warms the caches and isn't counted. If `memcached` is not installed, the table has no row for it.
"""

import shutil
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from typing import BinaryIO

from bench import servers
from bench.common import argument_parser, verdict
from gossip.store.table import StoreLimits
from tests.support.simulator.readers import ExactLru, Readers, some_keys
from tests.support.simulator.world import World

MAX_LOSS = 0.02
"""Target: the nodes' hit ratio is at most this far below the hit ratio of an exact LRU cache."""

DEFAULT_CAPACITY = 2_000
"""Capacity of each cache in items if memcached is not installed. Otherwise, memcached's capacity is used."""

VALUE = b"v" * 1_800
"""The value of each item in memcached. It is large, so that few items fill memcached's smallest memory limit."""


class MemcachedReader:
    """A client that uses a memcached server as a look-aside cache, and counts the hits."""

    def __init__(self, connection: socket.socket, replies: BinaryIO) -> None:
        self.hits = 0
        self._socket = connection
        self._replies = replies

    def run(self, keys: Iterator[bytes], reads: int) -> None:
        """Reads the next `reads` keys, and writes each key that misses."""
        for _ in range(reads):
            key = next(keys)
            self._socket.sendall(b"get %b\r\n" % key)
            if self._replies.readline() != b"END\r\n":
                self._replies.readline()
                self._replies.readline()
                self.hits += 1
            else:
                self._socket.sendall(b"set %b 0 0 %d\r\n%b\r\n" % (key, len(VALUE), VALUE))
                self._replies.readline()

    def items(self) -> int:
        """Returns the number of items that the memcached server holds."""
        self._socket.sendall(b"stats\r\n")
        statistics = dict(line.split()[1:3] for line in iter(self._replies.readline, b"END\r\n"))
        return int(statistics[b"curr_items"])


@contextmanager
def small_memcached() -> Iterator[MemcachedReader]:
    """Runs memcached with 4 MB for items, and yields a client of it."""
    with servers.memcached(megabytes=4) as server:
        (port,) = server.ports["memcached"]
        with socket.create_connection(("127.0.0.1", port)) as connection, connection.makefile("rb") as replies:
            yield MemcachedReader(connection, replies)


def memcached_capacity() -> int:
    """Returns the number of items that the small memcached server holds when it is full."""
    overfill = 10 * DEFAULT_CAPACITY
    with small_memcached() as server:
        server.run((b"%d" % number for number in range(overfill)), overfill)
        return server.items()


def main(arguments: list[str]) -> None:
    parser = argument_parser("cache-hits", __doc__)
    parser.add_argument("--reads", type=int, default=100_000, help="reads of each cache; default 100,000")
    parser.add_argument("--exponent", type=float, default=1.0, help="of Zipf's law; the lower, the more even the reads")
    parser.add_argument("--per-second", type=int, default=1_000, help="reads per second of virtual time")
    options = parser.parse_args(arguments)
    has_memcached = shutil.which("memcached") is not None
    capacity = memcached_capacity() if has_memcached else DEFAULT_CAPACITY
    half = options.reads // 2
    print(f"capacity: {capacity:,} of {10 * capacity:,} keys\n\n| cache | hits |\n| --- | ---: |")

    def keys() -> Iterator[bytes]:
        return some_keys(10 * capacity, options.exponent)

    def show(name: str, hits: int) -> float:
        print(f"| {name} | {hits / half:.1%} |", flush=True)
        return hits / half

    lru = ExactLru(keys(), capacity)
    lru.run(half)
    lru.hits = 0
    lru.run(half)
    lru_hit_ratio = show("exact LRU", lru.hits)
    if has_memcached:
        with small_memcached() as server:
            source = keys()
            server.run(source, half)
            server.hits = 0
            server.run(source, half)
            show("memcached", server.hits)
    worst = 1.0
    # A store holds one entry for each 64 bytes of its limit, so this limit sets the capacity in items.
    limits = StoreLimits(store_bytes=64 * capacity)
    for nodes in (1, 3):
        world = World(nodes, seed=1, fanout=3, limits=limits)
        readers = Readers(world, world.nodes, keys(), options.per_second)
        readers.run(half)
        readers.hits = 0
        readers.run(half)
        worst = min(worst, show(f"Gossipcar, reads at {nodes} node{'s' * (nodes > 1)}", readers.hits))
    print(f"\nat most {MAX_LOSS:.0%} fewer hits than an exact LRU: {verdict(worst >= lru_hit_ratio - MAX_LOSS)}")
