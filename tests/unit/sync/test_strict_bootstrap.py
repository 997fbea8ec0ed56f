"""BOOTSTRAP_POLICY=strict waits while the map probably exists, and only then."""

import pytest

from gossip.store.merge import MergeResult
from gossip.sync.peers.readiness import Readiness
from gossip.sync.wire.codec import MalformedMessage
from gossip.sync.wire.messages import (
    Denied,
    NobodyListens,
    NotAdmitted,
    OtherCluster,
    PeerBusy,
    PeerDead,
    PeerFault,
    PeerNoResponse,
    PeerTimedOut,
    SignatureRejected,
    SyncResult,
    TlsRequired,
    UnexpectedAnswer,
)
from tests.support.messages import Like
from tests.unit.sync.new_node import IN_SYNC, OWN, A, B, Case

DENIED = Denied(A, "403: RBAC: access denied")
REFUSALS = [DENIED, *(kind("no") for kind in (NotAdmitted, PeerBusy, SignatureRejected, TlsRequired, MalformedMessage))]


def test_single_replica_waits_until_dns_lists_it() -> None:
    case = Case()
    assert case.reason_after(3600).startswith("DNS does not answer")
    case.dns_lists()
    assert case.reason_after(3600).startswith("peers has no addresses")
    case.dns_lists(OWN)
    assert case.reason_after(0) is None


def test_dead_address_is_asked_again_before_the_node_starts_without_the_map() -> None:
    case = Case()
    case.dns_lists(OWN, A)
    case.fail(A, PeerDead)
    case.clock.now += 11
    case.bootstrap.advance()
    assert (case.bootstrap.is_ready, case.bootstrap.next_peer()) == (False, A)
    case.fail(A, PeerTimedOut, says=Readiness.HAS_MAP)
    assert case.reason_after(3600) == Like("... can't copy ... 10.0.0.2 ...")


def test_address_of_a_node_that_has_left_is_asked_before_the_node_starts_without_the_map() -> None:
    case = Case()
    case.dns_lists(OWN)
    case.peers.heard(IN_SYNC.peer._replace(joining=True), A.host)
    assert case.peers.view().known == [A]
    case.peers.heard(IN_SYNC.peer._replace(leaving=True), A.host)
    assert case.peers.view().known == []
    case.dns_lists(OWN, A)  # another pod may have the address by now
    case.bootstrap.advance()
    case.clock.now += 11
    case.bootstrap.advance()
    assert (case.bootstrap.is_ready, case.bootstrap.next_peer()) == (False, A)


def test_addresses_that_drop_packets_get_40_seconds_from_the_return_of_dns() -> None:
    case = Case()
    assert case.reason_after(3600)
    case.dns_lists(OWN, A, B)
    case.fail(A, PeerNoResponse)
    case.fail(B, PeerNoResponse)
    assert case.reason_after(39)
    assert case.reason_after(2) is None


@pytest.mark.parametrize("fault", REFUSALS, ids=lambda fault: type(fault).__name__)
def test_node_waits_for_a_refusing_peer_until_that_has_stopped(fault: PeerFault) -> None:
    case = Case()
    case.dns_lists(OWN, A)
    case.fail(A, fault)
    assert case.reason_after(3600).startswith("the peer at 10.0.0.2:46747 refuses this node")
    case.fail(A, PeerDead)
    assert case.reason_after(11) is None


@pytest.mark.parametrize("fault", REFUSALS, ids=lambda fault: type(fault).__name__)
def test_only_a_refusing_peer_that_has_a_map_blocks_the_start(fault: PeerFault) -> None:
    case = Case()
    case.dns_lists(OWN, A, B)
    case.fail(A, fault, Readiness.STARTING)
    case.fail(B, fault)
    assert case.reason_after(3600).startswith("the peer at 10.0.0.3:46747 refuses this node")
    case.fail(B, fault, Readiness.STARTING)
    case.reason_after(40)
    case.bootstrap.on_joined([], excused=[A, B])
    assert (case.reason_after(0), case.bootstrap.incomplete_reason) == (None, None)


