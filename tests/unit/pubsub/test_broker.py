"""Pub/sub: which subscribers get a publication, in which order, and which batches the store keeps."""

import pytest

from gossip.clock import MICROS
from gossip.pubsub.batches import BATCH, Batch, Publication
from gossip.pubsub.broker import Broker
from gossip.pubsub.errors import PublicationTooLong
from gossip.store.counters.pn_counter import shard_key_of
from gossip.store.entries.entry import Entry
from gossip.store.errors import StoreDraining
from gossip.store.table import StoreLimits
from tests.support.fakes import exchange_between, make_store, write_publications
from tests.unit.pubsub.nodes import SMALL, Node, make_nodes


def test_message_reaches_the_subscribers_at_all_nodes() -> None:
    _, here, there = make_nodes()
    received: list[tuple[str, tuple[Publication, ...], bytes | None]] = []
    here.broker.subscribe(b"news", lambda *got: received.append(("here", *got)))
    there.broker.subscribe(b"news", lambda *got: received.append(("there", *got)))
    there.broker.subscribe(b"n*", lambda *got: received.append(("pattern", *got)), is_pattern=True)
    there.broker.subscribe(b"other", lambda *got: received.append(("other", *got)))
    assert here.broker.publish(b"news", b"\0\xff\r\n") == 1
    assert here.broker.publish(b"nobody", b"") == 0
    write_publications(here.broker)
    exchange_between(here.store, there.store)
    messages = (Publication(b"news", b"\0\xff\r\n"),)
    assert received == [
        ("here", messages, None),
        ("there", messages, None),
        ("pattern", messages, b"n*"),
        ("pattern", (Publication(b"nobody", b""),), b"n*"),
    ]


@pytest.mark.parametrize(
    ("patterns", "expected"),
    [
        ((), [b"a1 a2", b"b3", b"a4"]),
        ((b"a", b"?"), [b"a1", b"a1", b"a1", b"a2", b"a2", b"a2", b"b3", b"b3", b"a4", b"a4", b"a4"]),
    ],
)
def test_client_of_several_channels_gets_messages_in_order(patterns: tuple[bytes, ...], expected: list[bytes]) -> None:
    _, here, there = make_nodes()
    received: list[bytes] = []

    def receive(messages: tuple[Publication, ...], _: bytes | None) -> None:
        received.append(b" ".join(map(b"".join, messages)))

    for name in (b"a", b"b"):
        there.broker.subscribe(name, receive)
    for pattern in patterns:
        there.broker.subscribe(pattern, receive, is_pattern=True)
    for channel, data in ((b"a", b"1"), (b"a", b"2"), (b"b", b"3"), (b"a", b"4")):
        here.broker.publish(channel, data)
    write_publications(here.broker)
    exchange_between(here.store, there.store)
    assert received == expected


def test_messages_before_the_subscription_and_after_its_end_are_not_delivered() -> None:
    _, here, there = make_nodes()
    here.publish(b"1")
    exchange_between(here.store, there.store)
    there.broker.subscribe(b"news", there.receive)
    here.publish(b"2")
    exchange_between(here.store, there.store)
    there.broker.unsubscribe(b"news", there.receive)
    there.broker.unsubscribe(b"never", there.receive)
    here.publish(b"3")
    exchange_between(here.store, there.store)
    assert there.received == [b"2"]


def test_batch_that_comes_several_times_is_delivered_once() -> None:
    _, here, there = make_nodes()
    there.broker.subscribe(b"news", there.receive)
    here.publish(b"1", b"2")
    batches = here.batches()
    there.store.merge(batches)
    there.store.merge(batches)
    # Clock repair gives the same batches new timestamps.
    there.store.merge([(key, entry._replace(stamp=entry.stamp + 1)) for key, entry in batches])
    assert there.received == [b"1", b"2"]


def test_batches_are_delivered_in_order_although_one_is_late() -> None:
    _, here, there = make_nodes()
    there.broker.subscribe(b"news", there.receive)
    for data in (b"1", b"2", b"3", b"4"):
        here.publish(data)
    first, second, third, fourth = here.batches()
    for batch in (first, fourth, third):
        there.store.merge([batch])
    assert there.received == [b"1"]
    there.store.merge([second])
    assert there.received == [b"1", b"2", b"3", b"4"]


