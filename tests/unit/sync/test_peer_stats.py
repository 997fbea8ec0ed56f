"""The stats that a node displays for each peer, and when they expire."""

import math

import pytest

from gossip.address import Address
from gossip.sync.peer_stats import PeerStats, PeerStatsTable
from gossip.sync.wire.messages import NodeMeta
from tests.support.fakes import FakeMonotonicClock

A, B = Address("a", 1), Address("b", 1)


@pytest.fixture
def now() -> FakeMonotonicClock:
    return FakeMonotonicClock(1000.0)


def sender(node_id: int, fingerprint: int = 7) -> NodeMeta:
    return NodeMeta("c", node_id, 1, 2, fingerprint, 3, leaving=False)


def node_ids(reports: PeerStatsTable) -> list[int]:
    return [report.node_id for report in reports.latest()]


def test_stats_combine_requests_and_answers(now: FakeMonotonicClock) -> None:
    reports = PeerStatsTable(now, lambda _: 0.0)
    reports.called(sender(1), in_sync=False)
    assert reports.latest() == [PeerStats(1, sender(1), 1000.0, False, 1000.0)]
    now.now = 1001.0
    reports.answered(sender(1), True, A, 0.002, -50)
    now.now = 1005.0
    reports.called(sender(1, 8), in_sync=True)
    assert reports.latest() == [PeerStats(1, sender(1, 8), 1005.0, True, 1001.0, A, 0.002, -50)]
    now.now = 1006.0
    reports.called(sender(1), in_sync=False)
    assert reports.latest()[0].since == 1006.0


def test_silent_peer_disappears_after_five_minutes_and_an_inbound_only_peer_after_one(now: FakeMonotonicClock) -> None:
    reports = PeerStatsTable(now, lambda _: 0.0)
    reports.answered(sender(1), True, A, 0.002, 0)
    reports.called(sender(2), in_sync=True)
    now.now += 60.0
    assert node_ids(reports) == [1, 2]
    now.now += 0.1
    assert node_ids(reports) == [1]
    now.now += 239.9
    assert node_ids(reports) == [1]
    now.now += 0.1
    assert node_ids(reports) == []


def test_peer_disappears_when_a_request_fails_or_its_address_is_no_peer_any_more(now: FakeMonotonicClock) -> None:
    last_failures = {A: 0.0, B: 0.0}
    reports = PeerStatsTable(now, lambda address: last_failures.get(address, math.inf))
    reports.answered(sender(1), True, A, 0.002, 0)
    reports.answered(sender(2), True, B, 0.002, 0)
    last_failures[A] = 1001.0
    assert node_ids(reports) == [2]
    now.now = 1002.0
    reports.called(sender(1), in_sync=True)
    assert node_ids(reports) == [1, 2]
    del last_failures[B]
    assert node_ids(reports) == [1]


def test_restarted_peer_replaces_the_process_before_it(now: FakeMonotonicClock) -> None:
    reports = PeerStatsTable(now, lambda _: 0.0)
    reports.answered(sender(1), True, A, 0.002, 0)
    reports.called(sender(3), in_sync=True)
    reports.answered(sender(2), True, A, 0.002, 0)
    assert sorted(node_ids(reports)) == [2, 3]


def test_the_latest_thousand_inbound_only_peers_are_kept_besides_the_peers_that_answered(
    now: FakeMonotonicClock,
) -> None:
    reports = PeerStatsTable(now, lambda _: 0.0)
    reports.answered(sender(0), True, A, 0.002, 0)
    for node_id in range(1, 1501):
        reports.called(sender(node_id), in_sync=True)
    reports.called(sender(501), in_sync=True)
    reports.called(sender(1501), in_sync=True)
    assert {*node_ids(reports)} == {0, 501, *range(503, 1502)}


def test_memory_for_silent_peers_is_freed(now: FakeMonotonicClock) -> None:
    reports = PeerStatsTable(now, lambda _: 0.0)
    for number in range(1000):
        now.now += 1
        reports.answered(sender(number), True, Address("10.0.0.1", number), 0.002, 0)
    assert len(reports._latest) == 301
