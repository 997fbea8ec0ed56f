"""Lives that provoke one race, limit or planted fault. Each must run alike with any seed.

A script waits for states, and never relies on a message's size or on the order of random numbers. Its decorator names
the excuses that it needs, and the settings that differ from the defaults in `scripted_life.py`.
"""

from gossip.sync.bootstrap.phases import Phase
from gossip.sync.push.wait_setting import ALL, MAJORITY
from tests.simulation.lives.application import CROWD_SECONDS, YEAR_SECONDS
from tests.simulation.lives.catalog import Scripts
from tests.simulation.lives.deletes import NOTICE_SECONDS
from tests.simulation.lives.excuses import Excuse
from tests.simulation.lives.members import FORGOTTEN_SECONDS
from tests.simulation.lives.network import LATENCY_SECONDS
from tests.simulation.lives.scripted_life import SETTLE_SECONDS

SCRIPTS = Scripts()
script = SCRIPTS.add

HOUR, DAY = 3600, 86400
PAST_TOMBSTONES = 700
"""Seconds after which the nodes have dropped a tombstone."""


def _staleness(pod):
    return pod.sidecar.node.sync.metadata.staleness


def _delete_for_good(life, pod, key):
    """Deletes a key, and waits until its tombstone is gone."""
    life.delete(pod, key)
    for seconds in 120, 100, PAST_TOMBSTONES - 220:  # slowly at first, so that the checks see pods share the tombstone
        life.pass_time(seconds)


def _compare(life, pod, peer):
    """Returns at the instant at which a pod has turned stale for a peer, and has compared their maps."""
    epoch = _staleness(pod).epoch
    life.begin_sync(pod, peer)
    life.wait_until(lambda: _staleness(pod).epoch > epoch, f"{pod.name} is stale for {peer.name}")
    life.wait_until(lambda: not _staleness(pod).doubt, f"{pod.name} has compared its map")


def _wait_for_handover(life, pod):
    life.wait_until(lambda: pod.sidecar.successor, f"{pod.name} has handed over")


# Starts


@script()
def new_pods_get_only_small_messages(life):
    life.add_pods(life.a)
    life.lower_mtu(life.a)
    life.start_pod(life.b)
    life.start_pod(life.b)
    life.wait(60)


@script(READY_DNS_NAME="ready")
def new_pod_behind_a_closed_port(life):
    life.add_pods(life.a)
    life.close_peer_port()
    life.start_pod(life.b)
    life.wait(60)


@script(Excuse.CRASH_OF_LAST_HOLDER, READY_DNS_NAME="ready")
def power_cut(life):
    life.add_pods(life.a, life.b, life.c)
    life.cut_all_power()


@script()
def rename(life):
    life.add_pods(life.a)
    life.rename()
    life.wait(30)


@script(Excuse.START_BEHIND_SILENCE)
def map_turns_up_while_a_pod_joins_an_incomplete_peer(life):
    (holder,) = life.add_pods(life.a)
    life.cut_off(life.a)
    life.add_pods(life.b)
    life.freeze(holder)
    life.heal()
    life.close_one_way(life.c)  # so the new pod's own sync with the incomplete peer ends its copy
    new = life.start_pod(life.c)
    life.wait_until(lambda: new.sidecar.bootstrap.phase is Phase.JOINING, "the new pod joins")
    life.lower_mtu(life.b)  # so the incomplete peer stays without the map
    life.thaw(holder)
    life.wait_until(lambda: new.sidecar.bootstrap.is_ready, "the new pod is ready")
    life.expect(1 in life.checks.maps_of(new.sidecar), "the new pod has the map of each peer that it has joined")


# Stops


@script()
def successor_starts_late(life):
    (pod,) = life.add_pods(life.a)
    life.remove(pod)
    life.wait(5)
    life.add_pods(life.b)


@script()
def pod_stops_while_only_small_messages_pass(life):
    pod, _ = life.add_pods(life.a, life.b)
    life.lower_mtu(life.a)
    life.request(
        pod, "writes 20 tokens", lambda sidecar: [life.application.create(sidecar, "token") for _ in range(20)]
    )
    life.remove(pod)
    life.wait(8)
    life.heal()