def test_larger_group_of_new_nodes_starts_first() -> None:
    case = Case()
    case.dns_lists(OWN, A, B)
    case.fail(A, SignatureRejected, Readiness.STARTING)
    case.bootstrap.on_sync(B, SyncResult(IN_SYNC.peer._replace(starting=True), in_sync=True))
    assert case.reason_after(4).startswith("the peer at 10.0.0.2:46747 refuses this node")
    assert (case.reason_after(2) is None, case.bootstrap.next_peer()) == (False, B)
    case.bootstrap.on_sync(B, SyncResult(IN_SYNC.peer._replace(starting=True), in_sync=True))
    assert case.reason_after(0) == "this node is joining its peers"


@pytest.mark.parametrize(
    ("refused", "advice"),
    [
        ({"full": 3}, "compare MAX_STORE_BYTES on both nodes"),
        ({"future": 1}, "compare MAX_CLOCK_SKEW on both nodes"),
    ],
)
def test_node_that_cannot_store_the_map_waits_while_the_peer_has_it(refused, advice) -> None:
    case = Case()
    case.dns_lists(OWN, A)
    case.bootstrap.on_sync(A, SyncResult(IN_SYNC.peer, complete=True, merged=MergeResult(refused=refused)))
    assert case.reason_after(3600).endswith(f"{advice} (BOOTSTRAP_POLICY=strict)")
    case.fail(A, PeerDead)
    assert case.reason_after(11) is None
    assert case.bootstrap.incomplete_reason.endswith(advice)


def test_new_writes_do_not_hide_that_the_map_does_not_fit() -> None:
    case = Case()
    case.dns_lists(OWN, A)
    case.bootstrap.on_sync(A, SyncResult(IN_SYNC.peer, merged=MergeResult(applied=1, refused={"full": 9})))
    assert case.reason_after(1).endswith("compare MAX_STORE_BYTES on both nodes (BOOTSTRAP_POLICY=strict)")


def test_refused_entries_block_nothing_once_both_are_in_sync() -> None:
    case = Case()
    case.dns_lists(OWN, A)
    case.bootstrap.on_sync(A, SyncResult(IN_SYNC.peer, complete=True, merged=MergeResult(refused={"full": 1})))
    case.bootstrap.on_sync(A, SyncResult(IN_SYNC.peer, in_sync=True))
    assert case.reason_after(0) == "this node has copied the map, and is joining its peers"
    assert (case.reason_after(11), case.bootstrap.incomplete_reason) == (None, None)


def test_node_does_not_wait_for_another_cluster() -> None:
    case = Case()
    case.dns_lists(OWN, A)
    case.fail(A, OtherCluster)
    assert case.reason_after(0) is None


@pytest.mark.parametrize("is_admitted_later", [True, False])
def test_node_with_the_map_tries_to_join_a_refusing_peer_for_a_minute(is_admitted_later: bool) -> None:
    case = Case()
    case.dns_lists(OWN, A, B)
    case.bootstrap.on_sync(A, IN_SYNC)
    case.bootstrap.advance()
    case.bootstrap.on_joined([A])
    case.fail(B, NotAdmitted)
    assert "refuses" in case.reason_after(0)
    assert "refuses" in case.reason_after(30)
    assert case.bootstrap.peers_to_join() == [B]
    if is_admitted_later:
        case.peers.succeeded(B, 3)
        case.bootstrap.on_joined([B])
        assert "joining" in case.reason_after(0)
        case.bootstrap.on_sync(A, IN_SYNC)
    assert case.reason_after(0 if is_admitted_later else 31) is None


@pytest.mark.parametrize("fault", [PeerTimedOut, NobodyListens, PeerNoResponse, PeerFault])
def test_addresses_without_a_sign_of_a_node_get_40_seconds_from_the_last_sign(fault) -> None:
    case = Case()
    case.dns_lists(OWN, A, B)
    case.fail(A, DENIED)
    assert case.reason_after(10)
    case.fail(A, fault)
    case.fail(B, fault)
    assert case.reason_after(29.9)
    case.clock.now += 0.1
    case.fail(A, fault)
    case.fail(B, fault)
    assert case.reason_after(0) is None
    assert case.bootstrap.incomplete_reason == Like("... 10.0.0.2:46747 did not give ...")


