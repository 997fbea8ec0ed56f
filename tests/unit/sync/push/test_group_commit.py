"""Writes that wait for the acks of peers."""

import time

import pytest

from gossip.parsing.address import Address
from gossip.store.table import StoreLimits
from gossip.sync.push.acks import PendingWrite
from gossip.sync.push.wait_setting import ALL
from gossip.sync.wire.messages import Kind
from tests.support.fakes import items_of, make_protocol, make_store
from tests.support.replication import Cluster, Write


def result_of(cluster, wanted, seconds=0.0):
    write = cluster.write(b"k", wanted=wanted)
    cluster.run(seconds)
    return write.result


@pytest.mark.parametrize(
    ("peers", "wanted", "count"),
    [(5, "0", 0), (5, "1", 1), (5, "3", 3), (5, "all", 5), (20, "all", 20), (5, "majority", 3), (4, "majority", 2),
     (2, "majority", 1), (1, "majority", 1), (0, "majority", 0), (0, "all", 0)],
)  # fmt: skip
def test_write_waits_for_as_many_peers_as_wanted(peers, wanted, count):
    cluster = Cluster(peers)
    cluster.hanging = {*cluster.addresses}
    write = cluster.write(b"k", wanted=wanted)
    for address in cluster.addresses[:count]:
        cluster.run()
        assert not write.is_finished
        cluster.hanging.remove(address)
    cluster.run()
    assert write.result == (count, True)
    assert sum(items_of(store) == {b"k": b"v"} for store in cluster.stores.values()) == count


@pytest.mark.parametrize("wanted", ["all", "majority", "1"])
def test_each_entry_travels_to_each_peer_once(wanted):
    cluster = Cluster(7)
    for key in (b"a", b"b", b"c"):
        cluster.write(key, wanted=wanted)
        cluster.run(0.005)
    cluster.run(0.2)
    assert [cluster.keys_at(address) for address in cluster.addresses] == [[b"a", b"b", b"c"]] * 7


def test_bulk_write_that_waits_is_not_pushed_as_well():
    cluster = Cluster(2)
    keys = [b"%d" % number for number in range(500)]
    cluster.store.put_all(dict.fromkeys(keys, (b"v", b"")))
    cluster.replicate(keys, "all")
    cluster.run(0.2)
    assert len(cluster.keys) == 1000


def test_writes_during_a_group_form_the_next_group():
    cluster = Cluster(2)
    cluster.hanging = {*cluster.addresses}
    writes = []
    for number in range(41):
        writes.append(cluster.write(b"%d" % number))
        cluster.run()
    cluster.hanging.clear()
    cluster.run(0.002)
    assert [len(message.entries) for _, message in cluster.received] == [1, 1, 40, 40]
    assert {write.result for write in writes} == {(2, True)}


@pytest.mark.parametrize(("clients", "sizes"), [(2, [2, 1, 1]), (4, [4, 4])])
def test_busy_clients_stay_in_one_group_and_two_clients_never_wait(clients, sizes):
    cluster = Cluster(1)
    for number in range(clients):
        cluster.write(b"first %d" % number)
    cluster.run()
    for number in range(clients):
        write = cluster.write(b"second %d" % number)
        cluster.run()
    assert ([len(message.entries) for _, message in cluster.received], write.result) == (sizes, (1, True))


def test_writes_wake_the_replicator_until_it_has_seen_one_of_them():
    """Two threads may append their writes before either decides, so being the first is no usable condition."""
    cluster = Cluster(1)
    for number in range(4):
        cluster.write(b"%d" % number)
    cluster.run()

    def wakes():
        return cluster.group_commit.submit(Write([], "all", cluster.clock.now + 1))

    assert [wakes(), wakes()] == [True, True]
    cluster.run()
    assert [wakes(), wakes()] == [False, True]  # the fourth write completes the group


def test_write_waits_a_millisecond_for_clients_that_do_not_come_back():
    cluster = Cluster(1)
    for number in range(4):
        cluster.write(b"%d" % number)
    cluster.run()
    write = cluster.write(b"last")
    cluster.run()
    assert not write.is_finished
    cluster.run(0.001)
    assert write.result == (1, True)


def test_write_for_all_without_any_ack_is_not_enough_and_does_not_wait():
    cluster = Cluster()
    cluster.dead = {*cluster.addresses}
    for _ in range(2):
        write = cluster.write(b"k")
        cluster.run()
        assert (write.is_finished, write.result) == (True, (0, False))


def test_write_for_all_does_not_need_peers_that_are_dead():
    cluster = Cluster()
    cluster.dead = {*cluster.addresses[1:]}
    assert result_of(cluster, "all") == (1, True)


@pytest.mark.parametrize("wanted", ["all", "majority"])
def test_last_node_needs_no_ack_after_its_peers_have_left(wanted):
    cluster = Cluster()
    for store in cluster.stores.values():
        store.start_draining()
    assert result_of(cluster, wanted) == (0, True)


def test_writes_that_wait_for_a_hung_peer_do_not_block_other_writes():
    cluster = Cluster()
    cluster.hanging = {*cluster.addresses[:3]}
    assert result_of(cluster, "all") == (2, False)
    assert result_of(cluster, "2", 0.011) == (2, True)


@pytest.mark.parametrize("wanted", ["all", "majority"])
def test_node_itself_is_no_peer(wanted):
    cluster = Cluster()
    cluster.addresses.insert(0, Address("10.9.9.9", 1))
    assert result_of(cluster, wanted) == (5, True)