@script()
def all_pods_stop_at_once(life):
    pods = life.add_pods(life.a, life.b)
    life.cut_off(life.a)
    for pod in pods:
        pod.exit_seconds = 3
        life.remove(pod)
    life.wait_until(lambda: all(pod.sidecar.store.draining for pod in pods), "both pods stop")
    life.heal()
    life.wait(8)
    life.add_pods(life.c)


@script(Excuse.CRASH_OF_LAST_HOLDER)
def crash_after_two_handovers(life):
    first, second = life.add_pods(life.a, life.b)
    first.exit_seconds = 25
    life.remove(first)
    _wait_for_handover(life, first)
    life.cut_off(life.a)
    third = life.start_pod(life.c)
    life.wait_until(lambda: third.is_ready, "the third pod is ready")
    life.remove(second)
    life.wait_until(lambda: not second.sidecar, "the second pod has ended")
    life.expect(first.sidecar, "the first pod outlives the others")
    life.deployment.crash(third)
    life.pause(life.c)
    life.wait_until(lambda: not first.sidecar, "the first pod has ended")


@script()
def pod_stops_after_its_peer_has_renewed_for_longer(life):
    one, other = life.add_pods(life.a, life.b)
    session = life.write(one, "session", ttl=100)
    life.cut_off(life.a)
    life.renew(other, [session], 2 * HOUR)
    life.renew(one, [session], HOUR)
    life.remove(one)
    life.heal()


# Deletes


@script()
def delete_before_the_value_arrives(life):
    writer, deleter = life.add_pods(life.a, life.b)
    life.slow_down(life.a, 1000)
    life.delete(deleter, life.write(writer))


@script()
def delete_of_a_value_behind_a_partition(life):
    writer, deleter = life.add_pods(life.a, life.b)
    life.cut_off(life.a)
    life.wait(NOTICE_SECONDS + 1)
    life.delete(deleter, life.write(writer))
    life.wait(15)


@script()
def page_views_after_a_log_out_in_a_partition(life):
    one, other = life.add_pods(life.a, life.b)
    sessions = [life.write(one, "session", ttl=HOUR) for _ in range(2)]  # one for each way to renew
    life.cut_off(life.a)
    for session in sessions:
        life.delete(one, session)
    life.wait(1)
    life.renew(other, sessions, HOUR)


@script()
def page_views_after_a_change_in_a_partition(life):
    one, other = life.add_pods(life.a, life.b)
    sessions = [life.write(one, "session", ttl=HOUR) for _ in range(2)]  # one for each way to renew
    life.cut_off(life.a)
    for session in sessions:
        life.request(one, f"changes {session.decode()}", life.application.change_session, session, HOUR)
    life.wait(1)
    life.renew(other, sessions, HOUR)


@script()
def partition_ends_before_the_tombstone(life):
    one, _ = life.add_pods(life.a, life.b)
    token = life.write(one)
    life.wait(SETTLE_SECONDS)
    life.cut_off(life.b)
    life.delete(one, token)
    life.pass_time(150)


# Log-outs and collections


@script()
def stolen_session_is_changed_on_two_other_sides(life):
    one, *others = life.add_pods(life.a, life.b, life.c)
    session = life.write(one, "session", ttl=HOUR)
    life.cut_off(life.a)
    life.cut_off(life.b)
    life.delete(one, session)
    for pod in others:
        life.wait(2)
        life.request(pod, "changes the stolen session", life.application.change_stolen_session, HOUR)


def _fill_collections(life, pod):
    for key in "set", "hash", "zset":
        for name in "first", "second", "third":
            life.change_member(pod, key, name)
    life.wait(SETTLE_SECONDS)


def _change_collections(life, pod, removed):
    for key in "set", "hash", "zset":
        life.change_member(pod, key, pod.host)
        life.change_member(pod, key, removed, is_set=False)


