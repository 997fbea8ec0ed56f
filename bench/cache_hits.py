"""Compares the share of hits of a cache that is too small with that of memcached, and of an exact LRU cache.

    python bench/cache_hits.py [--reads 100000] [--exponent 1.0] [--per-second 1000]

Clients read random keys, and write those that are missing. There are ten times as many keys as fit. All caches have
room for the same number of items, and get the same reads. The nodes run the real code, in virtual time. The first half
of the reads fills the caches and isn't counted. Without the program `memcached`, its row is missing.
"""

import argparse
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from bench.common import verdict
from gossip.commands.demo.nodes import free_ports
from gossip.store.table import StoreLimits
from tests.support.nodes import wait_until
from tests.support.simulator.readers import ExactLru, Readers, some_keys
from tests.support.simulator.world import World

MAX_LOSS = 0.02
"""How far the share of hits may be below that of an exact LRU."""

ROOM = 2_000
"""Items that fit if there is no memcached to ask."""

VALUE = b"v" * 1_800
"""Large, so that few items fill the smallest memory that memcached accepts."""


class Memcached:
    """A memcached server, and a client that uses it as a cache. A context manager."""

    def __init__(self) -> None:
        self.hits = 0
        (port,) = free_ports(1)
        command = ["memcached", "-l", "127.0.0.1", "-p", str(port), "-m", "4", "-t", "1", "-u", "nobody"]
        self._process = subprocess.Popen(command)

        def connects() -> bool:
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        wait_until(connects, what="memcached")
        self._socket = socket.create_connection(("127.0.0.1", port))
        self._answers = self._socket.makefile("rb")

    def __enter__(self) -> "Memcached":
        return self

    def __exit__(self, *_: object) -> None:
        self._answers.close()
        self._socket.close()
        self._process.terminate()
        self._process.wait()

    def run(self, keys: Iterator[bytes], reads: int) -> None:
        for _ in range(reads):
            key = next(keys)
            self._socket.sendall(b"get %b\r\n" % key)
            if self._answers.readline() != b"END\r\n":
                self._answers.readline()
                self._answers.readline()
                self.hits += 1
            else:
                self._socket.sendall(b"set %b 0 0 %d\r\n%b\r\n" % (key, len(VALUE), VALUE))
                self._answers.readline()

    def items(self) -> int:
        """Return how many items it has."""
        self._socket.sendall(b"stats\r\n")
        statistics = dict(line.split()[1:3] for line in iter(self._answers.readline, b"END\r\n"))
        return int(statistics[b"curr_items"])


def memcached_room() -> int:
    with Memcached() as server:
        server.run((b"%d" % number for number in range(10 * ROOM)), 10 * ROOM)
        return server.items()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--reads", type=int, default=100_000)
    parser.add_argument("--exponent", type=float, default=1.0, help="of Zipf's law; the lower, the more even the reads")
    parser.add_argument("--per-second", type=int, default=1_000)
    options = parser.parse_args()
    has_memcached = shutil.which("memcached") is not None
    room = memcached_room() if has_memcached else ROOM
    half = options.reads // 2
    print(f"room for {room:,} of {10 * room:,} keys\n\n| cache | hits |\n| --- | ---: |")

    def keys() -> Iterator[bytes]:
        return some_keys(10 * room, options.exponent)

    def show(name: str, hits: int) -> float:
        print(f"| {name} | {hits / half:.1%} |", flush=True)
        return hits / half

    lru = ExactLru(keys(), room)
    lru.run(half)
    lru.hits = 0
    lru.run(half)
    wanted = show("exact LRU", lru.hits)
    if has_memcached:
        with Memcached() as server:
            source = keys()
            server.run(source, half)
            server.hits = 0
            server.run(source, half)
            show("memcached", server.hits)
    worst = 1.0
    for nodes in (1, 3):
        world = World(nodes, seed=1, fanout=3, limits=StoreLimits(store_bytes=64 * room))
        readers = Readers(world, world.nodes, keys(), options.per_second)
        readers.run(half)
        readers.hits = 0
        readers.run(half)
        worst = min(worst, show(f"Gossipcar, reads at {nodes} node{'s' * (nodes > 1)}", readers.hits))
    print(f"\nat most {MAX_LOSS:.0%} fewer hits than an exact LRU: {verdict(worst >= wanted - MAX_LOSS)}")


if __name__ == "__main__":
    main()
