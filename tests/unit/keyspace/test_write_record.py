"""The record of a client's writes, and what WAIT reports from it."""

import math
import time
from itertools import chain
from types import SimpleNamespace

import pytest

from gossip.clock import MICROS
from gossip.keyspace.needed_acks import RENEWAL
from gossip.keyspace.write_record import WriteRecord
from gossip.store.entries.attributes import encode_attributes
from gossip.sync.push.acks import Acks, PendingWrite
from gossip.sync.push.renewals import Renewals
from gossip.sync.push.wait_setting import ALL
from tests.support.fakes import make_store

TWO_PEERS = SimpleNamespace(is_alone=lambda: False, view=lambda: SimpleNamespace(size=2))


class Cluster:
    """A node with two peers, of which `acks` accept writes."""

    def __init__(self, acks: int = 2) -> None:
        self.acks = acks
        self.sent: list[list[bytes]] = []
        self.misses = 0
        self.store = make_store()
        self.renewals = Renewals(time.monotonic, wake=lambda: None)
        self.record = WriteRecord(self.store, self._replicate, self.renewals, TWO_PEERS, ALL)

    def _replicate(self, write: PendingWrite) -> None:
        self.sent.append(sorted(write.keys))
        is_enough = self.acks >= (2 if write.wanted is ALL else write.wanted.peers)
        self.misses += not is_enough
        write.share_acks(range(self.acks))
        write.finish(is_enough)

    def write(self, *keys: bytes) -> None:
        for key in keys:
            self.store.put(key, b"1")
        self.record.add(keys)


MANY = [b"k%05d" % number for number in range(5000)]


@pytest.mark.slow
def test_large_write_is_sent_in_batches() -> None:
    cluster = Cluster()
    cluster.write(*MANY)
    assert cluster.record.replicate(ALL, 1.0) == Acks(2, True)
    assert [len(batch) for batch in cluster.sent] == [150] * 33 + [50]


def test_large_write_reaches_the_healthy_peer_and_waits_for_a_hung_one_only_once() -> None:
    cluster = Cluster(acks=1)
    cluster.write(*MANY)
    assert cluster.record.replicate(ALL, 1.0) == Acks(1, False)
    assert ([len(batch) for batch in cluster.sent], cluster.misses) == ([150] * 33 + [50], 1)


def test_wait_sends_only_what_some_peer_has_not_acked() -> None:
    cluster = Cluster()
    cluster.write(b"acked")
    cluster.record.replicate(ALL, 1.0)
    cluster.acks = 1
    cluster.write(b"missed")
    cluster.record.replicate(ALL, 1.0)
    assert cluster.record.replicate_all(2, 1.0) == 1
    cluster.acks = 2
    assert cluster.record.replicate_all(2, 1.0) == 2
    assert cluster.record.replicate_all(2, 1.0) == 2
    assert cluster.sent[2:] == [[b"missed"], [b"missed"], []]


def test_wait_sends_what_has_changed_since_the_last_wait_after_more_writes_than_the_record_lists() -> None:
    cluster = Cluster()
    cluster.store.put(b"other", b"1")
    cluster.write(b"renewed")
    assert cluster.record.replicate_all(2, 1.0) == 2
    cluster.write(*MANY[:500])
    cluster.store.set_expiry(b"renewed", cluster.store.clock.wall() + 60_000_000)
    cluster.record.add([b"renewed"])
    cluster.record.mark_unacked()
    assert [cluster.record.replicate_all(2, 1.0) for _ in range(2)] == [2, 2]
    assert (sorted(chain(*cluster.sent[1:])), cluster.sent[-1]) == ([*MANY[:500], b"renewed"], [])


def test_wait_does_not_count_a_peer_that_lacks_an_earlier_write() -> None:
    cluster = Cluster(acks=1)
    cluster.write(b"first")
    assert cluster.record.replicate_all(1, 1.0) == 1
    cluster.acks = 2
    cluster.write(b"second")
    assert cluster.record.replicate_all(1, 1.0) == 1
    assert cluster.record.replicate_all(2, 1.0) == 2
    assert cluster.sent == [[b"first"], [b"second"], [b"first", b"second"]]


@pytest.mark.slow
def test_wait_counts_the_healthy_peer_although_a_hung_one_uses_up_its_time() -> None:
    cluster = Cluster(acks=1)
    cluster.write(*MANY)
    cluster.record.replicate(ALL, 1.0)
    assert cluster.record.replicate_all(2, 0.0) == 1


def renew(cluster: Cluster, keys: list[bytes]) -> None:
    for key in keys:
        cluster.store.write(key, b"1", encode_attributes(cluster.store.clock.wall() + 600 * MICROS))
    cluster.record.add(keys, RENEWAL)


@pytest.mark.parametrize("first_acks", [2, 1])
def test_wait_sends_the_renewals_that_some_peer_lacks_and_no_other_entry(first_acks: int) -> None:
    cluster = Cluster(acks=first_acks)
    renew(cluster, [b"acked"])
    for batch in cluster.renewals.take(until=math.inf):
        batch.share_acks({0, 1})
        batch.finish(is_enough=True)
    renewed = MANY[: 300 if first_acks == 2 else 3]
    renew(cluster, renewed)
    assert cluster.record.replicate_all(2, 1.0) == first_acks
    cluster.acks = 2
    assert cluster.record.replicate_all(2, 1.0) == 2
    assert sorted(chain(*cluster.sent)) == sorted(renewed * (3 - first_acks))