@script()
def three_sides_change_collections(life):
    pods = life.add_pods(life.a, life.b, life.c)
    _fill_collections(life, pods[0])
    life.cut_off(life.a)
    life.cut_off(life.b)
    for pod, removed in zip(pods, ("first", "second", "third"), strict=True):
        _change_collections(life, pod, removed)
    life.recover()
    life.wait_until(lambda: not any(pod.sidecar.store.member_logs.keys for pod in pods), "the member logs are gone")


def _drop_a_pod_from_dns(life):
    """Returns a pod of the majority, after the cut-off pod has changed the collections."""
    one, _, away = life.add_pods(life.a, life.a, life.b)
    _fill_collections(life, one)
    life.cut_off(life.b, reaches_dns=False)
    life.drop_from_dns(away)
    _change_collections(life, away, "first")
    return one


@script()
def collections_change_beside_a_pod_that_dns_has_dropped(life):
    one = _drop_a_pod_from_dns(life)
    life.wait(120)
    _change_collections(life, one, "second")
    (new,) = life.add_pods(life.a)  # has never heard of the cut-off pod
    _change_collections(life, new, "third")


@script(Excuse.CHANGE_AT_UNKNOWN_POD, TOMBSTONE_TTL="86400")
def collections_change_long_after_dns_has_dropped_a_pod(life):
    one = _drop_a_pod_from_dns(life)
    life.wait(FORGOTTEN_SECONDS + 150)
    _change_collections(life, one, "second")


@script()
def stale_pod_has_changed_collections(life):
    one, _, away = life.add_pods(life.a, life.a, life.b)
    _fill_collections(life, one)
    token = life.write(one)
    life.wait(SETTLE_SECONDS)
    life.cut_off(life.b)
    _change_collections(life, away, "first")
    _change_collections(life, one, "second")
    _delete_for_good(life, one, token)
    life.heal()
    life.wait_until(lambda: _staleness(away).epoch, f"{away.name} is stale")
    _change_collections(life, one, "third")


@script()
def stale_pod_has_a_collection_that_was_emptied_and_begun_anew(life):
    one, *_ = life.add_pods(life.a, life.a, life.b)
    life.change_member(one, "set", "old")
    token = life.write(one)
    life.wait(SETTLE_SECONDS)
    life.cut_off(life.b)
    life.change_member(one, "set", "old", is_set=False)
    _delete_for_good(life, one, token)
    life.change_member(one, "set", "new")


# Values that repeat


def _flip_at_a_slow_pod(life, wait, is_named_like_session):
    _, fast, slow = life.add_pods(life.a, life.b, life.c)
    life.slow_down(life.c, 5000)
    life.flip(life.switches.new(wait, is_named_like_session), slow, fast)


@script()
def majority_sets_a_key_at_a_slow_pod(life):
    _flip_at_a_slow_pod(life, MAJORITY, is_named_like_session=False)


@script()
def majority_sets_a_session_at_a_slow_pod(life):
    _flip_at_a_slow_pod(life, MAJORITY, is_named_like_session=True)


@script()
def all_sets_a_session_at_a_slow_pod(life):
    _flip_at_a_slow_pod(life, ALL, is_named_like_session=True)


def _flip_across_a_partition(life, is_named_like_session):
    one, other = life.add_pods(life.a, life.b)
    life.cut_off(life.a)
    life.flip(life.switches.new(ALL, is_named_like_session), one, other)


@script()
def all_sets_a_key_in_a_partition(life):
    _flip_across_a_partition(life, is_named_like_session=False)


@script(Excuse.RENEWAL_OF_REPLACED_SESSION)
def all_sets_a_session_in_a_partition(life):
    _flip_across_a_partition(life, is_named_like_session=True)


