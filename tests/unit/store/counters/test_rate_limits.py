"""Rate limits: which requests are allowed, on one node and across nodes, and which entries the store keeps for them."""

import pytest

from gossip.clock import MICROS
from gossip.store.counters.rate_limits import NO_HITS, NodeHits, decode_hits
from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.entry import Entry
from gossip.store.errors import StoreDraining, StoreFull
from gossip.store.store import Store
from gossip.store.table import StoreLimits
from tests.support.fakes import NOON, FakeWallClock, exchange_between, make_store

START = NOON - NOON % (60 * MICROS)
"""A time at which a 60-second rate-limit window begins."""

KEY = b"user/42"


def allowed(store: Store, requests: int, quota: int = 5, seconds: int = 60) -> int:
    """Makes `requests` requests against a rate limit, and returns how many were allowed."""
    return sum(store.counters.count_request(KEY, quota, seconds)[0] for _ in range(requests))


def at(seconds: float) -> int:
    return START + round(seconds * MICROS)


def test_quota_is_allowed_at_once() -> None:
    store = make_store(wall=FakeWallClock(START))
    assert [store.counters.count_request(KEY, 2, 60) for _ in range(4)] == [
        (True, 1, 90),
        (True, 0, 75),
        (False, 0, 75),
        (False, 0, 75),
    ]


def test_request_is_allowed_when_the_stated_time_has_passed() -> None:
    wall = FakeWallClock(at(20))
    store = make_store(wall=wall)
    assert allowed(store, 5) == 5
    for _ in range(20):
        is_allowed, available, seconds = store.counters.count_request(KEY, 5, 60, cost=2)
        assert (is_allowed, available) == (False, 0)
        wall.now += (seconds - 1) * MICROS
        assert not store.counters.count_request(KEY, 5, 60, cost=2)[0]
        wall.now += MICROS
        assert store.counters.count_request(KEY, 5, 60, cost=2)[0]


@pytest.mark.parametrize("quota", [1, 2, 5, 100])
def test_constant_load_is_allowed_the_quota_in_each_window(quota: int) -> None:
    wall = FakeWallClock(START)
    store = make_store(wall=wall)
    counts = []
    for _ in range(10):
        counts.append(0)
        for _ in range(600):
            counts[-1] += allowed(store, 1, quota)
            wall.now += MICROS // 10
    assert counts == [quota] * 10


def test_idle_limit_is_allowed_its_whole_quota_again() -> None:
    wall = FakeWallClock(START)
    store = make_store(wall=wall)
    assert allowed(store, 10) == 5
    wall.now = at(120)
    assert allowed(store, 10) == 5


def test_cost_counts_several_times_and_zero_only_looks() -> None:
    store = make_store(wall=FakeWallClock(START))
    assert store.counters.count_request(KEY, 5, 60, cost=0) == (True, 5, 60)
    assert store.entries == 0
    assert store.counters.count_request(KEY, 5, 60, cost=4)[:2] == (True, 1)
    assert store.counters.count_request(KEY, 5, 60, cost=2)[:2] == (False, 1)
    assert [store.counters.count_request(KEY, 5, 60, cost)[:2] for cost in (0, 1, 0)] == [
        (True, 1),
        (True, 0),
        (False, 0),
    ]


def test_limits_of_a_key_with_different_windows_are_separate() -> None:
    store = make_store(wall=FakeWallClock(START))
    assert allowed(store, 10, quota=5, seconds=60) == 5
    assert allowed(store, 10, quota=2, seconds=1) == 2
    assert allowed(store, 10, quota=7, seconds=60) == 2


def test_requests_at_other_nodes_count() -> None:
    wall = FakeWallClock(START)
    stores = [make_store(node_id, wall=wall) for node_id in (1, 2, 3)]
    assert [allowed(store, 2) for store in stores] == [2, 2, 2]
    for here, there in ((0, 1), (1, 2), (0, 1)):
        exchange_between(stores[here], stores[there])
    assert [allowed(store, 1) for store in stores] == [0, 0, 0]
    wall.now = at(90)
    assert [store.counters.count_request(KEY, 5, 60, cost=0)[1] for store in stores] == [2, 2, 2]
    assert allowed(stores[0], 10) == 2
    exchange_between(stores[0], stores[1])
    assert allowed(stores[1], 10) == 0


def test_hits_of_the_last_window_arrive_late() -> None:
    here, there = make_store(1, wall=FakeWallClock(at(60))), make_store(2, wall=FakeWallClock(at(59)))
    assert allowed(here, 1) == 1
    assert allowed(there, 3) == 3
    exchange_between(here, there)
    assert here.counters.count_request(KEY, 5, 60, cost=0)[1] == 1


def test_node_with_a_slow_clock_counts_in_the_window_of_the_others() -> None:
    here, there = make_store(1, wall=FakeWallClock(at(59))), make_store(2, wall=FakeWallClock(at(61)))
    assert allowed(there, 3) == 3
    exchange_between(here, there)
    assert allowed(here, 5) == 2
    exchange_between(here, there)
    assert allowed(there, 5) == 0


class Machine:
    """The fake wall clock and monotonic clock of one machine. The wall clock can be set."""

    def __init__(self, wall: int) -> None:
        self.wall, self.running = FakeWallClock(wall), 1000 * MICROS
        self.store = make_store(wall, wall=self.wall, monotonic=lambda: self.running)

    def wait(self, seconds: int) -> None:
        self.wall.now += seconds * MICROS
        self.running += seconds * MICROS