def test_node_waits_for_a_peer_that_answers_only_small_requests() -> None:
    case = Case()
    case.dns_lists(OWN, A)
    case.fail(A, PeerTimedOut, Readiness.HAS_MAP)
    assert case.reason_after(3600) == Like(
        "... 10.0.0.2:46747: only small messages ... MTU ... (BOOTSTRAP_POLICY=strict) ..."
    )


@pytest.mark.parametrize(
    ("caller", "waits"),
    [({}, True), ({"leaving": True}, True), ({"starting": True}, False), ({"joining": True}, False)],
)
def test_node_waits_while_a_peer_with_the_map_calls_it(caller, waits) -> None:
    case = Case()
    case.dns_lists(OWN, A)
    for _ in range(100):
        case.fail(A, PeerDead)
        case.bootstrap.on_message(IN_SYNC.peer._replace(**caller), in_sync=False)
        reason = case.reason_after(3)
    assert bool(reason) is waits
    assert case.reason_after(37) is None


def test_node_waits_for_a_ready_peer_whose_syncs_never_finish() -> None:
    case = Case()
    case.dns_lists(OWN, A)
    case.bootstrap.on_sync(A, SyncResult(IN_SYNC.peer))
    assert "ends before" in case.reason_after(3600)


def test_refusal_blocks_only_while_discovery_lists_the_address() -> None:
    case = Case()
    case.dns_lists(OWN, A)
    case.fail(A, DENIED)
    assert case.reason_after(3600) == Like(
        "... 10.0.0.2:46747 ... 403: RBAC: access denied ... allow port 46747 ... (BOOTSTRAP_POLICY=strict) ..."
    )
    case.dns_lists(OWN)
    assert case.reason_after(0) is None


@pytest.mark.parametrize("fault", [DENIED, SignatureRejected("no"), TlsRequired("no")], ids=str)
def test_stranger_delays_no_node_that_has_the_map(fault) -> None:
    case = Case()
    case.dns_lists(OWN, A, B)
    case.fail(A, fault)
    case.bootstrap.on_sync(B, IN_SYNC)
    case.reason_after(0)
    assert case.bootstrap.peers_to_join() == [B]
    case.bootstrap.on_joined([B])
    case.bootstrap.on_sync(B, IN_SYNC)
    assert (case.reason_after(0), case.bootstrap.incomplete_reason) == (None, None)


def test_failed_addresses_take_turns() -> None:
    case = Case()
    case.dns_lists(OWN, A, B)
    asked = []
    for _ in range(6):
        asked.append(case.bootstrap.next_peer())
        case.fail(asked[-1], DENIED)
        case.reason_after(1)
    assert asked in ([A, B] * 3, [B, A] * 3)


@pytest.mark.parametrize(
    ("fault", "says"), [(UnexpectedAnswer(A, "404"), Readiness.UNKNOWN), (PeerTimedOut, Readiness.HAS_MAP)]
)
def test_best_effort_gives_up_after_40_seconds_whatever_it_hears(fault, says) -> None:
    case = Case(strict=False)
    case.dns_lists(OWN, A)
    reasons = []
    for _ in range(8):
        case.fail(A, fault, says)
        case.bootstrap.on_message(IN_SYNC.peer, in_sync=False)
        reasons.append(case.reason_after(5))
    assert [reason and "10.0.0.2:46747" in reason for reason in reasons] == [True] * 7 + [None]


def test_best_effort_starts_within_10_seconds_if_a_proxy_denies_it() -> None:
    case = Case(strict=False)
    case.dns_lists(OWN, A)
    case.fail(A, DENIED)
    assert "allow port 46747" in case.reason_after(9)
    assert case.reason_after(1) is None
    assert case.bootstrap.incomplete_reason == Like("... 10.0.0.2:46747 did not give ...")


HOOK = SyncResult(IN_SYNC.peer._replace(node_id=3, incomplete=True), in_sync=True)
JOINING = "this node has copied the map, and is joining its peers"
MISSED_A = Like("... 10.0.0.2:46747 did not give ...")