@script()
def minority_gets_page_views_after_a_log_out(life):
    one, _, minority = life.add_pods(life.a, life.b, life.c)
    page_view = "SET ann cart EX 3600"  # with a session's name, the delete would win anyway
    life.expect(life.send(minority, MAJORITY, page_view), "the log-in gets OK")
    life.cut_off(life.c)
    life.delete(one, b"ann")
    for _ in range(3):  # before and after the pod has noticed the partition
        life.expect(not life.send(minority, MAJORITY, page_view), "the page view gets an error")
        life.wait(NOTICE_SECONDS / 2)


# Stale pods


def _outdate_a_pod(life):
    """Cuts off a pod on machine b, while two pods on machine a delete one of its keys. Returns both sides' pods."""
    one, other, away = life.add_pods(life.a, life.a, life.b)
    token = life.write(one)
    life.wait(SETTLE_SECONDS)
    life.cut_off(life.b)
    life.write(away)
    _delete_for_good(life, one, token)
    return (one, other), away


@script()
def partition_outlasts_the_tombstone(life):
    _outdate_a_pod(life)


@script()
def both_sides_drop_tombstones_but_one_has_synced_for_longer(life):
    _, away = _outdate_a_pod(life)
    life.pause(life.a)
    life.leave_tombstone(away)
    life.pass_time(PAST_TOMBSTONES)


@script(Excuse.START_BEHIND_SILENCE)
def lone_pod_meets_another_map(life):
    life.add_pods(life.a)
    life.cut_off(life.a)
    life.add_pods(life.b, life.b)
    life.pass_time(2 * PAST_TOMBSTONES)


@script(MAX_STORE_BYTES="64000")
def sessions_expire_at_an_idle_pod(life):
    serving, _ = life.add_pods(life.a, life.b)
    crowd = life.request(serving, "logs a crowd in", life.application.log_crowd_in, CROWD_SECONDS)
    life.wait(SETTLE_SECONDS)
    life.cut_off(life.b)
    for _ in range(6):
        life.renew(serving, crowd, CROWD_SECONDS)
        life.pass_time(0.7 * CROWD_SECONDS)


@script(TOMBSTONE_TTL="10")
def busy_pod_can_not_call_a_job(life):
    (pod,) = life.add_pods(life.a)
    life.deployment.run_job(seconds=40, is_closed=True)
    for _ in range(120):  # so that each of the Job's syncs finds a difference
        life.write(pod)
        life.wait(0.25)


@script()
def copy_outlasts_the_tombstones(life):
    source, _ = life.add_pods(life.a, life.a)
    tokens = [life.write(source) for _ in range(30)]
    new = life.start_pod(life.b)
    life.wait_until(lambda: life.checks.values_of(new.sidecar) & {*tokens}, "the new pod has a token")
    life.freeze(new)
    life.cut_off(life.b)
    life.expect(new.sidecar.bootstrap.phase is Phase.COPYING, "the new pod has only a part of the map")
    for token in tokens:
        life.delete(source, token)
    life.pass_time(PAST_TOMBSTONES)
    life.thaw(new)


@script()
def writes_pass_two_syncs_that_the_pod_in_between_only_answers(life):
    """The first sync leaves a difference. The checks must follow it, or they call the last pod's verdicts needless."""
    first, between, last = life.add_pods(life.a, life.b, life.c)
    life.close_one_way(life.a)
    life.close_one_way(life.c)
    life.wait(SETTLE_SECONDS)
    began = life.timeline.age
    life.begin_sync(first, between)
    life.wait(1.5 * LATENCY_SECONDS)
    life.call(first, "writes a token", life.application.create, "token")
    life.wait(LATENCY_SECONDS)
    life.freeze(first)
    life.begin_sync(last, between)
    life.wait(1)
    life.expect(life.checks.may_have_heard(last.sidecar)[first.sidecar] >= began, "the last pod has heard of the first")
    life.thaw(first)


