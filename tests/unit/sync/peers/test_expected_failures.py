"""Which failed requests to peers count as faults, and which are part of a normal start or rollout."""

import random

import pytest

from gossip.address import Address
from gossip.logs import FaultReporter
from gossip.metrics import Metrics
from gossip.sync.peers.membership import Membership
from gossip.sync.peers.peer_client import PeerClient
from gossip.sync.wire.messages import (
    NodeMeta,
    NotAdmitted,
    OtherCluster,
    PeerDead,
    PeerFault,
    PeerNoResponse,
    SignatureRejected,
    State,
)
from tests.support.fakes import FakeMonotonicClock

PEER = Address("10.0.0.2", 46747)


@pytest.fixture
def clock():
    return FakeMonotonicClock()


@pytest.fixture
def client(clock):
    return PeerClient(Membership(lambda: [PEER], (), random.Random(1), clock), None, FaultReporter(), Metrics())


@pytest.mark.parametrize("fault", [PeerDead, PeerNoResponse, NotAdmitted])
def test_peer_that_never_starts_is_a_fault_after_a_minute(client, clock, fault) -> None:
    for _ in range(7):
        client.failed(PEER, fault("no answer"))
        clock.now += 10
    assert client.faults.counts == {}
    client.failed(PEER, fault("no answer"))
    assert client.faults.counts == {fault.kind: 1}


@pytest.mark.parametrize("fault", [SignatureRejected, OtherCluster, PeerFault])
def test_wrong_answer_of_a_new_peer_is_a_fault_at_once(client, fault) -> None:
    client.failed(PEER, fault("wrong"))
    assert client.faults.counts == {fault.kind: 1}


def test_peer_that_sends_messages_but_is_not_reachable_is_a_fault(client) -> None:
    client.failed(PEER, PeerNoResponse("timed out"))
    sender = NodeMeta(cluster="", node_id=2, time=1, latest_time=1, fingerprint=0, max_value_bytes=1, leaving=False)
    client.peers.heard(sender, PEER.host)
    client.failed(PEER, PeerNoResponse("timed out"))
    assert client.faults.counts == {"peer not reachable": 1}


def test_peer_that_has_left_is_never_a_fault(client, clock) -> None:
    client.peers.succeeded(PEER, node_id=2)
    client.peers.failed(PEER, State.LEFT)
    for fault in (PeerFault("connection reset"), PeerDead("refused"), PeerNoResponse("timed out")):
        client.failed(PEER, fault)
        clock.now += 3600
    assert client.faults.counts == {}
