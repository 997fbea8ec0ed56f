"""Many subscriptions: their time and memory, their limits, and their counts in all pods."""

import struct
import time
import tracemalloc
from collections.abc import Callable

import pytest

from gossip.pubsub.batches import NOTICE
from gossip.pubsub.broker import SUBSCRIPTION_BYTES, TooManyChannels, TooManySubscriptions
from gossip.store.counters.pn_counter import shard_key_of
from gossip.store.entries.entry import Entry
from tests.support.fakes import FakeWallClock, exchange_between, write_publications
from tests.unit.pubsub.nodes import Node


class Cluster:
    """Nodes that replicate while a client waits for subscriber counts."""

    def __init__(self, size: int, monkeypatch: pytest.MonkeyPatch) -> None:
        self.wall = FakeWallClock()
        self.nodes = [Node(number + 1, self.wall) for number in range(size)]
        self.while_waiting: list[Callable[[], object]] = []
        monkeypatch.setattr("time.sleep", self._wait)

    def _wait(self, seconds: float) -> None:
        if seconds:
            self.wall.now += round(seconds * 1e6)
            if self.while_waiting:
                self.while_waiting.pop()()
            self.replicate()

    def replicate(self) -> None:
        for _ in range(2):
            for node in self.nodes:
                write_publications(node.broker)
            for node in self.nodes[1:] * 2:
                exchange_between(self.nodes[0].store, node.store)


def names(count: int, prefix: bytes = b"c") -> list[bytes]:
    """Returns names of 41 bytes."""
    return [b"%b%040d" % (prefix, number) for number in range(count)]


def subscribe(node: Node, channels: list[bytes], is_pattern: bool = False) -> None:
    for name in channels:
        node.broker.subscribe(name, node.receive, is_pattern)


@pytest.mark.slow
def test_all_accepted_channels_are_counted_while_other_nodes_ask_too(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(3, monkeypatch)
    first, second, third = cluster.nodes
    subscribe(third, names(1000, b"a") + names(1000, b"b"))
    assert first.broker.subscribers(*names(1000, b"a")) == [1] * 1000
    assert second.broker.subscribers(*names(1000, b"b")) == [1] * 1000
    third.broker.unsubscribe(names(1, b"a")[0], third.receive)
    cluster.replicate()
    assert first.broker.subscribers(*names(1000, b"a") * 100) == ([0] + [1] * 999) * 100


@pytest.mark.parametrize("channels", [names(1001), names(100_000), [b"%1000d" % n for n in range(66)]], ids=len)
def test_too_many_channels_are_refused_instead_of_miscounted(channels: list[bytes]) -> None:
    with pytest.raises(TooManyChannels) as refusal:
        Node(1, FakeWallClock()).broker.subscribers(*channels)
    assert "limit 1000 channels; 65536 bytes" in str(refusal.value)


def test_query_of_another_client_does_not_displace_a_waiting_one(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(2, monkeypatch)
    here, there = cluster.nodes
    subscribe(there, [b"news"])
    cluster.while_waiting = [lambda: [here.broker.subscribers(*names(999, prefix)) for prefix in (b"a", b"b")]]
    assert here.broker.subscribers(b"news") == [1]


def test_count_that_a_truncated_notice_lacks_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """The peer runs 0.5.0, which truncates its notice at 64 KiB."""
    (here,) = Cluster(1, monkeypatch).nodes
    notice = b"".join(struct.pack(">H?I", 41, False, 2) + name for name in names(2000))[:65_536]
    here.store.merge([(shard_key_of(NOTICE, 9, b""), Entry(here.store.clock.wall(), 9, notice))])
    assert here.broker.subscribers(names(2000)[0]) == [2]
    with pytest.raises(TooManyChannels, match="more channels than a node can report"):
        here.broker.subscribers(names(2000)[-1])


@pytest.mark.slow
def test_subscriptions_take_constant_time_after_a_count(monkeypatch: pytest.MonkeyPatch) -> None:
    (node,) = Cluster(1, monkeypatch).nodes
    node.broker.subscribers(*names(1000))
    start = time.process_time()
    subscribe(node, names(10_000))
    for name in names(5000):
        node.broker.unsubscribe(name, node.receive)
    node.broker.unsubscribe_all(((name, False) for name in names(10_000)), node.receive)
    assert time.process_time() - start < 5  # 0.1 s; over 20 s if each call encodes the notice
    assert (node.broker.subscriptions, node.broker.names()) == (0, [])


def test_subscriber_may_end_subscriptions_while_it_gets_a_message() -> None:
    node = Node(1, FakeWallClock())
    subscriptions = [(b"news", False), (b"n*", True), (b"*", True)]
    calls = []

    def leave(*got: object) -> None:
        calls.append(got)
        for subscriber in (leave, node.receive):
            node.broker.unsubscribe_all(subscriptions, subscriber)

    for subscriber in (leave, node.receive):
        for name, is_pattern in subscriptions:
            node.broker.subscribe(name, subscriber, is_pattern)
    assert (node.broker.subscriptions, node.broker.pattern_count) == (6, 2)
    assert node.broker.publish(b"news", b"1") == 1
    assert (len(calls), node.received, node.broker.subscriptions, node.broker.pattern_count) == (1, [], 0, 0)


@pytest.mark.slow
@pytest.mark.parametrize(("count", "leavers"), [(1366, 0), (5462, 0), (100, 100)])
def test_subscription_takes_no_more_than_the_exported_size(count: int, leavers: int) -> None:
    """The first two counts are just above those at which a dict grows."""
    node, channels = Node(1, FakeWallClock()), names(count)
    others = [lambda *_: None for _ in range(leavers)]
    tracemalloc.start()
    try:
        subscribe(node, channels)
        for act in (node.broker.subscribe, node.broker.unsubscribe):
            for name in channels:
                for other in others:
                    act(name, other)
        assert tracemalloc.get_traced_memory()[0] <= count * SUBSCRIPTION_BYTES
    finally:
        tracemalloc.stop()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("template", "accepted", "limit"),
    [
        (b"%d*", 2000, "2000 distinct patterns of 131072 bytes together"),
        (b"%1023d*", 128, "2000 distinct patterns of 131072 bytes together"),
        (b"*:%05d:*", 256, "2048 bytes between the first and the last * of all patterns together"),
    ],
)
def test_patterns_of_all_clients_are_limited(template: bytes, accepted: int, limit: str) -> None:
    node = Node(1, FakeWallClock())
    subscribe(node, [template % number for number in range(accepted)], is_pattern=True)
    with pytest.raises(TooManySubscriptions) as refusal:
        node.broker.subscribe(template % accepted, lambda *_: None, is_pattern=True)
    assert str(refusal.value) == (
        f"the clients of this node have too many patterns (limit {limit}); subscribe to channels instead"
    )
    node.broker.subscribe(template % 0, lambda *_: None, is_pattern=True)
    node.broker.unsubscribe(template % 1, node.receive, is_pattern=True)
    node.broker.subscribe(template % accepted, node.receive, is_pattern=True)
    assert (node.broker.pattern_count, node.broker.subscriptions) == (accepted, accepted + 1)


def test_subscriptions_to_one_pattern_are_limited() -> None:
    node = Node(1, FakeWallClock())
    for _ in range(10_000):
        node.broker.subscribe(b"*", lambda *_: None, is_pattern=True)
    with pytest.raises(TooManySubscriptions, match="limit 10000 subscriptions to patterns"):
        node.broker.subscribe(b"*", node.receive, is_pattern=True)
    assert node.broker.publish(b"news", b"1") == 10_000
