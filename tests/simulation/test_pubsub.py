"""Pub/sub delivery while the network delays, loses and duplicates messages, and while nodes restart."""

from collections import defaultdict
from functools import partial

from gossip.pubsub.batches import Publication
from tests.support.simulator.world import Node, World


class Subscriber:
    """A pub/sub client that stays subscribed for as long as its node's process runs."""

    def __init__(self, world: World, node: Node) -> None:
        self.received: dict[bytes, list[int]] = defaultdict(list)
        """The sequence numbers received so far, by publisher."""
        self.broker = node.broker
        node.pusher.carry_publications(self.broker)
        self.broker.subscribe(b"news", self.receive)
        self._world, self._node, self._store = world, node, node.store
        world.schedule(1.0, self._tend)

    def receive(self, messages: tuple[Publication, ...], _: bytes | None) -> None:
        for message in messages:
            publisher, number = message.data.split()
            self.received[publisher].append(int(number))

    def _tend(self) -> None:
        # A real node's sweeper thread ticks the broker each second.
        if self._node.up and self._node.store is self._store:
            self.broker.tick()
            self._world.schedule(1.0, self._tend)


def publish(world: World, subscribers: list[Subscriber], seconds: float, per_second: int) -> int:
    """Lets each node publish at a steady rate. Returns how many messages each has published."""
    count = round(seconds * per_second)
    for number, subscriber in enumerate(subscribers):
        for message in range(count):
            data = b"%d %d" % (number, message)
            act = partial(subscriber.broker.publish, b"news", data)
            world.schedule(message / per_second + world.rng.uniform(0, 0.5 / per_second), act)
    world.run(seconds + 5)
    return count


def test_all_messages_arrive_in_order(seed: int) -> None:
    world = World(8, seed, fanout=3)
    world.network.delay = 0.1
    for node in world.nodes:
        node.skew = world.rng.uniform(-25, 25)
    subscribers = [Subscriber(world, node) for node in world.nodes]
    count = publish(world, subscribers, 5, per_second=20)
    expected = {b"%d" % number: [*range(count)] for number in range(8)}
    assert [subscriber.received for subscriber in subscribers] == [expected] * 8
    assert [subscriber.broker.missed_batches for subscriber in subscribers] == [0] * 8


def test_messages_keep_their_order_when_the_network_loses_some(seed: int) -> None:
    world = World(8, seed, fanout=3)
    world.network.loss, world.network.late, world.network.delay = 0.1, 0.05, 0.1
    subscribers = [Subscriber(world, node) for node in world.nodes]
    count = publish(world, subscribers, 10, per_second=10)
    for subscriber in subscribers:
        for numbers in subscriber.received.values():
            assert numbers == sorted(set(numbers))
    arrived = sum(len(numbers) for subscriber in subscribers for numbers in subscriber.received.values())
    assert arrived > 0.9 * count * 8 * 8


def test_restarted_nodes_repeat_nothing(seed: int) -> None:
    world = World(5, seed, fanout=3)
    subscribers = [Subscriber(world, node) for node in world.nodes]
    publish(world, subscribers, 3, per_second=10)
    world.nodes[4].join()
    restarted = Subscriber(world, world.nodes[4])
    world.run(5)
    assert restarted.received == {}
    restarted.broker.publish(b"news", b"new 1")
    subscribers[0].broker.publish(b"news", b"0 30")
    world.run(2)
    assert restarted.received == {b"new": [1], b"0": [30]}
    assert [subscriber.received[b"new"] for subscriber in subscribers[:4]] == [[1]] * 4
    assert [subscriber.received[b"0"] for subscriber in subscribers[:4]] == [[*range(31)]] * 4
