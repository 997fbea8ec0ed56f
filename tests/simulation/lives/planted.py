"""Faults that the lives must find. Each function plants one in the product, with `patch` in place of `setattr`."""

from gossip.atomic import messages, round_trip
from gossip.keyspace import keyspace
from gossip.keyspace.draft_keyspace import DraftKeyspace
from gossip.keyspace.effect import OVERWRITE
from gossip.keyspace.executor import Executor
from gossip.keyspace.replica_keyspace import ReplicaKeyspace
from gossip.store import store
from gossip.store.draft import Draft
from gossip.store.entries.entry import NEVER
from gossip.store.maintenance.clock_repair import ClockRepair
from gossip.store.retention import blind_deletes
from gossip.store.retention.expiry import Expiry
from gossip.store.retention.tombstones import Tombstones
from gossip.store.retention.unsynced import UnsyncedChanges
from gossip.sync.bootstrap.copying import Copy
from gossip.sync.bootstrap.joining import Sources
from gossip.sync.bootstrap.phases import Bootstrap
from gossip.sync.bootstrap.renames import RenameGuard
from gossip.sync.doubt import Doubt
from gossip.sync.handover import Handover
from gossip.sync.histories import HistoryRules
from gossip.sync.peers.discovery import ReadyPods
from gossip.sync.peers.membership import Membership
from gossip.sync.round.incoming import IncomingComparisons
from gossip.sync.round.initiator import Initiator
from gossip.sync.round.protocol import PeerProtocol
from tests.simulation.lives import scripts
from tests.simulation.lives.catalog import Faults

FAULTS = Faults()
fault = FAULTS.add


@fault(scripts.delete_of_a_value_behind_a_partition, check="undone delete")
def no_blind_deletes(patch):
    patch(Membership, "misses_peer", lambda _: False)


@fault(scripts.page_views_after_a_change_in_a_partition, check="lost write")
def rewrite_is_a_write(patch):
    patch(ReplicaKeyspace, "has_acked_writes", lambda _: False)


@fault(scripts.stolen_session_is_changed_on_two_other_sides, check="undone delete")
def each_change_is_a_birth(patch):
    patch(store, "inherit_lineage", lambda key, old, attributes, now: attributes)


@fault(scripts.three_sides_change_collections, scripts.stale_pod_has_changed_collections, check="lost member")
def collection_is_one_value(patch):
    patch(DraftKeyspace, "logs_members", lambda *_: False)


@fault(scripts.three_sides_change_collections, check="returned member")
def log_has_no_removals(patch, edit=Draft.edit):
    def without_removals(draft, key, value, attributes, changes):
        edit(
            draft,
            key,
            value,
            attributes,
            {name: is_set for name, is_set in changes.items() if is_set} or {b"other": True},
        )

    patch(Draft, "edit", without_removals)


@fault(scripts.collections_change_beside_a_pod_that_dns_has_dropped, check="unexpected excuse")
def votes_tell_of_no_fault(patch):
    patch(round_trip, "decode_vote", lambda *arguments: messages.decode_vote(*arguments)._replace(misses_peer=False))


@fault(scripts.stale_pod_has_a_collection_that_was_emptied_and_begun_anew, check="unexpected excuse")
def doubted_collections_are_merged(patch):
    patch(Doubt, "remove_replaced", lambda *_: None)


@fault(scripts.minority_gets_page_views_after_a_log_out, check="undone delete")
def rewrite_reserves_nothing(patch):
    patch(Executor, "effect_of_overwrite", lambda *_: OVERWRITE)


@fault(scripts.all_sets_a_key_in_a_partition, check="lost write")
def any_key_is_a_session(patch):
    patch(keyspace, "is_session_key", lambda _: True)


@fault(scripts.majority_sets_a_key_at_a_slow_pod, scripts.majority_sets_a_session_at_a_slow_pod, check="lost write")
def each_rewrite_is_a_renewal(patch):
    rewrite_reserves_nothing(patch)
    any_key_is_a_session(patch)
    patch(ReplicaKeyspace, "has_acked_writes", lambda _: True)


@fault(scripts.delete_before_the_value_arrives, check="undone delete")
def no_remembered_deletes(patch):
    patch(blind_deletes, "MAX_REMEMBERED_BYTES", 0)


@fault(scripts.partition_outlasts_the_tombstone, scripts.partition_long_after_a_wrong_clock, check="resurrection")
def no_staleness(patch):
    patch(HistoryRules, "is_stale", lambda *_, **__: False)


