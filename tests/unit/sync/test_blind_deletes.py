"""When the delete of an absent key is remembered or leaves a tombstone, what that spares, and how many there can be."""

import tracemalloc

import pytest

from gossip.clock import MICROS
from gossip.observability import near_limit
from gossip.parsing.address import Address
from gossip.store.draft import Draft
from gossip.store.entries.attributes import encode_attributes
from gossip.store.errors import StoreDraining
from gossip.store.table import StoreLimits
from gossip.sync.peers.membership import VANISHED_SECONDS
from gossip.sync.wire.messages import State
from tests.support.fakes import exchange_between, make_store
from tests.unit.frontends.http.api import Api

A, B = Address("10.0.0.2", 46747), Address("10.0.0.3", 46747)
SMALL = StoreLimits(store_bytes=6 * 2**20)
"""Its quota is 6,144 tombstones, so each of three nodes may write 512 blind ones."""


class Pod(Api):
    """A ready node, whose two peers have answered. `other` is the store of the first."""

    def __init__(self, **options):
        super().__init__(**options)
        self.peers, self.other = self.sync.peers, make_store(2, wall=self.wall)
        self.dns_lists(A, B)
        self.peers.succeeded(A, 2)
        self.peers.succeeded(B, 3)

    def dns_lists(self, *addresses):
        self.peers._discover = lambda: addresses

    def cut(self, state=State.UNREACHABLE):
        self.peers.failed(A, state, fault="peer not reachable")
        return self

    def heal(self):
        self.peers.succeeded(A, 2)
        self.sync.blind_deletes.tick()
        for _ in range(2):
            exchange_between(self.store, self.other)
        assert self.store.fingerprint() == self.other.fingerprint()

    def later(self):
        self.wall.now += MICROS
        return self

    def pass_seconds(self, seconds):
        for _ in range(seconds):
            self.later().sync.blind_deletes.tick()

    def receive(self):
        """Merges all entries of `other`, as from pushes."""
        self.store.merge([*self.other.items()])

    def value_of(self, key):
        response = self.get(f"/map/{key}")
        return b"".join(response.body) if response.status == 200 else None

    def tombstones_of(self, *keys):
        """Deletes absent keys, and returns how many have a tombstone then."""
        assert self.keyspace.delete(keys) == 0
        return sum(self.store.get_stored(key) is not None for key in keys)


def numbered(count, prefix=b"key"):
    return [b"%s %d" % (prefix, number) for number in range(count)]


@pytest.mark.parametrize("state", [State.UNREACHABLE, State.SUSPECT, State.REJECTED, State.DEAD])
def test_delete_wins_over_the_earlier_write_of_a_failing_peer(state):
    pod = Pod().cut(state)
    pod.other.put(b"session", b"ann")
    assert pod.later().request("DELETE", "/map/session?wait=all").status == 404
    pod.heal()
    assert (pod.store.get(b"session"), pod.other.get(b"session")) == (None, None)


def test_ordinary_rollout_writes_no_tombstone():
    pod, new = Pod(), Address("10.0.0.4", 46747)
    assert pod.tombstones_of(b"a") == 0
    pod.dns_lists(A, B, new)
    for state in (State.UNREACHABLE, State.DEAD):
        pod.peers.failed(new, state)
        assert pod.tombstones_of(b"a") == 0
    pod.peers.succeeded(new, 4)
    pod.peers.leaving(A, 2)
    pod.peers.failed(A, State.DEAD)
    assert pod.tombstones_of(b"a") == 0
    pod.dns_lists(B, new)
    pod.clock.now += 100
    assert pod.tombstones_of(b"a") == 0


def test_peer_that_dns_has_dropped_counts_for_ten_minutes():
    pod = Pod().cut()
    pod.dns_lists(B)
    for _ in range(4):
        pod.clock.now += 100
        assert pod.tombstones_of(b"at %d" % pod.clock.now) == 1
    pod.clock.now += VANISHED_SECONDS
    assert pod.tombstones_of(b"late") == 0


def test_delete_with_a_condition_leaves_no_tombstone():
    pod = Pod().cut()
    assert pod.request("DELETE", "/map/a", If_Match="*").status == 412
    assert pod.store.get_stored(b"a") is None


def test_second_delete_wins_over_a_write_that_followed_the_first():
    pod = Pod().cut()
    pod.tombstones_of(b"a")
    pod.later().other.put(b"a", b"1")
    pod.later().tombstones_of(b"a")
    pod.heal()
    assert pod.other.get(b"a") is None


