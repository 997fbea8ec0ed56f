"""Writes that wait for peers to store them."""

import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from gossip.address import Address
from gossip.logs import Faults
from gossip.metrics import Metrics
from gossip.store.table import StoreLimits
from gossip.sync import codec, quorum
from gossip.sync.messages import Message, PeerFault, PeerNotRunning
from gossip.sync.peers import PeerTable
from gossip.sync.quorum import Quorum
from gossip.sync.transport import PeerClient
from tests.support.fakes import items_of, make_anti_entropy, make_store
from tests.support.nodes import wait_until


class Cluster:
    """A node that writes `k`, and its peers, each with a store of its own."""

    def __init__(self, peers: int) -> None:
        self.store = make_store(100)
        self.store.put(b"k", b"v")
        self.stores = {Address(f"10.0.0.{number}", 1): make_store(number) for number in range(1, peers + 1)}
        self.addresses = list(self.stores)
        self.down: set[Address] = set()
        self.failing: set[Address] = set()
        self.refusing: set[Address] = set()
        self.silent: set[Address] = set()
        self.over = threading.Event()
        """Ends the requests to silent peers."""
        self.refused_key = b""
        """No peer accepts a message with this key."""
        self.requests = self.most_requests = self.all_requests = 0
        """Requests that run now, the most that ran at the same time, and all since the start."""
        self.faults = Faults()
        self._lock = threading.Lock()
        self.pool = PeerTable(lambda: self.addresses, (), random.Random(1), port=1)
        client = PeerClient(self.pool, self, self.faults, Metrics())
        self.confirm = Quorum(make_anti_entropy(self.store, budget=1000), client).confirm

    def post(self, address: Address, message: bytes, timeout: float, *_: object) -> bytes:
        with self._lock:
            self.requests += 1
            self.all_requests += 1
            self.most_requests = max(self.most_requests, self.requests)
        try:
            return self._answer(address, message, timeout)
        finally:
            with self._lock:
                self.requests -= 1

    def _answer(self, address: Address, message: bytes, timeout: float) -> bytes:
        if address in self.silent:
            self.over.wait(timeout)
        if address in self.silent:
            raise PeerFault("timed out")
        if address in self.down:
            raise PeerNotRunning("down")
        if address in self.failing:
            raise PeerFault("no answer")
        peer = make_anti_entropy(self.stores.get(address, self.store))
        answer, _ = peer.answer(codec.decode(message))
        is_refused = address in self.refusing or self.refused_key in dict(codec.decode(message).entries)
        return codec.encode(Message(answer.sender, refused=answer.refused + is_refused))

    def confirm_in_threads(self, writes: int, wanted: str, seconds: float) -> list[threading.Thread]:
        threads = [threading.Thread(target=self.confirm, args=([b"k"], wanted, seconds)) for _ in range(writes)]
        for thread in threads:
            thread.start()
        return threads


@pytest.fixture
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    cluster = Cluster(peers=getattr(request, "param", 5))
    yield cluster
    cluster.over.set()


@pytest.mark.parametrize(
    ("cluster", "wanted", "count"),
    [(5, "0", 0), (5, "1", 1), (5, "3", 3), (5, "all", 5), (20, "all", 20), (5, "majority", 3), (4, "majority", 2),
     (2, "majority", 1), (1, "majority", 1), (0, "majority", 0), (0, "all", 0)],
    indirect=["cluster"],
)  # fmt: skip
def test_write_waits_for_as_many_peers_as_wanted(cluster: Cluster, wanted: str, count: int) -> None:
    confirmed, enough = cluster.confirm([b"k"], wanted, 30)
    assert enough
    assert count <= confirmed <= sum(items_of(store) == {b"k": b"v"} for store in cluster.stores.values())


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


def test_write_for_all_without_any_ack_is_not_enough_and_does_not_wait(cluster: Cluster) -> None:
    cluster.down = {*cluster.addresses}
    began = time.monotonic()
    assert cluster.confirm([b"k"], "all", 60) == (0, False)
    assert cluster.confirm([b"k"], "all", 60) == (0, False)
    assert time.monotonic() - began < 30


def test_write_for_all_does_not_need_peers_that_are_down(cluster: Cluster) -> None:
    cluster.down = {*cluster.addresses[1:]}
    assert cluster.confirm([b"k"], "all", 30) == (1, True)


@pytest.mark.parametrize("wanted", ["all", "majority"])
def test_last_node_needs_no_ack_after_its_peers_have_left(cluster: Cluster, wanted: str) -> None:
    for store in cluster.stores.values():
        store.freeze()
    assert cluster.confirm([b"k"], wanted, 30) == (0, True)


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


def test_silent_peers_do_not_delay_a_write_that_others_confirm(cluster: Cluster) -> None:
    cluster.silent = {*cluster.addresses[:3]}
    began = time.monotonic()
    assert cluster.confirm([b"k"], "2", 60) == (2, True)
    assert time.monotonic() - began < 30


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


@pytest.mark.parametrize(("wanted", "count"), [("all", 5), ("majority", 3)])
def test_node_itself_is_no_peer(cluster: Cluster, wanted: str, count: int) -> None:
    cluster.addresses.insert(0, Address("10.9.9.9", 1))
    confirmed, enough = cluster.confirm([b"k"], wanted, 2)
    assert enough
    assert count <= confirmed <= 5


def test_peer_with_two_addresses_counts_once(cluster: Cluster) -> None:
    second = Address("fd00::1", 1)
    cluster.stores[second] = cluster.stores[cluster.addresses[0]]
    cluster.addresses.append(second)
    assert cluster.confirm([b"k"], "all", 2) == (5, True)


def test_write_waits_for_a_new_peer_but_not_for_a_false_one(cluster: Cluster) -> None:
    new, false = Address("10.0.0.7", 1), Address("10.0.0.8", 1)
    cluster.stores[new] = make_store(7)
    cluster.down = {false}
    for address in (new, false):
        cluster.pool.heard(make_anti_entropy(make_store(int(address.host[-1]))).greeting().sender, address.host)
    assert cluster.confirm([b"k"], "all", 5) == (6, True)


def test_peers_count_once_they_store_all_keys_of_the_write(cluster: Cluster) -> None:
    keys = [b"key %d" % number for number in range(100)]
    for key in keys:
        cluster.store.put(key, b"value")
    assert cluster.confirm(keys, "all", 5) == (5, True)
    assert all(len(items_of(store)) == 100 for store in cluster.stores.values())


def test_delete_is_confirmed(cluster: Cluster) -> None:
    cluster.store.delete([b"k"])
    assert cluster.confirm([b"k"], "all", 5) == (5, True)
    assert all(items_of(store) == {b"k": None} for store in cluster.stores.values())


def test_writes_that_gather_while_another_one_is_on_its_way_go_together(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(quorum, "GATHER_SECONDS", 30)
    cluster.silent = {*cluster.addresses}
    first = cluster.confirm_in_threads(1, "all", 30)
    wait_until(lambda: cluster.requests == 5)
    others = cluster.confirm_in_threads(40, "all", 30)
    cluster.silent = set()
    cluster.over.set()
    for thread in first + others:
        thread.join()
    assert cluster.all_requests < 100, "41 writes have five peers each"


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
