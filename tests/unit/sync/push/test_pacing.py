"""A short burst of pushes goes at once, and only a lasting load is batched."""

import pytest

from tests.support.replication import Cluster


def lags(cluster, times, value=b"v"):
    """Writes a key at each of these milliseconds. Returns the milliseconds until the last peer had each."""
    peer, found = cluster.stores[cluster.addresses[-1]], {}
    for now in range(max(times) + 50):
        if now in times:
            cluster.store.put(b"%d" % now, value)
        cluster.run()
        found |= {at: now - at for at in times if at <= now and at not in found and peer.get(b"%d" % at)}
        cluster.run(0.001)
    return [found.get(at) for at in times]


def requests(count, apart):
    """Returns the times of the writes of web requests, which each write three keys."""
    return [number * apart + write for number in range(count) for write in range(3)]


@pytest.mark.parametrize("value", [b"v", bytes(40_000)], ids=["flags", "pages"])
def test_each_write_of_a_request_goes_at_once(value):
    assert lags(Cluster(2), requests(5, apart=100), value) == [0] * 15


@pytest.mark.slow
def test_evenly_spaced_writes_at_30_a_second_go_at_once():
    assert lags(Cluster(2), range(0, 2000, 33)) == [0] * 61


def test_rest_of_a_long_burst_goes_20_ms_after_its_first_write():
    assert lags(Cluster(2), range(11)) == pytest.approx([0] * 8 + [12, 11, 10], abs=1)


@pytest.mark.slow
def test_lasting_load_is_batched_and_bursts_return_soon_after_it():
    cluster = Cluster(1)
    found = lags(cluster, [*range(0, 1000, 2), 1200, 1201, 1202])
    assert max(found) <= 41
    assert len(cluster.received) <= 8 + 26 + 3
    assert found[-3:] == [0, 0, 0]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("times", "value"), [(requests(8, apart=120), b"v"), (requests(1, apart=0), bytes(40_000))], ids=["flags", "pages"]
)
def test_paused_peer_delays_no_push_to_the_others(times, value):
    cluster = Cluster(2)
    cluster.hanging = {cluster.addresses[0]}
    assert {*lags(cluster, times, value)} == {0}


def test_relayed_writes_get_no_burst_which_could_reorder_them():
    cluster = Cluster(2, fanout=1)
    for key, seconds in ((b"a", 0), (b"b", 0.002), (b"c", 0.001), (b"d", 0.015)):
        cluster.store.put(key, b"1")
        cluster.run(seconds)
    assert cluster.keys == [b"a", b"b"]
    cluster.run(0.025)
    assert [len(message.entries) for _, message in cluster.received] == [2, 2]


def test_message_follows_the_writes_of_its_burst_at_once():
    cluster = Cluster(1)
    for key in (b"a", b"b"):
        cluster.store.put(key, b"1")
        cluster.run()
        cluster.broker.publish(b"news", key)
        cluster.run()
    assert [b"message" if key.startswith(b"\0") else key for key in cluster.keys] == [
        b"a",
        b"message",
        b"b",
        b"message",
    ]