@pytest.mark.parametrize("is_cut", [False, True], ids=["remembered", "known fault"])
@pytest.mark.parametrize("ttl", [0, 60])
@pytest.mark.parametrize(
    ("steps", "total"),
    [
        ("there delete", None),
        ("there delete here", b"1"),
        ("delete there", b"10"),
        ("delete there here", b"11"),
        ("there delete there", b"20"),
        ("delete there delete", None),
    ],
)
def test_increments_that_follow_the_delete_count(steps, total, ttl, is_cut):
    pod = Pod().cut() if is_cut else Pod()
    attributes = encode_attributes(pod.wall.now + ttl * MICROS) if ttl else b""
    acts = {
        "there": lambda: pod.other.counters.add(b"hits", 10, attributes),
        "here": lambda: pod.keyspace.add(b"hits", 1, attributes),
        "delete": lambda: pod.keyspace.delete([b"hits"]),
    }
    for step in steps.split():
        pod.later()
        acts[step]()
    pod.heal()
    assert [(entry := store.get(b"hits")) and entry.value for store in (pod.store, pod.other)] == [total, total]
    pod.wall.now += 61 * MICROS
    assert (pod.store.get(b"hits") is None) == bool(ttl or not total)


@pytest.mark.parametrize("is_cut", [False, True], ids=["remembered", "known fault"])
def test_watchers_see_the_delete_only_where_the_key_had_a_value(is_cut):
    pod = Pod().cut() if is_cut else Pod()
    pod.other.put(b"session", b"ann")
    pod.other.counters.add(b"hits", 10, b"")
    shard = pod.other.counters.own_shard_key(b"hits")
    for store in (pod.store, pod.other):
        store.changes.start(wake=lambda: None)
    pod.later().tombstones_of(b"session", b"hits", b"nowhere")
    pod.store.merge([(shard, pod.other.get_stored(shard))])  # as a push that was under way
    pod.heal()
    assert pod.store.changes.latest == 0
    assert sorted(change.key for change in pod.other.changes.since(0, 10, 10)) == [b"hits", b"session"]


def test_full_map_takes_the_tombstones_and_evicts_nothing():
    pod = Pod(limits=StoreLimits(store_bytes=2**20)).cut()
    cached = numbered(16, b"cached")
    for key in cached:
        pod.store.write(key, bytes(2**16 - len(key) - 15), encode_attributes(flags=0))
    before = [bool(pod.store.get(key)) for key in cached]
    assert pod.store.capacity.fill() > 0.9
    assert pod.tombstones_of(*(key.ljust(200, b".") for key in numbered(20))) == 20
    pod.store.fingerprint()  # sweeps
    assert [bool(pod.store.get(key)) for key in cached] == before


def test_flood_stops_at_the_share_and_spares_real_tombstones(caplog):
    pod = Pod(limits=SMALL)
    real = numbered(4000, b"real")
    pod.store.put_all(dict.fromkeys(real, (b"", b"")))
    pod.store.delete(real)
    assert pod.cut().later().tombstones_of(*numbered(50_000)) == 512
    pod.wall.now += 3600 * MICROS
    pod.store.fingerprint()  # sweeps
    assert (all(map(pod.store.get_stored, real)), pod.store.tombstones.gc_watermark) == (True, 0)
    assert "blind_deletes:1" in pod.get("/stats").body[0].decode()
    pod.heal()
    assert pod.cut().tombstones_of(*numbered(1000, b"next")) == 512


def test_repeated_delete_of_one_key_uses_the_share_once():
    pod = Pod(limits=SMALL).cut()
    for _ in range(1000):
        pod.later().tombstones_of(b"hot")
    assert pod.tombstones_of(*numbered(1000)) == 511


def test_node_that_is_copying_the_map_deletes_more_than_the_share():
    api, keys = Api(peers=[A], limits=SMALL), numbered(5000)
    assert api.keyspace.delete(keys) == 5000
    assert all(map(api.store.get_stored, keys))


def test_invalidations_of_a_cache_leave_room_for_log_outs():
    pod = Pod(limits=SMALL).cut()
    pod.other.put(b"session:ann", b"ann")
    assert pod.later().tombstones_of(*numbered(3000, b"views.decorators.cache.cache_page")) == 512
    assert pod.tombstones_of(b"session:ann", *numbered(3000, b"session:")) == 512
    pod.pass_seconds(60)
    pod.heal()
    assert (pod.value_of("session:ann"), pod.other.get(b"session:ann")) == (None, None)


# Remembered deletes


@pytest.mark.parametrize(("seconds", "value"), [(0, None), (10, None), (11, b"ann")])
def test_delete_wins_over_an_older_value_for_ten_seconds(seconds, value):
    pod = Pod()
    pod.other.put(b"session", b"ann")
    assert pod.later().delete("/map/session").status == 404
    pod.pass_seconds(seconds)
    pod.receive()
    assert pod.value_of("session") == value
    pod.heal()
    assert ((entry := pod.other.get(b"session")) and entry.value) == value