def test_nodes_wait_two_seconds_for_a_lost_batch() -> None:
    wall, here, there = make_nodes()
    there.broker.subscribe(b"news", there.receive)
    for data in (b"1", b"2", b"3"):
        here.publish(data)
    first, second, third = here.batches()
    there.store.merge([first, third])
    wall.now += 1_900_000
    there.tick()
    assert (there.received, there.broker.missed_batches) == ([b"1"], 0)
    wall.now += 100_000
    there.tick()
    assert (there.received, there.broker.missed_batches) == ([b"1", b"3"], 1)
    there.store.merge([second])
    assert there.received == [b"1", b"3"]


def test_first_message_after_a_pause_waits_for_nothing() -> None:
    wall, here, there = make_nodes()
    there.broker.subscribe(b"news", there.receive)
    here.publish(b"lost")
    wall.now += 2 * MICROS
    here.publish(b"new")
    there.store.merge([here.batches()[-1]])
    assert there.received == [b"new"]


@pytest.mark.slow
def test_messages_are_no_keys_and_take_no_capacity_from_the_map() -> None:
    wall, here, there = make_nodes(SMALL)
    here.publish(b"v" * 5000)
    exchange_between(here.store, there.store)
    for store in (here.store, there.store):
        assert (store.entries, store.total_bytes, store.listing.sorted.keys_from(b"", 10)) == (0, 0, [])
        store.put(b"k", b"v" * 159_999)
        assert (store.entries, store.total_bytes) == (1, 160_000)
        store.delete([b"k"])
    wall.now += 80 * MICROS
    for store in (here.store, there.store):
        store.remove_expired()
        assert [key for key, entry in store.items() if entry.value is not None] == []


def test_more_messages_than_there_is_capacity_for_wait_for_two_seconds() -> None:
    wall, here, _ = make_nodes(SMALL)
    here.publish(b"v" * 6000)
    assert here.broker.try_publish(b"news", b"v" * 6000) is None
    here.publish(b"short")
    wall.now += 2 * MICROS
    here.publish(b"w" * 6000)
    assert [len(entry.value or b"") > 5000 for _, entry in here.batches()].count(True) == 1