def test_peer_with_two_addresses_counts_once():
    cluster, second = Cluster(), Address("fd00::1", 1)
    cluster.stores[second] = cluster.stores[cluster.addresses[0]]
    cluster.addresses.append(second)
    assert result_of(cluster, "all") == (5, True)


def test_write_waits_for_a_peer_that_joins_meanwhile_but_not_for_a_false_one():
    cluster = Cluster()
    cluster.hanging = {cluster.addresses[0]}
    write = cluster.write(b"k")
    cluster.run()
    new, false = Address("10.0.0.7", 1), Address("10.0.0.8", 1)
    cluster.stores[new], cluster.dead = make_store(7), {false}
    for address in (new, false):
        cluster.peers.heard(make_protocol(make_store(int(address.host[-1]))).ping_message().sender, address.host)
    cluster.hanging.clear()
    cluster.run()
    assert not write.is_finished
    cluster.run(0.06)
    assert write.result == (6, True)


@pytest.mark.slow
def test_peers_count_once_they_store_all_messages_of_the_write():
    cluster = Cluster(budget=1000)
    write = cluster.write(*(b"key %d" % number for number in range(100)))
    cluster.run()
    assert write.result == (5, True)
    assert len(cluster.received) > 5
    assert all(len(items_of(store)) == 100 for store in cluster.stores.values())


def test_delete_is_acked():
    cluster = Cluster()
    cluster.store.put(b"k", b"v")
    cluster.store.delete([b"k"])
    write = cluster.replicate([b"k"], "all")
    cluster.run()
    assert write.result == (5, True)
    assert all(items_of(store) == {b"k": None} for store in cluster.stores.values())


def test_write_that_wants_more_peers_than_there_are_is_given_up_at_its_deadline():
    cluster = Cluster()
    assert result_of(cluster, "6", 0.9) == (5, False)
    assert cluster.group_commit.is_sending
    cluster.run(0.2)
    assert not cluster.group_commit.is_sending
    assert len(cluster.received) == 5


def test_peers_that_are_dead_refuse_or_leave_do_not_count():
    cluster = Cluster()
    dead, refusing, leaving, *_ = cluster.addresses
    cluster.dead = {dead}
    cluster.stores[refusing] = make_store(2, StoreLimits(peer_value_bytes=0))
    cluster.stores[leaving].start_draining()
    assert result_of(cluster, "2") == (2, True)
    assert result_of(cluster, "3", 0.2) == (2, False)
    assert cluster.peers[dead].is_dead_or_left


def test_minority_gets_no_majority_while_dns_lacks_the_other_side():
    cluster = Cluster(0)
    cluster.addresses.append(Address("10.9.9.9", 1))  # the node itself
    for number in (1, 2):
        address = Address(f"10.0.0.{number}", 1)
        cluster.stores[address] = make_store(number)
        cluster.peers.heard(make_protocol(cluster.stores[address]).ping_message(joining=True).sender, address.host)
    assert result_of(cluster, "all") == (2, True)
    cluster.dead = {*cluster.stores}
    assert result_of(cluster, "majority", 0.2) == (0, False)
    assert result_of(cluster, "all", 0.2) == (0, False)


@pytest.mark.parametrize(("problem", "wanted"), [("failing", "all"), ("dead", "2")])
def test_peers_that_come_back_in_time_count(problem, wanted):
    cluster = Cluster()
    setattr(cluster, problem, {*cluster.addresses})
    write = cluster.write(b"k", wanted=wanted)
    cluster.run(0.2)
    assert write.result == (0, False)
    getattr(cluster, problem).clear()
    cluster.run(0.06)
    assert write.result == (5, True)


def test_refused_write_does_not_hold_up_the_rest_of_its_group():
    cluster = Cluster()
    cluster.refused_key = b"refused"
    before, refused, after = (cluster.write(key) for key in (b"before", b"refused", b"after"))
    cluster.run(0.06)
    assert (before.result, refused.result, after.result) == ((5, True), (0, False), (5, True))
    cluster.refused_key = b""
    cluster.run(0.06)
    assert refused.result == (5, True)


def test_write_for_one_of_many_peers_goes_straight_to_two_and_over_the_tree_to_the_rest():
    cluster = Cluster(40)
    for _ in range(5):
        assert result_of(cluster, "1") == (2, True)
    assert len(cluster.links) == 2, "the links are used again"
    cluster.run(0.05)
    assert len([message for _, message in cluster.received if message.relay_to.until]) == 8
    assert {message.kind for _, message in cluster.received} == {Kind.PUSH}


def test_write_for_one_of_many_peers_asks_others_if_the_first_ones_hang():
    cluster = Cluster(40, fanout=0)
    cluster.hanging = {*cluster.addresses}
    write = cluster.write(b"k", wanted="1")
    cluster.run()
    cluster.hanging = {*cluster.links}
    cluster.run(0.06)
    assert write.is_enough


@pytest.mark.slow
@pytest.mark.parametrize(("peers", "warnings"), [(63, 0), (64, 1)])
def test_waiting_for_all_of_more_than_64_pods_is_warned_about_once(peers, warnings, caplog):
    cluster = Cluster(peers)
    for _ in range(2):
        assert result_of(cluster, "all") == (peers, True)
    assert caplog.text.count("each write waits for all pods") == warnings


def test_wait_ends_at_the_deadline_although_no_replicator_runs():
    write = PendingWrite([b"k"], ALL, time.monotonic() + 0.01)
    assert write.wait() == (0, False)
    assert write.is_done
