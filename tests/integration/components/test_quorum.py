"""Waits for acks: the cases that take real time, such as timeouts."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from gossip.address import Address
from gossip.store.table import StoreLimits
from gossip.sync import quorum
from tests.support.fakes import make_anti_entropy, make_store
from tests.support.nodes import wait_until
from tests.unit.sync.test_quorum import Cluster, cluster


def test_write_that_wants_more_peers_than_there_are_times_out(cluster: Cluster) -> None:
    began = time.monotonic()
    assert cluster.confirm([b"k"], "6", 0.5) == (5, False)
    assert time.monotonic() - began >= 0.5


def test_peers_that_are_down_refuse_or_leave_do_not_count(cluster: Cluster) -> None:
    down, refusing, leaving, *_ = cluster.addresses
    cluster.down, cluster.refusing = {down}, {refusing}
    cluster.stores[leaving].freeze()
    assert cluster.confirm([b"k"], "2", 30) == (2, True)
    assert cluster.confirm([b"k"], "3", 1) == (2, False)
    assert cluster.faults.counts["peer not reachable"] >= 1


@pytest.mark.parametrize("cluster", [0], indirect=True)
def test_minority_does_not_confirm_while_dns_lacks_the_other_side(cluster: Cluster) -> None:
    cluster.addresses.append(Address("10.9.9.9", 1))  # the node itself
    for number in (1, 2):
        address = Address(f"10.0.0.{number}", 1)
        cluster.stores[address] = make_store(number)
        cluster.pool.heard(make_anti_entropy(cluster.stores[address]).greeting(joining=True).sender, address.host)
    assert cluster.confirm([b"k"], "all", 30) == (2, True)
    cluster.down = {*cluster.stores}
    assert cluster.confirm([b"k"], "majority", 0.5) == (0, False)
    assert cluster.confirm([b"k"], "all", 0.5) == (0, False)


@pytest.mark.parametrize("cluster", [2], indirect=True)
def test_peer_with_a_smaller_value_limit_is_no_ack(cluster: Cluster) -> None:
    cluster.stores[cluster.addresses[0]] = make_store(1, StoreLimits(value_bytes=10))
    cluster.store.put(b"k", b"more than ten bytes")
    assert cluster.confirm([b"k"], "all", 0.5) == (1, False)


def test_value_that_is_not_sent_gets_no_ack(cluster: Cluster) -> None:
    cluster.store.put(b"k", b"more than ten bytes")
    cluster.store.limits = StoreLimits(value_bytes=10)
    assert cluster.confirm([b"k"], "1", 0.2) == (0, False)


@pytest.mark.parametrize("cluster", [2], indirect=True)
@pytest.mark.parametrize("silent", [0, 1])
def test_first_request_to_a_peer_that_hangs_does_not_use_up_the_time(
    cluster: Cluster, silent: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(quorum, "REQUEST_TIMEOUT", 30)
    cluster.silent = {cluster.addresses[silent]}
    assert cluster.confirm([b"k"], "1", 30) == (1, True)


def test_peers_that_come_back_in_time_count(cluster: Cluster) -> None:
    cluster.failing = {*cluster.addresses}
    threading.Timer(0.2, cluster.failing.clear).start()
    assert cluster.confirm([b"k"], "all", 10) == (5, True)
    cluster.down = {*cluster.addresses}
    threading.Timer(0.2, cluster.down.clear).start()
    confirmed, enough = cluster.confirm([b"k"], "2", 10)
    assert enough
    assert 2 <= confirmed <= 5, "it asks another peer while answers are on their way"


def test_refused_write_does_not_hold_up_those_that_gather_with_it(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(quorum, "GATHER_SECONDS", 30)
    cluster.store.put(b"refused", b"v")
    cluster.refused_key, cluster.silent = b"refused", {*cluster.addresses}
    with ThreadPoolExecutor() as pool:
        first = pool.submit(cluster.confirm, [b"k"], "all", 30)
        wait_until(lambda: cluster.requests == 5)
        refused = pool.submit(cluster.confirm, [b"refused"], "all", 30)
        others = [pool.submit(cluster.confirm, [b"k"], "all", 30) for _ in range(3)]
        time.sleep(0.2)  # they gather; if they are too slow for that, the test shows less
        cluster.silent = set()
        cluster.over.set()
        assert [write.result() for write in (first, *others)] == [(5, True)] * 4
        assert not refused.done()
        cluster.refused_key = b""
        assert refused.result() == (5, True)


@pytest.mark.parametrize("cluster", [2], indirect=True)
def test_write_that_times_out_before_its_group_counts_the_acks_so_far(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(quorum, "GATHER_SECONDS", 0.3)
    monkeypatch.setattr(quorum, "REQUEST_TIMEOUT", 30)
    cluster.silent = {cluster.addresses[0]}
    threads = cluster.confirm_in_threads(1, "all", 30)
    wait_until(lambda: cluster.all_requests == 2)
    threads += cluster.confirm_in_threads(1, "all", 30)  # it leads the next group
    assert cluster.confirm([b"k"], "all", 1) == (1, False)
    cluster.silent = set()
    cluster.over.set()
    for thread in threads:
        thread.join()


@pytest.mark.parametrize("cluster", [9], indirect=True)
def test_concurrent_writes_share_a_limited_number_of_requests(cluster: Cluster) -> None:
    cluster.silent = {*cluster.addresses}
    for thread in cluster.confirm_in_threads(50, "all", 1):
        thread.join()
    assert 8 <= cluster.most_requests <= 40


@pytest.mark.parametrize("cluster", [9], indirect=True)
def test_writes_that_wait_for_suspect_peers_do_not_block_the_others(cluster: Cluster) -> None:
    cluster.silent = {*cluster.addresses[:8]}
    assert cluster.confirm([b"k"], "all", 1.5) == (1, False)
    threads = cluster.confirm_in_threads(50, "all", 4)
    wait_until(lambda: cluster.requests == 8, what="requests to suspect peers")
    assert cluster.confirm([b"k"], "1", 30) == (1, True)
    cluster.over.set()
    cluster.silent = set()
    for thread in threads:
        thread.join()


def test_write_survives_a_lack_of_threads(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    def start(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", start)
        assert cluster.confirm([b"k"], "1", 0.2) == (0, False)
    assert cluster.confirm([b"k"], "1", 5) == (1, True)


__all__ = ["cluster"]
"""Fixtures of the unit tests."""