@fault(scripts.lone_pod_meets_another_map, check="needless verdict")
def any_map_makes_stale(patch, is_stale=HistoryRules.is_stale):
    def with_one_map(side):
        return side._replace(history=side.history._replace(founded=1))

    patch(HistoryRules, "is_stale", lambda rules, *sides, **how: is_stale(rules, *map(with_one_map, sides), **how))


@fault(scripts.both_sides_drop_tombstones_but_one_has_synced_for_longer, check="unexpected excuse")
def wrong_pod_is_stale(patch, is_stale=HistoryRules.is_stale):
    def swap_if_both_may_be(rules, one, other, **how):
        both_may_be = rules._may_lack_deletes(one, other) and rules._may_lack_deletes(other, one)
        return is_stale(rules, *((other, one) if both_may_be else (one, other)), **how)

    patch(HistoryRules, "is_stale", swap_if_both_may_be)


@fault(scripts.partition_outlasts_the_tombstone, check="lost write")
def own_writes_are_doubted(patch, create=Doubt.__init__):
    patch(Doubt, "__init__", lambda doubt, store, _, others_until: create(doubt, store, {}, others_until))


@fault(scripts.sessions_expire_at_an_idle_pod, check="lost write")
def idle_pod_makes_peers_stale(patch):
    patch(UnsyncedChanges, "gc_ceiling", lambda *_: NEVER)


@fault(scripts.partition_outlasts_the_tombstone, check="stale reads")
def ready_after_a_verdict(patch):
    patch(Bootstrap, "restart", lambda *_, **__: None)


@fault(scripts.busy_pod_can_not_call_a_job, check="needless verdict")
def incoming_syncs_are_overlooked(patch):
    patch(IncomingComparisons, "record", lambda *_: None)


@fault(scripts.clock_is_ahead_until_the_tombstones_of_sessions_end, check="lost write")
def wrong_clock_makes_peers_stale(patch):
    patch(Expiry, "has_expired_early", False)


@fault(scripts.write_with_a_ttl_before_the_clock_repair, check="lost write")
def clock_repair_shortens_all_ttls(patch):
    patch(ClockRepair, "on_expiry_change", lambda *_: None)


@fault(scripts.partition_ends_before_the_tombstone, check="resurrection")
def tombstones_last_a_tenth(patch):
    patch(Tombstones, "_collect_until", lambda tombstones, now: now - tombstones.lifetime // 10)


@fault(scripts.new_pods_get_only_small_messages, check="empty start")
def starting_peer_ends_the_copy(patch, add=Sources.add):
    patch(Sources, "add", lambda sources, peer: add(sources, peer._replace(starting=False)))


@fault(scripts.new_pods_get_only_small_messages, check="empty start")
def strict_gives_up(patch, create=Copy.__init__):
    patch(Copy, "__init__", lambda *arguments: create(*arguments[:-1], strict=False))


@fault(scripts.new_pod_behind_a_closed_port, check="empty start")
def ready_list_is_ignored(patch):
    patch(Copy, "unanswered_ready_pods", lambda _: [])


@fault(scripts.power_cut, check="no recovery")
def ready_list_keeps_dead_pods(patch, look_up=ReadyPods._look_up):
    patch(ReadyPods, "_look_up", lambda pods, record_type: look_up(pods, record_type) or pods.addresses)


@fault(scripts.rename, check="rename")
def no_rename_guard(patch):
    patch(RenameGuard, "wait_reason", lambda _: None)


@fault(scripts.rename, check="no recovery")
def endless_rename_guard(patch):
    patch(RenameGuard, "wait_reason", lambda _: "it waits for ever")


@fault(scripts.successor_starts_late, check="lost write")
def no_wait_for_a_successor(patch, run=Handover.run):
    patch(Handover, "run", lambda handover, timeout, _: run(handover, timeout))


@fault(scripts.all_pods_stop_at_once, check="lost write")
def handover_to_a_leaving_peer(patch, sync=Initiator.sync):
    def overlook_leaving(*arguments, **options):
        result = sync(*arguments, **options)
        if result and result.peer and "leaving_by" in options:
            result.peer = result.peer._replace(leaving=False)
        return result

    patch(Initiator, "sync", overlook_leaving)


@fault(scripts.pod_stops_while_only_small_messages_pass, check="false handover")
def handover_sends_nothing(patch, sync_requests=PeerProtocol.sync_requests):
    def only_ping(protocol, result, leaving=False):
        if not leaving:
            yield from sync_requests(protocol, result)
        answer = yield protocol.ping_message()
        result.peer, result.complete = answer.sender, True
        yield None

    patch(PeerProtocol, "sync_requests", only_ping)
