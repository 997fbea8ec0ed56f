"""The order and the cost of replication, as redis-py sees them on three nodes with default settings."""

import threading

import pytest
import redis
import requests

from tests.support.cluster import cluster
from tests.support.nodes import wait_until


def client_of(node):
    return redis.Redis("127.0.0.1", node.redis_port, socket_timeout=60)


def metric(node, name):
    lines = requests.get(f"{node.health_url}/metrics", timeout=10).text.splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.partition(" ")[0].partition("{")[0] == name)


@pytest.fixture
def subscription(nodes):
    """Yields a function that returns the next message of the channel `news` at the second node."""
    with client_of(nodes[1]).pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=30)["type"] == "subscribe"
        yield lambda: subscriber.get_message(timeout=30)["data"]


@pytest.mark.parametrize(("keys", "size"), [(1, 1), (200, 1), (2500, 1), (1, 1_000_000)])
def test_message_arrives_after_the_write_before_it(nodes, subscription, keys, size):
    writer, reader = client_of(nodes[0]), client_of(nodes[1])
    names = [f"k{number}" for number in range(keys)]
    for attempt in range(8):
        value = b"%d" % attempt * size
        transaction = writer.pipeline().publish("news", "first").mset(dict.fromkeys(names, value))
        writing = threading.Thread(target=transaction.publish("news", attempt).execute)
        writing.start()
        assert (subscription(), subscription()) == (b"first", b"%d" % attempt)
        assert reader.mget(names).count(value) == keys
        writing.join()


def test_messages_survive_a_bulk_load_and_its_flush(nodes, subscription, is_full_run):
    def load_and_flush():
        loader = client_of(nodes[0])
        for start in range(0, 50_000 if is_full_run else 20_000, 10_000):
            loader.mset({f"bulk{number}": "v" for number in range(start, start + 10_000)})
        loader.flushdb()

    publisher, published = client_of(nodes[0]), 0
    loading = threading.Thread(target=load_and_flush)
    loading.start()
    while loading.is_alive():
        publisher.publish("news", published)
        published += 1
        loading.join(0.02)
    assert [int(subscription()) for _ in range(published)] == [*range(published)]


@pytest.mark.parametrize("is_pipeline", [False, True])
def test_each_entry_travels_to_each_peer_once(is_pipeline):
    with cluster([["--redis-port=0", "--gossip-interval=3600"]] * 3, in_sync=False, fast_gossip=False) as nodes:
        client = client_of(nodes[0])
        wait_until(lambda: client.set("first", 1) and client.execute_command("WAIT", 2, 100) == 2)
        wait_until(lambda: all(requests.get(f"{node.peer_url}/readyz", timeout=10).ok for node in nodes))

        def total(name):
            return sum(metric(node, name) for node in nodes)

        # The last gossip round of a node's start may still come, and would send entries, too. Then measure again.
        for attempt in range(4):
            rounds, before = total("gossipcar_exchanges_answered_total"), total("gossipcar_entries_sent_total")
            target = client.pipeline(transaction=False) if is_pipeline else client
            for number in range(1000):
                target.setex(f"k{attempt}-{number}", 600, b"v" * 300)
            if is_pipeline:
                target.execute()
            client.publish("news", "the outbox is pushed before this")
            wait_until(lambda: len({node.stats()["fingerprint"] for node in nodes}) == 1)
            sent = total("gossipcar_entries_sent_total") - before
            if total("gossipcar_exchanges_answered_total") == rounds:
                break
        assert 2000 <= sent <= 2100, "a thread switch between a write and its claim can send a few twice"
