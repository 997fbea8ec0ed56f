"""A node without clients harms no other, however many of its values expire behind a partition."""

import pytest

from gossip.clock import MICROS
from gossip.store.counters.pn_counter import DERIVED_ORIGIN
from gossip.store.entries.attributes import encode_attributes
from gossip.store.table import StoreLimits
from tests.simulation.partitioned import Cluster

MINUTE, DAY = 60, 86400
SERVING, IDLE = 0, 1
LIMITS = StoreLimits(store_bytes=60_000)
"""Room for 1,000 entries. The quotas are 62 tombstones and 62 renewals."""
SESSIONS = [b"session %d" % number for number in range(200)]
KEYS = [b"key %d" % number for number in range(10)]

either_begins = pytest.mark.parametrize("order", [(0, 1), (1, 0)], ids=["serving begins", "idle begins"])


def expire(store, keys, seconds):
    for key in keys:
        attributes = encode_attributes(store.clock.wall() + seconds * MICROS)
        store.change_attributes(key, lambda _, attributes=attributes: attributes)


def logged_in(nodes=2, ttl=10 * MINUTE, sessions=SESSIONS):
    """Returns nodes in sync. The sessions got their TTL by a second command, so they leave lasting tombstones."""
    cluster = Cluster(nodes, LIMITS)
    cluster.stores[IDLE].put_all(dict.fromkeys([*KEYS, *sessions], (b"1", b"")))
    expire(cluster.stores[IDLE], sessions, ttl)
    cluster.keep_in_sync(*range(nodes), seconds=3)
    cluster.pass_seconds(1)
    return cluster


