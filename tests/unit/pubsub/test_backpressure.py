"""Publishers wait for capacity instead of being refused."""

import threading
from collections.abc import Iterator
from concurrent.futures import Future

import pytest

from gossip.clock import MICROS
from gossip.pubsub.batches import Publication
from gossip.pubsub.broker import Broker
from gossip.pubsub.errors import PublicationTooLong, PublishBufferFull
from gossip.store.errors import StoreDraining
from gossip.store.table import StoreLimits
from tests.support.fakes import FakeWallClock, exchange_between, make_store, write_publications
from tests.support.mentions import Mentions
from tests.support.nodes import wait_until
from tests.unit.logged import logged
from tests.unit.pubsub.nodes import SMALL, Node, make_nodes


@pytest.fixture
def wall() -> FakeWallClock:
    return FakeWallClock()


@pytest.fixture
def node(wall: FakeWallClock) -> Iterator[Node]:
    """A node with a subscriber, and with 6,000 of its 10,000 bytes for messages taken."""
    node = Node(1, wall, SMALL)
    node.publish(b"v" * 6000)
    node.broker.subscribe(b"news", node.receive)
    yield node
    node.store.start_draining()


def start_waiting(node: Node, data: bytes) -> Future[int]:
    """Publishes on a thread, and returns once that thread has its place in the queue."""
    result: Future[int] = Future()

    def publish() -> None:
        try:
            result.set_result(node.broker.publish(b"news", data))
        except Exception as error:
            result.set_exception(error)

    before = len(node.broker._waiting_publishers)
    threading.Thread(target=publish, daemon=True).start()
    wait_until(lambda: len(node.broker._waiting_publishers) > before, what="a waiting publisher")
    return result


def test_try_publish_without_capacity_sends_nothing(node: Node, wall: FakeWallClock) -> None:
    assert node.broker.try_publish(b"news", b"w" * 6000) is None
    assert (node.received, node.broker.published) == ([], 1)
    wall.now += 2 * MICROS
    assert node.broker.try_publish(b"news", b"w" * 6000) == 1


def test_small_messages_do_not_overtake_a_waiting_large_one(
    node: Node, wall: FakeWallClock, caplog: pytest.LogCaptureFixture
) -> None:
    results = [start_waiting(node, data) for data in (b"w" * 9000, b"1", b"2")]
    assert node.broker.try_publish(b"news", b"3") is None
    with pytest.raises(PublicationTooLong):
        node.broker.publish(b"news", b"v" * 10_000)
    wall.now += 2 * MICROS
    assert [result.result(30) for result in results] == [1, 1, 1]
    assert node.received == [b"w" * 9000, b"1", b"2"]
    assert logged(caplog)[0] == Mentions(
        "level=warning logger=streams", "slowed down", "MAX_STORE_BYTES", "limit=10000"
    )


def test_waiting_publishers_are_refused_when_the_node_stops(node: Node) -> None:
    results = [start_waiting(node, b"w" * 9000) for _ in range(3)]
    node.store.start_draining()
    assert [type(result.exception(30)) for result in results] == [StoreDraining] * 3
    assert node.received == []


@pytest.mark.slow
def test_publishers_give_up_only_after_30_seconds_without_progress(node: Node, wall: FakeWallClock) -> None:
    results = [start_waiting(node, b"w" * 9000) for _ in range(5)]
    for result in results[:3]:
        write_publications(node.broker)
        wall.now += 20 * MICROS
        assert result.result(30) == 1
    wall.now += 30 * MICROS  # no replicator writes the last batch, so capacity never frees up
    assert [type(result.exception(30)) for result in results[3:]] == [PublishBufferFull] * 2


@pytest.mark.slow
@pytest.mark.parametrize("store_bytes", [16_000, 160_000, 1_600_000])
def test_longest_messages_arrive_while_all_nodes_publish_at_full_speed(wall: FakeWallClock, store_bytes: int) -> None:
    nodes = [Node(number, wall, StoreLimits(store_bytes=store_bytes)) for number in (1, 2, 3)]
    longest = nodes[0].broker.bridge.max_message_bytes - len(b"news")
    lengths = [longest, longest // 10, longest]
    published = [0, 0, 0]
    for node in nodes:
        node.broker.subscribe(b"news", node.receive)
    for _ in range(10):
        for number, node in enumerate(nodes):
            while node.broker.try_publish(b"news", bytes([number]) * lengths[number]):
                published[number] += 1
            write_publications(node.broker)
            for other in nodes:
                if other is not node:
                    exchange_between(node.store, other.store)
        wall.now += MICROS
    assert (published[0], published[2]) == (5, 5)
    assert published[1] >= 10
    for node in nodes:
        assert [[data[0] for data in node.received].count(number) for number in range(3)] == published


@pytest.mark.slow
def test_messages_beyond_the_capacity_arrive_in_order_even_if_keys_run_out() -> None:
    wall, here, there = make_nodes(StoreLimits(value_bytes=1024))
    there.broker.subscribe(b"news", there.receive)
    messages = [b"%600d" % number for number in range(300)]
    for data in messages:
        here.broker.bridge.publish(Publication(b"news", data), force=True)
    assert here.broker.must_wait(b"news", messages[0])
    for _ in range(3):
        here.tick()
        exchange_between(here.store, there.store)
        wall.now += MICROS
    assert there.received == messages


def test_node_without_peers_never_waits() -> None:
    store = make_store(1, SMALL)
    channels = Broker(store, is_alone=lambda: True, is_ready=lambda: True)
    channels.subscribe(b"news", lambda *_: None)
    assert [channels.try_publish(b"news", b"v" * 9000) for _ in range(20)] == [1] * 20
    assert not channels.must_wait(b"news", b"v" * 9000)
    write_publications(channels)
    assert channels.bridge.batches.size < 10_000