@pytest.mark.parametrize("set_back", [1, 7, 30, 86_400 * 365])
@pytest.mark.parametrize(("window", "stated"), [(5, 5), (60, 65), (3600, 3959)])
def test_stated_time_is_true_when_the_clock_is_set_back(window: int, stated: int, set_back: int) -> None:
    machine = Machine(START - START % (3600 * MICROS) + MICROS)
    store = machine.store
    assert allowed(store, 10, quota=5, seconds=window) == 5
    assert store.counters.count_request(KEY, 5, window) == (False, 0, stated)
    machine.wall.now -= set_back * MICROS
    store.fingerprint()
    assert store.counters.count_request(KEY, 5, window) == (False, 0, stated)
    machine.wait(stated - 1)
    assert store.counters.count_request(KEY, 5, window) == (False, 0, 1)
    machine.wait(1)
    assert store.counters.count_request(KEY, 5, window)[0]


def test_hits_of_a_node_whose_clock_is_ahead_count_for_no_longer_than_others() -> None:
    here, ahead = Machine(at(3)), Machine(at(53))
    assert allowed(ahead.store, 1, quota=5, seconds=5) == 1
    exchange_between(here.store, ahead.store)
    assert allowed(here.store, 10, quota=5, seconds=5) == 4
    assert here.store.counters.count_request(KEY, 5, 5) == (False, 0, 3)
    here.wait(3)
    assert allowed(here.store, 1, quota=5, seconds=5) == 1
    here.wait(9)
    assert allowed(here.store, 10, quota=5, seconds=5) == 5


def test_many_hits_are_one_write() -> None:
    store = make_store(wall=FakeWallClock(START))
    assert allowed(store, 1000, quota=10_000) == 1000
    store.fingerprint()
    assert allowed(store, 1000, quota=10_000) == 1000
    store.fingerprint()
    window, expiry = START // MICROS // 60, at(120)
    assert list(store.items()) == [
        (b"\0#0000000000000001:60:user/42", Entry(START + 1, 1, b"%d 2000 0" % window, encode_attributes(expiry)))
    ]


def test_stopping_node_writes_its_hits_and_counts_no_more() -> None:
    here, there = make_store(1, wall=FakeWallClock(START)), make_store(2, wall=FakeWallClock(START))
    assert allowed(here, 5) == 5
    here.start_draining()
    with pytest.raises(StoreDraining):
        here.counters.count_request(KEY, 5, 60)
    there.merge([(key, entry) for key in here.recent_writes() if (entry := here.get_stored(key))])
    assert allowed(there, 1) == 0


def test_full_store_counts_known_limits_only() -> None:
    store = make_store(limits=StoreLimits(store_bytes=100), wall=FakeWallClock(START))
    assert allowed(store, 1) == 1
    store.fingerprint()
    store.put(b"key", b"v" * (100 - store.total_bytes - 3))
    assert allowed(store, 5) == 4
    with pytest.raises(StoreFull):
        store.counters.count_request(b"other", 5, 60)


def test_new_limits_leave_half_of_the_entries_to_the_map() -> None:
    store = make_store(limits=StoreLimits(store_bytes=64_000), wall=FakeWallClock(START))
    for number in range(500):
        assert store.counters.count_request(b"%d" % number, 5, 60)[0]
        store.fingerprint()
    with pytest.raises(StoreFull):
        store.counters.count_request(b"one more", 5, 60)
    for number in range(500):
        store.put(b"%d" % number, b"value")


@pytest.mark.slow
def test_idle_limits_free_their_memory_after_two_windows() -> None:
    wall = FakeWallClock(at(59))
    here, there = make_store(1, wall=wall), make_store(2, wall=wall)
    for number in range(500):
        here.counters.count_request(b"%d" % number, 5, 60)
    exchange_between(here, there)
    wall.now = at(120)
    for store in (here, there):
        store.remove_expired()
        assert (store.entries, store.total_bytes) == (0, 0)
        assert not store._counter_buffer.rate_limits.by_name


@pytest.mark.slow
def test_new_limits_take_no_more_than_those_of_two_windows() -> None:
    """A million one-minute limits per hour therefore take 3 % of the default entry limit."""
    wall = FakeWallClock(at(0))
    store = make_store(wall=wall)
    most = 0
    for second in range(240):
        for number in range(28):
            store.counters.count_request(b"%d %d" % (second, number), 5, 60)
        wall.now += MICROS
        store.remove_expired()
        most = max(most, store.entries)
    assert most <= 28 * 120


def test_hits_are_hidden_from_listings_and_watchers() -> None:
    store = make_store(wall=FakeWallClock(START))
    store.changes.start(lambda: None)
    store.put(b"a", b"1")
    assert store.listing.sorted.keys_from(b"", 10) == [b"a"]
    allowed(store, 1)
    store.fingerprint()
    assert store.entries == 2
    assert store.listing.sorted.keys_from(b"", 10) == [b"a"]
    assert store.changes.latest == 1


@pytest.mark.parametrize(
    ("value", "hits"),
    [
        (b"3 4 5", NodeHits(3, 4, 5)),
        (b"4 4 5", NO_HITS),
        (b"3 4", NO_HITS),
        (b"3 -4 5", NO_HITS),
        (b"", NO_HITS),
        (None, NO_HITS),
    ],
)
def test_malformed_hits_do_not_count(value: bytes | None, hits: NodeHits) -> None:
    assert decode_hits(Entry(35, 1, value), micros=10) == hits


@pytest.mark.parametrize("key", [b"\0#", b"\0#0:60:a", b"\0#00000000000000ff:0:a", b"\0#00000000000000ff:60:"])
def test_malformed_keys_of_hits_are_ignored(key: bytes) -> None:
    store = make_store(wall=FakeWallClock(START))
    assert store.merge([(key, Entry(NOON, 9, b"%d 5 5" % (START // MICROS // 60)))]).applied == 1
    assert allowed(store, 10) == 5
