"""Pushes of writes that don't wait, of publications, and of the messages that peers ask to be relayed."""

import pytest

from gossip.pubsub.batches import BATCH, SLOTS
from gossip.sync.wire.messages import NO_RELAY, Kind
from tests.support.replication import Cluster
from tests.unit.sync.push.messages import ENTRY, message_from_peer


def bulk(count):
    return {b"%d" % number: (b"v" * 30, b"") for number in range(count)}


def is_publication(key):
    return key[:2] == b"\0" + BATCH


def test_first_write_is_pushed_to_all_branches_within_a_millisecond():
    cluster = Cluster(9, fanout=3)
    cluster.hanging = {*cluster.addresses}
    cluster.store.put(b"a", b"1")
    cluster.run(0.001)
    assert [len(pushes) for pushes in cluster.links.values()] == [1, 1, 1]
    cluster.hanging.clear()
    cluster.run(0.1)
    assert cluster.keys == [b"a"] * 3


def test_message_of_a_peer_is_relayed():
    cluster = Cluster(12, fanout=3)
    cluster.store.merge([(b"a", ENTRY)])
    assert cluster.pusher.relay(message_from_peer(b"a"))
    cluster.run()
    assert cluster.keys == [b"a"] * 3


def test_writes_in_quick_succession_share_messages():
    cluster = Cluster(9, fanout=3)
    for number in range(50):
        cluster.store.put(b"%d" % number, b"1")
        cluster.store.put(b"counter", b"%d" % number)
        cluster.run(0.001)
    cluster.run(0.05)
    assert len([key for key in cluster.keys if key != b"counter"]) == 3 * 50
    assert len(cluster.received) == 3 * 3


def test_outbox_is_emptied_ten_times_a_second_while_there_are_no_peers(monkeypatch):
    cluster = Cluster(1)
    peers, cluster.addresses = cluster.addresses, []
    looks, take = [], cluster.store.outbox.take
    monkeypatch.setattr(cluster.store.outbox, "take", lambda: (looks.append(None), take())[1])
    for _ in range(1000):
        cluster.store.put(b"a", b"1")
        cluster.run(0.001)
    assert len(looks) == 10
    cluster.addresses = peers
    cluster.store.put(b"b", b"1")
    cluster.run(0.11)
    assert b"b" in cluster.keys


def test_slow_peers_do_not_delay_the_others():
    cluster = Cluster(4)
    cluster.hanging = {*cluster.addresses[:2]}
    for number in range(5):
        cluster.store.put(b"%d" % number, b"1")
        cluster.run(0.025)
        assert len(cluster.keys) == 2 * (number + 1)
    cluster.hanging.clear()
    cluster.run()
    assert len(cluster.keys) == 4 * 5


def test_writes_share_one_push_while_sixteen_wait_for_acks():
    cluster = Cluster(1)
    cluster.hanging = {*cluster.addresses}
    for number in range(30):
        cluster.store.put(b"%d" % number, b"1")
        cluster.run(0.025)
    cluster.hanging.clear()
    cluster.run()
    assert [len(message.entries) for _, message in cluster.received] == [1] * 16 + [14]


@pytest.mark.parametrize("problem", ["failing", "leaving"])
def test_peer_that_does_not_ack_is_replaced_and_then_skipped(problem):
    cluster = Cluster(2, fanout=1)
    bad, good = cluster.addresses
    cluster.failing.add(bad) if problem == "failing" else cluster.stores[bad].start_draining()
    for number in range(20):
        cluster.store.put(b"%d" % number, b"1")
        cluster.run(0.025)
    assert len(cluster.keys_at(good)) == 20
    assert cluster.faults.counts.get("exchange failed", 0) + len(cluster.keys_at(bad)) == 1


def test_address_that_leads_back_to_the_node_is_skipped():
    cluster = Cluster(2)
    own, other = cluster.addresses
    del cluster.stores[own]
    for key in (b"a", b"b"):
        cluster.store.put(key, b"1")
        cluster.run(0.025)
    assert (cluster.keys_at(own), cluster.keys_at(other)) == ([b"a"], [b"a", b"b"])