@pytest.mark.parametrize(("state", "value"), [(State.UNREACHABLE, None), (State.DEAD, b"ann")])
@pytest.mark.parametrize("seconds", [20, 100])
def test_delete_wins_over_the_value_of_a_listed_peer_that_has_never_answered(state, value, seconds):
    """A refused connection is that of a pod that is about to start, and has no values."""
    pod, new = Pod(), Address("10.0.0.4", 46747)
    pod.dns_lists(A, B, new)
    pod.other.put(b"session", b"ann")
    assert pod.later().tombstones_of(b"session") == 0
    for _ in range(seconds):
        pod.clock.now += 1
        pod.peers.failed(new, state)
        pod.pass_seconds(1)
    pod.receive()
    assert pod.value_of("session") == value


def test_ordinary_miss_leaves_no_tombstone_and_a_later_write_wins():
    pod = Pod()
    assert pod.tombstones_of(b"never", b"later") == 0
    pod.later().other.put(b"later", b"new")
    pod.receive()
    pod.pass_seconds(11)
    pod.cut().pass_seconds(1)
    assert (pod.value_of("later"), pod.store.tombstones.count) == (b"new", 0)


@pytest.mark.parametrize("reason", ["older value", "fault"])
def test_late_tombstone_spares_a_write_that_followed_the_delete(reason):
    pod, third = Pod(), make_store(3)
    third.put(b"k", b"old")
    pod.later().tombstones_of(b"k")
    pod.later().other.put(b"k", b"new")
    if reason == "fault":
        pod.cut().pass_seconds(1)
    pod.later().store.merge(third.items())
    assert pod.value_of("k") is None
    pod.heal()
    assert pod.value_of("k") == b"new"


def test_renewal_after_the_delete_does_not_save_an_older_value():
    pod = Pod()
    pod.other.put(b"zero", b"0")  # looks like a counter's anchor once it has a revision
    pod.later().tombstones_of(b"zero")
    pod.later().other.set_expiry(b"zero", pod.wall.now + 60 * MICROS)
    pod.receive()
    assert pod.value_of("zero") is None


@pytest.mark.parametrize(("steps", "total", "tombstones"), [("add delete", None, 1), ("delete add", b"5", 0)])
def test_counter_with_an_anchor_is_judged_by_its_increments(steps, total, tombstones):
    pod = Pod()
    pod.store.changes.start(wake=lambda: None)
    for step in steps.split():
        if step == "add":
            pod.later().other.counters.add(b"hits", 5)
            pod.other.change_attributes(b"hits", lambda _: encode_attributes(pod.wall.now + 60 * MICROS, flags=0))
        else:
            pod.later().tombstones_of(b"hits")
    pod.receive()
    assert (pod.value_of("hits"), pod.store.tombstones.deletes.count) == (total, tombstones)
    assert bool(pod.store.changes.latest) == bool(total), "watchers see only a value that wins"


def test_value_that_arrives_while_a_draft_runs_is_deleted():
    pod = Pod()
    pod.other.put(b"session", b"ann")
    draft = Draft(pod.later().store, [b"session"], pod.store.issue_timestamp())
    assert not draft.delete(b"session")
    pod.receive()
    assert (draft.apply(), pod.value_of("session")) == ([b"session"], None)


def test_delete_is_remembered_until_a_paused_node_has_caught_up():
    pod = Pod()
    pod.other.put(b"session", b"ann")
    pod.later().tombstones_of(b"session", b"never")
    hold = pod.bootstrap.reads.hold_after_pause()
    pod.pass_seconds(60)
    pod.receive()
    pod.bootstrap.reads.release(hold)
    assert (pod.value_of("session"), pod.store.tombstones.count) == (None, 1)


@pytest.mark.parametrize(("is_cut", "tombstones"), [(False, 0), (True, 1)])
def test_stopping_node_hands_its_remembered_deletes_over_only_in_a_fault(is_cut, tombstones):
    pod = Pod()
    pod.tombstones_of(b"session")
    pod.sync.prepare_stop(lookup_seconds=0)
    pod.keyspace.start_draining(0)
    if is_cut:
        pod.cut()
    pod.sync.hand_over(deadline=0)
    assert pod.store.tombstones.count == tombstones


def test_delete_by_a_wrong_clock_spares_the_writes_after_its_repair():
    pod = Pod()
    pod.store.clock.check(max_lead=0)
    pod.wall.now += 3600 * MICROS
    pod.tombstones_of(b"k")
    pod.wall.now -= 3590 * MICROS
    pod.store.clock_repair.repair(pod.wall.now)
    pod.later().other.put(b"k", b"new")
    pod.receive()
    assert pod.value_of("k") == b"new"