def serve(cluster, node=SERVING, ttl=10 * MINUTE, sessions=SESSIONS, paused=()):
    """Renews the sessions at one node for four times their TTL."""
    for _ in range(8):
        expire(cluster.stores[node], sessions, ttl)
        cluster.pass_seconds(ttl // 2, paused)


def meet(cluster, order):
    """Syncs two nodes until both grace periods are over."""
    for _ in range(5):
        cluster.sync(*order)
        cluster.sync(*order)
        cluster.pass_seconds(30)


def count(cluster, keys, nodes=(SERVING, IDLE)):
    return [sum(bool(cluster.stores[node].get(key)) for key in keys) for node in nodes]


def push(cluster, sender, keys):
    cluster.stores[IDLE].merge(cluster.stores[sender].get_all_stored(keys))


@either_begins
@pytest.mark.parametrize("ttl", [10 * MINUTE, DAY], ids=["40 minutes", "four days"])
@pytest.mark.parametrize("paused", [(), [IDLE]], ids=["cut off", "paused"])
def test_no_session_ends(order, ttl, paused):
    cluster = logged_in(ttl=ttl)
    serve(cluster, ttl=ttl, paused=paused)
    meet(cluster, order)
    assert count(cluster, SESSIONS) == [200, 200]


def test_no_session_ends_in_a_full_map():
    sessions = [b"session %d" % number for number in range(990)]
    cluster = logged_in(sessions=sessions)
    serve(cluster, sessions=sessions)
    meet(cluster, (0, 1))
    assert count(cluster, sessions) == [990, 990]


@either_begins
@pytest.mark.parametrize("ttl", [10 * MINUTE, DAY], ids=["40 minutes", "four days"])
def test_deletes_of_the_serving_node_hold_whether_or_not_their_push_arrived(order, ttl):
    cluster = logged_in(ttl=ttl)
    cluster.stores[SERVING].delete(KEYS[:1])
    push(cluster, SERVING, KEYS[:1])
    cluster.pass_seconds(5)
    cluster.stores[SERVING].delete(KEYS[1:])
    serve(cluster, ttl=ttl)
    meet(cluster, order)
    assert (count(cluster, SESSIONS), count(cluster, KEYS)) == ([200, 200], [0, 0])


@either_begins
def test_clients_that_return_before_the_first_sync_end_no_session(order):
    cluster = logged_in()
    serve(cluster)
    cluster.stores[IDLE].delete(KEYS)
    cluster.pass_seconds(10)
    meet(cluster, order)
    assert (count(cluster, SESSIONS), count(cluster, KEYS)) == ([200, 200], [0, 0])


def test_two_idle_nodes_that_meet_first_end_no_session():
    cluster = logged_in(nodes=3)
    serve(cluster)
    cluster.keep_in_sync(IDLE, 2, seconds=5)
    meet(cluster, (0, 1))
    assert count(cluster, SESSIONS) == [200, 200]


def test_writes_from_before_a_rollout_of_the_serving_node_stay():
    cluster = logged_in()
    cluster.stores[SERVING].put(b"written", b"1")
    cluster.keep_in_sync(SERVING, successor := cluster.add(), seconds=2)
    serve(cluster, successor)
    meet(cluster, (successor, IDLE))
    assert count(cluster, [b"written", *SESSIONS], (successor, IDLE)) == [201, 201]


@either_begins
def test_no_deleted_key_returns_while_counters_expire_at_both_nodes(order):
    cluster = logged_in(sessions=[])
    for number in range(200):
        cluster.stores[SERVING].counters.add(key := b"counter %d" % number, 1)
        expire(cluster.stores[SERVING], [key], 10 + 4 * number)
    cluster.keep_in_sync(0, 1, seconds=2)
    cluster.stores[SERVING].delete(KEYS)
    for _ in range(12):
        cluster.pass_seconds(MINUTE)
    meet(cluster, order)
    assert count(cluster, KEYS) == [0, 0]


@either_begins
@pytest.mark.parametrize("seconds", [40 * MINUTE, 2 * DAY])
@pytest.mark.parametrize("is_synced", [False, True], ids=["pushed", "synced"])
def test_deletes_that_the_idle_node_has_from_a_third_one_hold(order, seconds, is_synced):
    cluster = logged_in(nodes=3)
    cluster.stores[2].delete(KEYS)
    push(cluster, 2, KEYS)
    if is_synced:
        cluster.keep_in_sync(IDLE, 2, seconds=2)
    cluster.pass_seconds(seconds)
    meet(cluster, order)
    assert count(cluster, KEYS) == [0, 0]


def test_ttl_that_the_idle_node_has_from_a_third_one_holds():
    cluster = logged_in(nodes=3, sessions=[])
    expire(cluster.stores[2], KEYS, 10 * MINUTE)
    cluster.keep_in_sync(IDLE, 2, seconds=200)
    cluster.pass_seconds(2 * DAY)
    meet(cluster, (0, 1))
    assert count(cluster, KEYS) == [0, 0]


CHANGES = {
    "write": lambda store: store.put(b"a", b"1"),
    "several writes": lambda store: store.put_all({b"a": (b"1", b"")}),
    "dropped write": lambda store: store.drop_writes([b"a"]),
    "delete": lambda store: store.delete(KEYS),
    "TTL": lambda store: expire(store, KEYS, DAY),
    "increment": lambda store: store.counters.add(b"a", 1),
    "atomic command": lambda store: store.write_at(store.issue_timestamp(), store.node_id, {KEYS[0]: (None, b"")}),
    "flush": lambda store: store.flush_cache(),
}


@pytest.mark.parametrize("change", CHANGES)
def test_node_with_clients_keeps_to_the_quota_of_tombstones(change):
    cluster = logged_in()
    CHANGES[change](cluster.stores[SERVING])
    cluster.pass_seconds(40 * MINUTE)
    assert [store.tombstones.count for store in cluster.stores] == [0, 200]


def test_fold_and_delete_of_an_absent_key_leave_a_node_idle():
    cluster = logged_in()
    store = cluster.stores[IDLE]
    store.write_at(store.issue_timestamp(), DERIVED_ORIGIN, {b"counter": (b"7", b"")})
    store.write_at(store.issue_timestamp(), store.node_id, {})
    store.delete([b"absent"])
    serve(cluster)
    meet(cluster, (0, 1))
    assert count(cluster, SESSIONS) == [200, 200]


def test_idle_nodes_keep_to_the_quota_once_they_sync_again():
    cluster = logged_in()
    cluster.pass_seconds(40 * MINUTE)
    meet(cluster, (0, 1))
    assert [store.tombstones.count for store in cluster.stores] == [0, 0]