@pytest.mark.slow
def test_writes_wait_while_all_peers_are_busy():
    cluster = Cluster(2)
    cluster.failing = {*cluster.addresses}
    cluster.store.put_all(bulk(9000))
    cluster.run(0.01)
    assert cluster.faults.counts == {"exchange failed": 2}
    cluster.failing.clear()
    cluster.run(1.6)
    assert {*cluster.keys} == bulk(9000).keys()


@pytest.mark.slow
def test_write_overtakes_a_bulk_load():
    cluster = Cluster(1)
    assert not cluster.pusher.in_bulk_load()
    cluster.hanging = {*cluster.addresses}
    cluster.store.put_all(bulk(10_000))
    cluster.run(0.002)
    assert cluster.pusher.in_bulk_load()
    cluster.store.put(b"after", b"1")
    cluster.hanging.clear()
    cluster.run(0.1)
    assert len(cluster.keys) == 10_001
    assert cluster.keys.index(b"after") <= 4000


def test_bulk_load_of_a_peer_is_announced_by_its_messages():
    cluster, message = Cluster(), message_from_peer(b"a")
    cluster.pusher.relay(message)
    assert not cluster.pusher.in_bulk_load()
    message.more_follows = True
    cluster.pusher.relay(message)
    assert cluster.pusher.in_bulk_load()


@pytest.mark.slow
@pytest.mark.parametrize(("keys", "queued"), [([b"a"], 100), ([b"%d" % n + b"k" * 65_000 for n in range(48)], 1)])
def test_relay_queue_is_bounded_by_messages_and_by_memory(keys, queued):
    cluster = Cluster()
    for salt in range(110):
        cluster.pusher.relay(message_from_peer(*keys, salt=salt))
    assert cluster.metrics.pushes_dropped.total == 110 - queued


def test_fanout_of_zero_leaves_writes_and_publications_to_gossip_rounds():
    cluster = Cluster(fanout=0)
    cluster.store.put(b"a", b"1")
    cluster.broker.publish(b"news", b"1")
    assert not cluster.pusher.relay(message_from_peer(b"a"))
    cluster.run(0.1)
    assert cluster.received == []
    assert [is_publication(key) for key, _ in cluster.store.items()].count(True) == 1


def test_stopping_node_pushes_all_writes_without_pauses():
    cluster = Cluster(1)
    cluster.store.put(b"before", b"1")
    cluster.run(0.002)
    cluster.store.put_all(bulk(100))
    cluster.store.put(b"after", b"1")
    cluster.pusher.drain()
    cluster.run()
    assert (len(cluster.keys), cluster.pusher.has_own_work) == (102, False)


def test_stopping_node_leaves_writes_that_no_peer_acks_to_the_handoff():
    cluster = Cluster(2)
    cluster.failing = {*cluster.addresses}
    cluster.store.put(b"a", b"1")
    cluster.pusher.drain()
    cluster.run()
    assert ([*cluster.store.outbox], cluster.pusher.has_own_work) == ([b"a"], False)


def test_publications_wait_ten_milliseconds_at_most():
    cluster = Cluster(1)
    for number in range(1, 4):
        cluster.broker.publish(b"news", b"1")
        cluster.run(0.011)
        assert len(cluster.received) == number


@pytest.mark.slow
def test_steady_publications_do_not_run_out_of_keys():
    cluster = Cluster(1)
    for _ in range(3000):
        assert cluster.broker.try_publish(b"news", b"1") == 0
        cluster.run(0.001)
    assert len(cluster.received) > SLOTS, "keys were used again"


