"""Brokers with their stores, which a test connects by hand."""

from gossip.pubsub.batches import BATCH, Publication
from gossip.pubsub.broker import Broker
from gossip.store.entries.entry import Entry
from gossip.store.table import StoreLimits
from tests.support.fakes import FakeWallClock, make_store, write_publications

SMALL = StoreLimits(store_bytes=160_000)
"""Store limits that give pub/sub a capacity of 10,000 bytes."""


class Node:
    """A store with its broker, and the publications that one subscriber has received."""

    def __init__(self, node_id: int, wall: FakeWallClock, limits: StoreLimits | None = None) -> None:
        self.store = make_store(node_id, limits, wall)
        self.is_ready = True
        self.broker = Broker(self.store, is_alone=lambda: False, is_ready=lambda: self.is_ready)
        self.received: list[bytes] = []

    def receive(self, messages: tuple[Publication, ...], pattern: bytes | None) -> None:
        self.received += [message.data for message in messages]

    def publish(self, *messages: bytes) -> None:
        """Publishes messages, and writes them as one batch."""
        for data in messages:
            self.broker.publish(b"news", data)
        write_publications(self.broker)

    def tick(self) -> None:
        """Does the work of the sweeper and the replicator in one second."""
        self.broker.tick()
        write_publications(self.broker)

    def batches(self) -> list[tuple[bytes, Entry]]:
        """The stored batches, the oldest first."""
        found = [(key, entry) for key, entry in self.store.items() if key[1:2] == BATCH]
        return sorted(found, key=lambda item: item[1].stamp)


def make_nodes(limits: StoreLimits | None = None) -> tuple[FakeWallClock, Node, Node]:
    wall = FakeWallClock()
    return wall, Node(1, wall, limits), Node(2, wall, limits)
