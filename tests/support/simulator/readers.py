"""Clients that use a simulated cluster as a cache, and an exact LRU cache to compare it with."""

import random
from collections import OrderedDict
from collections.abc import Iterator, Sequence
from itertools import accumulate

from gossip.store.entries.attributes import encode_attributes
from tests.support.simulator.world import Node, World

FLAGS = encode_attributes(flags=0)
"""Encoded entry attributes with memcached flags, which make an entry a cache entry that LRU eviction may remove."""


def some_keys(keys: int, exponent: float = 1.0, seed: int = 1) -> Iterator[bytes]:
    """Yields an endless Zipf-distributed sequence over `keys` distinct keys: rank n has the weight 1 / n^exponent."""
    weights = [*accumulate(rank**-exponent for rank in range(1, keys + 1))]
    names, rng = [b"%d" % number for number in range(keys)], random.Random(seed)
    while True:
        yield from rng.choices(names, cum_weights=weights, k=1_000)


class Readers:
    """Simulated cache-aside clients: they read keys at random nodes, write each missing key, and count the hits."""

    def __init__(self, world: World, nodes: Sequence[Node], keys: Iterator[bytes], per_second: int) -> None:
        self.hits = 0
        self._world = world
        self._nodes = nodes
        self._keys = keys
        self._per_second = per_second

    def run(self, reads: int) -> None:
        for _ in range(reads):
            self._world.run(1 / self._per_second)
            key, store = next(self._keys), self._world.rng.choice(self._nodes).store
            if store.get(key):
                store.cache.touch(key)
                self.hits += 1
            else:
                store.write(key, b"", FLAGS)


class ExactLru:
    """A reference cache with exact LRU eviction, whose hit count is the baseline for the cluster's approximate LRU."""

    def __init__(self, keys: Iterator[bytes], room: int) -> None:
        self.hits = 0
        self._keys = keys
        self._capacity = room
        self._used: OrderedDict[bytes, None] = OrderedDict()

    def run(self, reads: int) -> None:
        for _ in range(reads):
            key = next(self._keys)
            self.hits += key in self._used
            self._used[key] = None
            self._used.move_to_end(key)
            if len(self._used) > self._capacity:
                self._used.popitem(last=False)