@pytest.mark.slow
@pytest.mark.parametrize("peers", [2, 20])
@pytest.mark.parametrize("items", [bulk(5000), {b"a": (bytes(2**20), b"")}], ids=["many keys", "large value"])
def test_publication_follows_a_large_write_at_each_peer(peers, items):
    cluster = Cluster(peers)
    cluster.hanging = {*cluster.addresses}
    cluster.store.put_all(items)
    cluster.run(0.002)  # its first part is on its way through the tree
    cluster.broker.publish(b"news", b"written")
    cluster.hanging = {cluster.addresses[0]}
    cluster.run(0.1)
    assert not any(is_publication(key) for key, _ in cluster.store.items()), "so no gossip round carries it"
    cluster.hanging.clear()
    cluster.run(0.1)
    first_publication = next(at for at, key in enumerate(cluster.keys) if is_publication(key))
    assert not any(key in items for key in cluster.keys[first_publication:])
    assert all({*cluster.keys_at(address)} >= items.keys() for address in cluster.addresses)


def test_publication_carries_the_writes_that_may_still_be_in_the_tree():
    cluster = Cluster(20)
    for key, seconds in ((b"old", 2.1), (b"recent", 0.1), (b"new", 0)):
        cluster.store.put(key, b"1")
        cluster.run(seconds)
    for expected in ([b"recent", b"new"], []):
        cluster.broker.publish(b"news", b"1")
        cluster.run(0.02)
        *writes, publication = (key for key, _ in cluster.received[-1][1].entries)
        assert (writes, is_publication(publication)) == (expected, True)


def test_publication_repeats_no_write_in_a_cluster_without_relays():
    cluster = Cluster(2)
    cluster.store.put(b"a", b"1")
    cluster.run(0.1)
    cluster.broker.publish(b"news", b"1")
    cluster.run(0.02)
    assert cluster.keys.count(b"a") == 2


def test_publication_follows_a_waiting_write_on_the_same_links():
    cluster = Cluster(20)
    cluster.hanging = {cluster.addresses[0]}
    cluster.write(b"a")
    cluster.run()
    cluster.broker.publish(b"news", b"1")
    cluster.run(0.02)
    cluster.hanging.clear()
    cluster.run()
    assert {(message.kind, message.relay_to) for _, message in cluster.received} == {(Kind.PUSH, NO_RELAY)}
    assert {tuple(map(is_publication, cluster.keys_at(address))) for address in cluster.addresses} == {(False, True)}


@pytest.mark.slow
def test_publications_keep_their_order_during_a_bulk_load():
    cluster = Cluster(1)
    for number in range(4):
        cluster.hanging = {*cluster.addresses}
        cluster.store.put_all(bulk(2500))
        cluster.broker.publish(b"news", b"%d" % number)
        cluster.run(0.02)
        cluster.hanging.clear()
        cluster.run()
    cluster.run(0.1)
    numbers = [int(key.rpartition(b":")[2]) for key in cluster.keys if is_publication(key)]
    assert numbers == [1, 2, 3, 4]


def test_acks_of_a_small_direct_push_may_be_read_later():
    cluster = Cluster(3)
    cluster.store.put(b"a", b"1")
    cluster.run(0.001)
    assert cluster.urgencies == [False] * 3


@pytest.mark.parametrize(
    ("peers", "start"),
    [
        (9, lambda cluster: cluster.store.put(b"a", b"1")),
        (3, lambda cluster: cluster.store.put(b"a", bytes(10_000))),
        (3, lambda cluster: (cluster.store.put(b"a", b"1"), cluster.pusher.drain())),
        (3, lambda cluster: (cluster.store.merge([(b"a", ENTRY)]), cluster.pusher.relay(message_from_peer(b"a")))),
    ],
    ids=["through a relay", "large", "stopping", "for a peer"],
)
def test_acks_are_read_at_once_if_further_pushes_may_depend_on_them(peers, start):
    cluster = Cluster(peers)
    start(cluster)
    cluster.run(0.001)
    assert {*cluster.urgencies} == {True}


def test_acks_are_read_at_once_before_too_many_pushes_are_in_flight():
    cluster = Cluster(1)
    cluster.hanging = {*cluster.addresses}
    for number in range(9):
        cluster.store.put(b"%d" % number, b"1")
        cluster.run(0.025)
    assert cluster.urgencies == [False] * 7 + [True] * 2