@script()
def stale_pod_first_syncs_with_a_peer_that_is_stale_too(life):
    current, _, lone, paused = life.add_pods(life.a, life.a, life.b, life.c)
    tokens = [life.write(current) for _ in range(2)]
    life.wait(SETTLE_SECONDS)
    life.pause(life.c)
    life.cut_off(life.a)
    for pod in current, lone:
        life.delete(pod, tokens[0])
    _delete_for_good(life, current, tokens[1])
    life.repair(life.c)
    _compare(life, paused, lone)
    life.freeze(lone)
    life.repair(life.a)
    _compare(life, paused, current)
    life.expect("removed 2 keys" in _staleness(paused).warning, "the warning counts the keys of both comparisons")
    life.thaw(lone)


@script()
def stale_pod_takes_over_a_gap_that_is_longer_than_its_own(life):
    """The gap makes it stale for the pod that was paused with it, which has adopted a later GC watermark meanwhile."""
    oldest, lone, paused, mate = life.add_pods(life.a, life.b, life.c, life.c)
    life.cut_off(life.a)
    life.leave_tombstone(mate)
    life.pass_time(PAST_TOMBSTONES)
    life.wait(SETTLE_SECONDS)
    life.cut_off(life.b)
    life.wait(10)
    life.pause(life.c)
    life.pass_time(100)
    life.leave_tombstone(lone)
    life.write(lone)
    life.pass_time(100)
    life.leave_tombstone(oldest)
    life.pass_time(PAST_TOMBSTONES)
    life.repair(life.a)
    life.repair(life.c)
    life.freeze(paused)
    life.begin_sync(oldest, mate)
    life.wait_until(lambda: _staleness(mate).gc_watermark == _staleness(oldest).gc_watermark, "both have one watermark")
    life.cut_off(life.a)
    life.freeze(mate)
    life.repair(life.b)
    life.thaw(paused)
    _compare(life, paused, lone)
    life.thaw(mate)
    _compare(life, paused, mate)


# The limits of staleness


@script(Excuse.RETURN_BEFORE_SYNC_COUNTS, Excuse.PARTITION_OUTLASTS_TOMBSTONE)
def writer_can_not_tell_that_a_sync_was_complete(life):
    """The peer's opening crosses the push of a write. So only the peer sees that they have the same entries."""
    peer, _, writer = life.add_pods(life.a, life.a, life.b)
    token = life.call(writer, "writes a token", life.application.create, "token")
    life.wait(0.5 * LATENCY_SECONDS)
    life.begin_sync(peer, writer)
    life.wait(1.1 * LATENCY_SECONDS)
    life.pause(life.b)
    life.wait(SETTLE_SECONDS)
    _delete_for_good(life, peer, token)


@script(Excuse.RETURN_AMONG_STALE_PODS, Excuse.PARTITION_OUTLASTS_TOMBSTONE)
def stale_pod_gets_a_value_back_from_a_stale_new_pod(life):
    current, _, away = life.add_pods(life.a, life.a, life.b)
    token = life.write(current)
    life.wait(SETTLE_SECONDS)
    life.pause(life.b)
    _delete_for_good(life, current, token)
    life.lower_mtu(life.a)
    new = life.start_pod(life.c)
    life.wait(SETTLE_SECONDS)
    life.pass_time(PAST_TOMBSTONES)
    life.begin_sync(current, new)
    life.wait(1)
    life.wait_until(lambda: _staleness(new).doubt, "the new pod is stale, and goes on waiting for its peer")
    life.cut_off(life.a)
    life.repair(life.b)
    life.wait_until(lambda: new.sidecar.bootstrap.is_ready, "the new pod has copied the outdated map")
    life.freeze(new)
    life.repair(life.a)
    _compare(life, away, current)
    life.cut_off(life.a)
    life.thaw(new)
    life.wait_until(lambda: away.sidecar.store.get(token), "the value is back")
    life.freeze(new)
    life.heal()
    life.wait_until(lambda: current.sidecar.store.get(token), "the value returns")
    life.thaw(new)


# Wrong clocks


