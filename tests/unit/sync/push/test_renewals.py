"""When batches of renewals go to the peers, and in which form."""

import math

import pytest

from gossip.atomic.messages import Step, VoteRequest, decode_request
from gossip.clock import MICROS
from gossip.store.entries.attributes import encode_attributes
from gossip.sync.wire import codec
from tests.support.fakes import NOON
from tests.support.replication import Cluster


def renew(cluster, *keys, value=b"v", age_seconds=60):
    """Gives all nodes values with a TTL, and renews them at this node. Returns the last batch."""
    for key in keys:
        entry, _ = cluster.store.write(key, value, encode_attributes(NOON + 600 * MICROS))
        cluster.store.outbox.discard([key])
        for store in cluster.stores.values():
            store.merge([(key, entry)])
        cluster.store.set_expiry(key, NOON + 900 * MICROS)
        batch = cluster.renewals.add(key, len(value), age_seconds)
    return batch


def messages_at(cluster, address):
    return [[key for key, _ in message.entries] for peer, message in cluster.received if peer == address]


@pytest.mark.parametrize("fanout", [0, 1, 8])
def test_renewals_reach_each_peer_together_within_a_quarter_of_a_second(fanout):
    cluster = Cluster(peers=3, fanout=fanout)
    renew(cluster, b"a")
    cluster.run(0.15)
    batch = renew(cluster, b"b")
    assert cluster.received == []
    cluster.run(0.1)
    assert [messages_at(cluster, address) for address in cluster.addresses] == [[[b"a", b"b"]]] * 3
    assert (len(batch.acked_by), cluster.renewals.due_at) == (3, math.inf)


@pytest.mark.parametrize(("wanted", "keys"), [("all", [b"written", b"renewed"]), ("1", [b"written"])])
def test_write_that_waits_for_all_peers_takes_the_renewals_along(wanted, keys):
    cluster = Cluster(peers=2)
    renew(cluster, b"renewed")
    cluster.write(b"written", wanted=wanted)
    cluster.run()
    assert messages_at(cluster, cluster.addresses[0]) == [keys]


@pytest.mark.parametrize(
    ("count", "value", "sent"), [(200, b"v", [171]), (70, bytes(8000), [66])], ids=["keys", "bytes"]
)
def test_full_batch_goes_at_once(count, value, sent):
    cluster = Cluster(peers=1, budget=2**20)
    renew(cluster, *(b"%032d" % number for number in range(count)), value=value)
    cluster.run()
    assert [*map(len, messages_at(cluster, cluster.addresses[0]))] == sent


def test_hung_peer_delays_neither_the_next_batch_nor_a_write():
    cluster = Cluster(peers=2)
    healthy, hung = cluster.addresses
    cluster.hanging.add(hung)
    for key in b"a", b"b":
        renew(cluster, key)
        cluster.run(0.25)
    write = cluster.write(b"c", wanted="1")
    cluster.run()
    assert (messages_at(cluster, healthy), write.result) == ([[b"a"], [b"b"], [b"c"]], (1, True))


@pytest.mark.parametrize(
    ("size", "age_seconds", "hurried", "delay"),
    [
        (50_000, 60, [], 0.23),
        (50_000, 0.01, [], 0),
        (50_000, 60, [b"k"], 0),
        (50_000, 60, [b"j"], 0.23),
        (200, 0.01, [b"k"], 0.23),
    ],
)
def test_long_value_goes_at_once_if_a_command_is_likely_to_reserve_it(size, age_seconds, hurried, delay):
    cluster = Cluster()
    renew(cluster, b"k", value=bytes(size), age_seconds=age_seconds)
    cluster.renewals.hurry_long(hurried)
    assert cluster.renewals.due_at - cluster.clock.now == pytest.approx(delay)


def test_long_value_goes_as_a_delta_and_whole_to_a_peer_that_does_not_rebuild_it():
    cluster = Cluster(peers=1)
    renew(cluster, b"k", value=bytes(50_000))
    cluster.group_commit.send_renewals(until=math.inf)
    ((push, _),) = cluster.links[cluster.addresses[0]]
    assert len(push.encoded) < 400
    cluster.run(0.16)  # these peers ignore deltas
    assert cluster.stores[cluster.addresses[0]].get(b"k").expires_at == NOON + 900 * MICROS


def test_request_before_the_deltas_releases_nothing():
    assert decode_request(codec.RELEASE_OF_NO_KEYS) == VoteRequest(Step.RELEASE, 0, 0, [], [])
