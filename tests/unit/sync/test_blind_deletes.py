"""When the delete of an absent key leaves a tombstone, what that spares, and how many there can be."""

import pytest

from gossip.clock import MICROS
from gossip.parsing.address import Address
from gossip.store.entries.attributes import encode_attributes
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
def test_increments_that_follow_the_delete_count(steps, total, ttl):
    pod = Pod().cut()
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


def test_watchers_see_the_delete_only_where_the_key_had_a_value():
    pod = Pod().cut()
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