def meet_hook(case: Case, seconds: float) -> str | None:
    """Syncs with an incomplete peer at B in both directions, after some time. Returns why the node is not ready."""
    case.clock.now += seconds
    case.bootstrap.on_sync(B, HOOK)
    case.bootstrap.on_message(HOOK.peer, in_sync=True)
    return case.reason_after(0)


def test_peer_that_started_without_the_map_ends_no_wait_while_another_address_has_one() -> None:
    case = Case()
    assert meet_hook(case, 0).startswith("DNS does not answer")
    case.dns_lists(OWN, A, B)
    assert meet_hook(case, 0) != JOINING
    assert case.bootstrap.next_peer() == A
    for _ in range(100):
        case.fail(A, SignatureRejected, Readiness.HAS_MAP)
        assert meet_hook(case, 2).startswith("the peer at 10.0.0.2:46747 refuses this node")
    case.fail(A, PeerNoResponse)
    assert meet_hook(case, 37) != JOINING
    assert meet_hook(case, 2) == JOINING
    assert (case.reason_after(11), case.bootstrap.incomplete_reason) == (None, MISSED_A)


@pytest.mark.parametrize("fault", [PeerDead, PeerNoResponse, PeerTimedOut, NobodyListens, OtherCluster])
def test_second_pod_after_a_failure_does_not_wait_for_the_dead_pods_again(fault) -> None:
    case = Case()
    case.dns_lists(OWN, A, B)
    case.fail(A, fault)
    assert meet_hook(case, 0) == JOINING
    assert (case.reason_after(11), case.bootstrap.incomplete_reason) == (None, None)


@pytest.mark.parametrize(("result", "next_peer"), [(HOOK, A), (IN_SYNC, None)], ids=["incomplete", "complete"])
def test_only_a_peer_with_the_map_vouches_for_the_other_joined_peers(result, next_peer) -> None:
    case = Case()
    case.dns_lists(OWN, A, B)
    case.fail(A, PeerNoResponse)
    assert meet_hook(case, 0) == JOINING
    case.bootstrap.on_joined([A, B])
    case.bootstrap.on_sync(B, result)
    assert case.bootstrap.next_peer() == next_peer


def test_hook_that_copies_from_another_hook_lacks_the_map_too() -> None:
    case = Case(strict=False)
    case.dns_lists(OWN, A, B)
    case.fail(A, SignatureRejected, Readiness.HAS_MAP)
    assert meet_hook(case, 0) == JOINING
    assert (meet_hook(case, 11), case.bootstrap.incomplete_reason) == (None, MISSED_A)


def test_hook_still_lacks_the_map_after_it_has_reached_a_starting_pod() -> None:
    case = Case(strict=False)
    case.dns_lists(OWN, A, B)
    case.fail(A, SignatureRejected, Readiness.HAS_MAP)
    case.fail(B, PeerDead)
    assert case.reason_after(41) is None
    case.bootstrap.on_sync(B, SyncResult(IN_SYNC.peer._replace(starting=True), in_sync=True))
    assert case.bootstrap.incomplete_reason == MISSED_A
    case.bootstrap.on_sync(A, IN_SYNC)
    assert case.bootstrap.incomplete_reason is None


def test_node_warns_of_an_unlimited_wait_and_when_the_awaited_peer_has_left_dns(caplog) -> None:
    case = Case()
    case.dns_lists(OWN, A)
    case.fail(A, SignatureRejected, Readiness.HAS_MAP)
    assert case.reason_after(3)
    assert case.bootstrap.is_map_elsewhere()
    case.dns_lists(OWN)
    assert not case.bootstrap.is_map_elsewhere()
    assert (case.reason_after(0), case.bootstrap.incomplete_reason) == (None, MISSED_A)
    warnings = [record.message for record in caplog.records if record.levelname == "WARNING"]
    assert warnings == ["not ready yet", "ready, but the map may be incomplete"]


def test_node_warns_if_the_awaited_peer_has_only_called() -> None:
    case = Case()
    case.dns_lists(OWN)
    case.bootstrap.on_message(IN_SYNC.peer._replace(leaving=True), in_sync=False)
    assert case.reason_after(6) is None
    assert case.bootstrap.incomplete_reason == Like("... a peer that has called ...")