def test_import_that_skips_existing_keys_restores_a_key_that_was_deleted_while_absent():
    api = Api()
    assert api.delete("/map/a").status == 404
    assert api.post("/import?skip_existing=1", b'{"key": "a", "value": "old"}').status == 200
    api.sync.tick()
    assert api.get("/map/a").body == (b"old",)


def test_seed_of_a_new_pod_loses_only_to_a_delete_that_is_still_remembered():
    pod = Pod()
    pod.tombstones_of(b"long ago")
    pod.pass_seconds(11)
    pod.tombstones_of(b"just now")
    pod.other.seed(dict.fromkeys([b"long ago", b"just now"], (b"seed", b"")))
    pod.heal()
    assert [*pod.keyspace.all_keys()] == [b"long ago"]


@pytest.mark.parametrize(("count", "length"), [(12_000, 8), (100, 60_000)])
def test_flood_of_misses_takes_a_mebibyte_and_displaces_no_log_out(count, length):
    pod = Pod()
    pod.other.put(b"session:ann", b"ann")
    pod.later().tombstones_of(b"session:ann")
    tracemalloc.start()
    try:
        for number in range(count):
            pod.store.delete([b"%0*d" % (length, number)])
        used, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert 2**19 < used < 2**20
    pod.receive()
    assert pod.value_of("session:ann") is None


def test_forgotten_deletes_warn_only_if_a_fault_follows():
    pod = Pod()
    near_limit.clear(near_limit.Limit.BLIND_DELETES)
    pod.tombstones_of(*(key.ljust(60_000) for key in numbered(20)))
    pod.pass_seconds(1)
    assert "blind_deletes" not in pod.get("/stats").body[0].decode()
    pod.cut().pass_seconds(1)
    assert "blind_deletes:1" in pod.get("/stats").body[0].decode()


def test_noticed_fault_writes_the_newest_remembered_deletes_up_to_the_share():
    pod, keys = Pod(limits=SMALL), numbered(600)
    assert pod.tombstones_of(*keys) == 0
    pod.cut().pass_seconds(2)
    assert [key for key in keys if pod.store.get_stored(key)] == keys[-512:]


def test_peer_gets_the_tombstone_in_the_sync_that_brings_its_older_value():
    pod = Pod()
    pod.other.put(b"session", b"ann")
    pod.later().tombstones_of(b"session")
    exchange_between(pod.other, pod.store)
    assert pod.other.get(b"session") is None


def test_stopping_node_refuses_a_draft_whose_blind_tombstone_it_could_not_send():
    pod = Pod().cut()
    draft = Draft(pod.store, [b"session"], pod.store.issue_timestamp())
    draft.delete(b"session")
    pod.keyspace.start_draining(0)
    with pytest.raises(StoreDraining):
        draft.apply()


def test_noticed_fault_spends_no_share_on_keys_that_were_written_again():
    pod, refilled = Pod(limits=SMALL), numbered(600)
    pod.tombstones_of(*refilled)
    pod.store.put_all(dict.fromkeys(refilled, (b"page", b"")))
    pod.cut().pass_seconds(1)
    assert (pod.value_of("key%200"), pod.tombstones_of(*numbered(600, b"next"))) == (b"page", 512)


def test_noticed_fault_leaves_a_later_counter_its_total_and_its_ttl():
    pod = Pod()
    pod.tombstones_of(b"attempts")
    pod.later().keyspace.add(b"attempts", 3)
    pod.store.change_attributes(b"attempts", lambda _: encode_attributes(pod.wall.now + 60 * MICROS, flags=0))
    pod.cut().pass_seconds(59)
    assert (pod.value_of("attempts"), pod.later().value_of("attempts")) == (b"3", None)


@pytest.mark.parametrize("wait", ["", "?wait=all"], ids=["plain", "atomic"])
@pytest.mark.parametrize(
    ("key", "is_cut", "is_kept"), [("session:ann", True, True), ("session:ann", False, False), ("page", True, False)]
)
def test_log_out_in_a_fault_outlasts_the_ttl_that_a_peer_goes_on_renewing(key, is_cut, is_kept, wait):
    pod = Pod()
    pod.store.write(key.encode(), b"ann", encode_attributes(pod.wall.now + 600 * MICROS, flags=0))
    pod.other.merge([*pod.store.items()])
    if is_cut:
        pod.cut()
    assert pod.later().request("DELETE", f"/map/{key}{wait}").status < 300
    for _ in range(12):
        pod.wall.now += 300 * MICROS
        pod.other.set_expiry(key.encode(), pod.wall.now + 600 * MICROS)
        pod.store.remove_expired()
    assert (pod.store.get_stored(key.encode()) is not None) == is_kept
    pod.heal()
    assert not is_kept or pod.value_of(key) is None
