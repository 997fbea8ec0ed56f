"""Runs the real gossip code in synchronous rounds, the model in which epidemic theory counts rounds.

In a synchronous round, a node passes on only the entries that it had when the round began. So the stores here buffer
received entries, and merge them when the round ends.
"""

from collections.abc import Iterable, Iterator
from typing import Any

from gossip.store.entries.entry import Entry
from gossip.store.merge import MergeResult
from gossip.store.store import Store
from gossip.sync.wire.messages import PeerFault
from tests.support.simulator.world import World


class RoundStore(Store):
    """A store that merges entries of peers only when the round ends."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._merge_now, self.merge = self.merge, self._buffer
        self._received: tuple[tuple[bytes, Entry], ...] = ()

    def _buffer(self, items: Iterable[tuple[bytes, Entry]]) -> MergeResult:
        self._received += tuple(items)
        return MergeResult()

    def end_round(self) -> None:
        self._merge_now(self._received)
        self._received = ()


def rounds(nodes: int, seed: int, loss: float = 0.0, churn: float = 0.0) -> Iterator[int]:
    """Writes one key, then runs gossip rounds forever, and yields after each round how many nodes have the key.

    After each round, the fraction `churn` of the nodes is replaced by empty ones, but never the writer.
    """
    world = World(nodes, seed, make_store=RoundStore)
    world.network.loss = loss
    written = world.nodes[0].put(b"key", b"value")
    while True:
        for node in world.nodes:
            peer = world.rng.randrange(nodes - 1)
            try:
                world.sync(node, world.nodes[peer + (peer >= node.number)])
            except PeerFault:
                pass
        for node in world.nodes:
            assert isinstance(node.store, RoundStore)
            node.store.end_round()
        for node in world.rng.sample(world.nodes[1:], round(churn * nodes)):
            node.start()
        yield sum(node.store.get_stored(b"key") == written for node in world.nodes)


def rounds_to_all(nodes: int, seed: int, loss: float = 0.0) -> int:
    """Returns the number of synchronous gossip rounds until one write has reached all nodes."""
    return next(number for number, stored in enumerate(rounds(nodes, seed, loss), 1) if stored == nodes)