@pytest.mark.slow
def test_there_is_capacity_for_9000_messages_per_second() -> None:
    wall, here, _ = make_nodes()
    for _ in range(3 * 50):
        here.publish(*[b"v" * 200] * (9000 // 50))
        wall.now += MICROS // 50
    assert here.broker.published == 27_000


def test_busy_nodes_share_the_capacity() -> None:
    _, here, there = make_nodes(SMALL)
    here.publish(b"v" * 6000)
    exchange_between(here.store, there.store)
    there.publish(b"v" * 4000)
    assert there.broker.try_publish(b"news", b"v" * 2000) is None


def test_copy_of_the_map_replays_no_message_from_before_the_start() -> None:
    wall, here, _ = make_nodes()
    here.publish(b"before")
    wall.now += 1000
    restarted = Node(3, wall)
    restarted.is_ready = False
    restarted.broker.subscribe(b"news", restarted.receive)
    wall.now += 1000
    here.publish(b"during the copy")
    exchange_between(here.store, restarted.store)
    assert restarted.received == [b"during the copy"]


def test_peers_can_not_fill_the_memory_with_messages() -> None:
    store = make_store(1, SMALL)
    broker = Broker(store, is_alone=lambda: False, is_ready=lambda: True)
    for node_id in range(100):
        store.merge([(shard_key_of(BATCH, node_id, b"1"), Entry(store.clock.wall(), node_id, b"v" * 9000))])
    assert 300_000 < broker.bridge.batches.size < 330_000


def test_message_that_is_too_long_or_too_late_is_refused() -> None:
    _, here, _ = make_nodes(SMALL)
    limit = here.broker.bridge.max_message_bytes
    assert limit == 9_985
    here.broker.publish(b"news", b"v" * (limit - 4 - 1000))
    with pytest.raises(PublicationTooLong):
        here.broker.publish(b"news", b"v" * (limit - 3))
    here.store.start_draining()
    with pytest.raises(StoreDraining):
        here.broker.publish(b"news", b"v")


def test_last_messages_before_a_stop_are_written() -> None:
    _, here, there = make_nodes()
    there.broker.subscribe(b"news", there.receive)
    here.broker.publish(b"news", b"last")
    here.store.start_draining()
    here.tick()
    exchange_between(here.store, there.store)
    assert there.received == [b"last"]


def test_messages_of_one_push_are_one_entry_unless_they_are_many() -> None:
    _, here, _ = make_nodes()
    here.publish(*[b"v"] * 100)
    assert len(here.batches()) == 1
    here.publish(*[b"v" * 1000] * 100)
    assert len(here.batches()) == 3


@pytest.mark.slow
def test_long_series_of_batches_takes_a_few_keys() -> None:
    wall, here, there = make_nodes()
    there.broker.subscribe(b"news", there.receive)
    for number in range(300):
        here.publish(b"%d" % number)
        exchange_between(here.store, there.store)
        wall.now += MICROS // 50
    assert there.received == [b"%d" % number for number in range(300)]
    assert len(here.batches()) == 256


def test_malformed_batches_are_ignored() -> None:
    _, _, there = make_nodes()
    there.broker.subscribe(b"", there.receive)
    key = shard_key_of(BATCH, 1, b"1")
    for number, value in enumerate((b"", b"\0" * 8, b"\0" * 9, b"\0" * 20, b"\xff" * 20, b"\0\0\0\0\0\0\0\3\0\0\1")):
        there.store.merge([(key, Entry(there.store.clock.wall() + number, 1, value))])
    there.store.merge([(b"\0~", Entry(there.store.clock.wall(), 1, b"v")), (b"\0~1:1", Entry(1, 1, b"v"))])
    assert there.received == [b""]
    assert Batch(b"", 1, False, b"\0" * 9 + b"\0\1\0\0\0\1ab" + b"\0\1\0\0\0\2ab", stamp=1).publications() == [
        Publication(b"a", b"b")
    ]


def test_subscribers_in_all_pods_are_counted_once_a_client_asks(monkeypatch: pytest.MonkeyPatch) -> None:
    wall, here, there = make_nodes()
    for node in (here, there):
        node.broker.subscribe(b"news", node.receive)
    there.broker.subscribe(b"news", lambda *_: None)

    def exchange(seconds: float) -> None:
        wall.now += round(seconds * MICROS)
        for _ in range(2):
            for node in (here, there):
                node.tick()
            exchange_between(here.store, there.store)

    assert there.batches() == []
    monkeypatch.setattr("time.sleep", exchange)
    assert not here.broker.is_counted(b"news")
    assert here.broker.subscribers(b"news")[0] == 3
    assert here.broker.is_counted(b"news")
    there.broker.unsubscribe(b"news", there.receive)
    exchange(0)
    assert here.broker.subscribers(b"news")[0] == 2
    for _ in range(20):
        exchange(1)
    assert here.broker.subscribers(b"news")[0] == 2
    wall.now += 11 * MICROS  # the other node is gone
    here.tick()
    assert here.broker.subscribers(b"news")[0] == 1


def test_queries_for_very_many_channels_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    _, here, there = make_nodes()
    monkeypatch.setattr("time.sleep", lambda _: None)
    for number in range(500):
        here.broker.subscribe(b"%1000d" % number, here.receive)
        there.broker.subscribe(b"%1000d" % number, there.receive)
        here.broker.subscribers(b"%1000d" % number)
    for node in (here, there):
        node.tick()
        exchange_between(here.store, there.store)
    assert max(len(entry.value or b"") for _, entry in here.store.items()) < 65_536
    assert here.broker.subscribers(b"%1000d" % 0, b"%1000d" % 499, b"x" * 70_000) == [1, 2, 0]


def test_node_that_stops_has_no_subscribers(monkeypatch: pytest.MonkeyPatch) -> None:
    _, here, there = make_nodes()
    there.broker.subscribe(b"news", there.receive)
    monkeypatch.setattr("time.sleep", lambda _: exchange_between(here.store, there.store))

    def ask() -> int:
        here.broker.subscribers(b"news")
        for node in (here, there, here):
            node.tick()
            exchange_between(here.store, there.store)
        return here.broker.subscribers(b"news")[0]

    assert ask() == 1
    there.broker.leave()
    there.store.start_draining()
    there.tick()
    exchange_between(here.store, there.store)
    assert here.broker.subscribers(b"news")[0] == 0


def test_messages_fit_into_the_largest_value() -> None:
    _, here, there = make_nodes(StoreLimits(value_bytes=16_384))
    there.broker.subscribe(b"news", there.receive)
    here.publish(*[bytes([number]) * 10_000 for number in range(3)])
    exchange_between(here.store, there.store)
    assert [message[0] for message in there.received] == [0, 1, 2]
