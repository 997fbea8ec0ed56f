"""With READY_DNS_NAME, a strict node waits for each ready pod that gives no answer, and for no other."""

import pytest

from gossip.sync.peers.readiness import Readiness
from gossip.sync.wire.messages import (
    NobodyListens,
    OtherCluster,
    PeerDead,
    PeerNoResponse,
    PeerTimedOut,
    SignatureRejected,
    SyncResult,
)
from tests.support.mentions import Mentions
from tests.unit.sync.new_node import IN_SYNC, OWN, A, B, Case

WAITS_FOR_A = "the pod at 10.0.0.2, which "
SILENCES = [PeerNoResponse, PeerDead, NobodyListens, PeerTimedOut]
STARTING = SyncResult(IN_SYNC.peer._replace(starting=True), in_sync=True)


def new_node(peers, ready, strict=True):
    case = Case(strict, has_ready_list=True)
    case.dns_lists(OWN, *peers)
    if ready is not None:
        case.ready_pods_are(*ready)
    return case


def reason_after(case, seconds):
    case.clock.now += seconds
    case.bootstrap.advance()
    return case.bootstrap.not_ready_reason


def answer(case, address, result):
    case.peers.succeeded(address, result.peer.node_id)
    case.bootstrap.on_sync(address, result)
    case.bootstrap.advance()


@pytest.mark.parametrize("fault", SILENCES)
def test_node_waits_until_dns_has_dropped_a_silent_pod_and_no_longer(fault):
    case = new_node([A], ready=[A])
    case.fail(A, fault)
    assert (bool(reason_after(case, 39)), case.bootstrap.is_stalled()) == (True, False)
    assert reason_after(case, 3600) == (
        Mentions(f"{WAITS_FOR_A}Kubernetes lists as ready", "port 46747", "PEER_PORT (BOOTSTRAP_POLICY=strict)")
    )
    assert (case.bootstrap.is_stalled(), case.bootstrap.next_peer()) == (True, A)
    case.ready_pods_are()
    assert case.reason_after(0) in (None, "this node is joining its peers")


def test_first_install_names_a_dns_cache_before_it_blames_the_service():
    case = Case(has_ready_list=True)
    case.dns_lists()
    assert (reason_after(case, 3), case.bootstrap.is_stalled()) == (
        Mentions("peers has no addresses", "30 s", "publishNotReadyAddresses (BOOTSTRAP_POLICY=strict)"),
        False,
    )


def test_pod_that_rejects_connections_is_asked_in_turn_with_a_silent_one():
    case = new_node([A, B], ready=[A])
    case.fail(A, PeerDead)
    reason_after(case, 1)
    case.fail(B, PeerNoResponse)
    assert case.bootstrap.next_peer() == A


@pytest.mark.parametrize(("fault", "seconds"), [(PeerNoResponse, 40), (PeerDead, 10)])
@pytest.mark.parametrize("has_ready_list", [False, True])
def test_pods_that_are_not_listed_as_ready_delay_a_start_as_without_the_list(fault, seconds, has_ready_list):
    case = Case(has_ready_list=has_ready_list)
    case.dns_lists(OWN, A)
    if has_ready_list:
        case.ready_pods_are()
    case.fail(A, fault)
    assert case.reason_after(seconds - 0.5)
    assert case.reason_after(1) is None


@pytest.mark.parametrize("ready", [[], [OWN]], ids=["first install", "restarted sidecar"])
def test_only_pod_starts_as_soon_as_both_lookups_have_ended(ready):
    case = new_node([], ready=None)
    assert reason_after(case, 0.1)
    case.ready_pods_are(*ready)
    assert reason_after(case, 0) is None


def test_one_peer_with_the_map_is_enough():
    case = new_node([A, B], ready=[A, B])
    case.fail(A, PeerNoResponse)
    answer(case, B, IN_SYNC)
    assert case.bootstrap.not_ready_reason == "this node has copied the map, and is joining its peers"


def test_incomplete_peer_is_not_enough():
    case = new_node([A, B], ready=[A, B])
    case.fail(A, PeerNoResponse)
    answer(case, B, SyncResult(IN_SYNC.peer._replace(incomplete=True), in_sync=True))
    assert reason_after(case, 3600) == Mentions(WAITS_FOR_A)


@pytest.mark.parametrize(
    "speak",
    [
        lambda case: answer(case, A, STARTING),
        lambda case: case.fail(A, OtherCluster),
        lambda case: case.fail(A, SignatureRejected, Readiness.STARTING),
        lambda case: case.peers.leaving(A, 2) or case.fail(A, PeerNoResponse),
    ],
    ids=["starting", "another cluster", "starting with another secret", "has left"],
)
def test_words_of_a_node_outrank_the_list(speak):
    case = new_node([A], ready=[A])
    case.clock.now += 60
    speak(case)
    assert reason_after(case, 0) in (None, "this node is joining its peers")


def test_words_from_before_a_silence_do_not():
    case = new_node([A, B], ready=[A])
    answer(case, A, STARTING)
    case.fail(A, PeerNoResponse)
    case.fail(B, PeerNoResponse)
    assert reason_after(case, 3600) == Mentions(WAITS_FOR_A)


def test_node_waits_for_a_ready_pod_that_the_peers_service_leaves_out():
    assert reason_after(new_node([], ready=[A]), 3600) == Mentions(
        f"{WAITS_FOR_A}READY_DNS_NAME lists", "SERVICE_DNS_NAME does not"
    )


def test_while_the_lookup_fails_each_silent_peer_may_be_ready():
    case = new_node([A], ready=None)
    case.fail(A, PeerNoResponse)
    assert reason_after(case, 3600) == Mentions(f"{WAITS_FOR_A}gives no answer", "answer for READY_DNS_NAME")
    case.dns_lists(OWN)
    assert reason_after(case, 0) is None


def test_best_effort_node_and_stale_node_ignore_the_list():
    lenient, stale = new_node([A], ready=[A], strict=False), new_node([A], ready=[])
    stale.fail(A, PeerNoResponse)
    assert stale.reason_after(41) is None
    stale.ready_pods_are(A)
    stale.bootstrap.restart()
    for case in (lenient, stale):
        case.fail(A, PeerNoResponse)
        assert case.reason_after(41) is None