@script(Excuse.CLOCK_BEFORE_START_OF_MAP, Excuse.PARTITION_OUTLASTS_TOMBSTONE)
def clock_is_set_back_while_a_pod_is_away(life):
    one, other, _ = life.add_pods(life.a, life.a, life.b)
    token = life.write(one)
    life.wait(SETTLE_SECONDS)
    life.pause(life.b)
    _delete_for_good(life, one, token)
    life.move_clock(life.a, -2 * HOUR)
    life.begin_sync(one, other)
    life.wait(3 * LATENCY_SECONDS)
    life.correct_clock(life.a)
    life.wait(SETTLE_SECONDS)
    life.pass_time(400)


@script(Excuse.CLOCK_BEFORE_START_OF_MAP, Excuse.PARTITION_OUTLASTS_TOMBSTONE)
def clock_is_set_back_while_the_deleting_pods_are_away(life):
    one, other, deleter, _ = life.add_pods(life.a, life.a, life.b, life.b)
    token = life.write(one)
    life.wait(SETTLE_SECONDS)
    life.cut_off(life.b)
    life.move_clock(life.a, -2 * HOUR)
    life.begin_sync(one, other)
    life.wait(3 * LATENCY_SECONDS)
    life.correct_clock(life.a)
    life.wait(30)  # their rounds also wait for the pods that are away
    life.pause(life.a)
    _delete_for_good(life, deleter, token)


@script()
def partition_long_after_a_wrong_clock(life):
    life.add_pods(life.a)
    life.move_clock(life.a, 2 * HOUR)
    life.wait(3)
    life.correct_clock(life.a)
    _outdate_a_pod(life)


@script()
def clock_is_ahead_until_the_tombstones_of_sessions_end(life):
    one, _ = life.add_pods(life.a, life.b)
    life.renew(one, [life.write(one, "session")], HOUR)
    life.wait(SETTLE_SECONDS)
    life.cut_off(life.a)
    life.write(one)  # an idle pod would make no peer stale anyway
    life.move_clock(life.a, 2 * DAY)
    life.pass_time(400)
    life.correct_clock(life.a)


@script()
def write_with_a_ttl_before_the_clock_repair(life):
    one, _ = life.add_pods(life.a, life.b)
    life.move_clock(life.a, 2 * HOUR)
    life.write(one)
    life.correct_clock(life.a)
    life.write(one, ttl=YEAR_SECONDS)
    life.wait(30)


@script(Excuse.EXPIRY_BY_OWN_CLOCK)
def clock_of_the_successor_jumps_after_the_handover(life):
    leaving, _ = life.add_pods(life.a, life.b)
    life.write(leaving, "session", ttl=HOUR)
    leaving.exit_seconds = 5
    life.remove(leaving)
    _wait_for_handover(life, leaving)
    life.move_clock(life.b, 2 * HOUR)
    life.wait_until(lambda: not leaving.sidecar, "the pod has ended")
    life.correct_clock(life.b)


@script(Excuse.GROUP_WITH_WRONG_CLOCK, BOOTSTRAP_POLICY="best-effort")
def pod_with_a_wrong_clock_syncs_with_a_new_pod_that_refuses_entries(life):
    ahead, _ = life.add_pods(life.a, life.b)
    life.write(ahead, "session", ttl=HOUR)
    life.wait(SETTLE_SECONDS)
    life.pause(life.b)
    life.move_clock(life.a, 2 * HOUR)
    life.write(ahead)
    life.wait(3)
    life.correct_clock(life.a)
    new = life.start_pod(life.c)
    life.wait_until(lambda: new.sidecar in ahead.sidecar.partners, "both have synced")
    life.deployment.crash(new)
    life.remove(new)
    life.leave_tombstone(ahead)
    life.pass_time(PAST_TOMBSTONES)


@script(Excuse.GROUP_WITH_WRONG_CLOCK)
def clock_is_ahead_again_before_its_repair(life):
    (pod,) = life.add_pods(life.a)
    life.move_clock(life.a, 2 * DAY)
    life.write(pod)
    life.correct_clock(life.a)
    life.write(pod, ttl=YEAR_SECONDS)
    life.move_clock(life.a, 2 * HOUR)
    life.add_pods(life.a)
    life.wait(30)
    life.correct_clock(life.a)
    life.wait(30)
