"""Counters: their shards, their totals, and what plain writes and deletes do to them."""

import gc
import itertools

import pytest

from gossip.clock import MICROS
from gossip.store.counters.pn_counter import COMBINE, COUNTER, CounterShard, client_key, decode_shard, shard_key_of
from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.entry import Entry
from gossip.store.errors import NotAnInteger, StoreDraining, StoreFull
from gossip.store.store import Store
from gossip.store.table import StoreLimits
from tests.support.fakes import NOON, FakeWallClock, exchange_between, make_store


def total(store: Store, key: bytes = b"hits") -> bytes | None:
    entry = store.get(key)
    return entry and entry.value


def test_shards_have_internal_keys() -> None:
    key = shard_key_of(COUNTER, 255, b"hits")
    assert key == b"\0+00000000000000ff:hits"
    assert client_key(key) == b"hits"
    assert [client_key(other) for other in (b"hits", b"\0+00:hits", b"\0")] == [b"hits", b"", b""]


KEY = shard_key_of(COUNTER, 1, b"hits")
MALFORMED = [None, b"", b"5", b"5 6", b"5 6-7", b"x 6-0000000000000007", b"9" * 101 + b" 6-" + b"0" * 16]


@pytest.mark.parametrize("value", MALFORMED)
def test_malformed_shards_are_ignored(value: bytes | None) -> None:
    assert decode_shard(KEY, Entry(10, 1, value)) is None


def test_base_cannot_be_later_than_the_shard() -> None:
    assert decode_shard(KEY, Entry(5, 1, b"7 5-0000000000000001")) == CounterShard(7, (5, 1, b"+"), 0, (5, 1))
    assert decode_shard(KEY, Entry(5, 1, b"7 6-0000000000000001")) is None


def test_increments_sum_up() -> None:
    store = make_store()
    assert store.get(b"hits") is None
    assert [store.counters.add(b"hits", amount) for amount in (5, -7, 0, 10**17)] == [5, -2, -2, 10**17 - 2]
    assert store.counters.add(b"other", 1) == 1
    assert store.get_stored(b"hits") is None
    assert total(store) == b"99999999999999998"
    assert store.entries == 2


def test_many_increments_are_one_write() -> None:
    store = make_store()
    assert [store.counters.add(b"hits", 1) for _ in range(1000)] == [*range(1, 1001)]
    ((_, entry),) = store.items()
    assert entry.value == b"1000 0-0000000000000000"
    assert store.recent_writes() == [shard_key_of(COUNTER, store.node_id, b"hits")]


def test_plain_write_replaces_increments_that_are_not_written_yet() -> None:
    store = make_store()
    assert [store.counters.add(b"hits", 1), store.counters.add(b"hits", 1)] == [1, 2]
    store.put(b"hits", b"10")
    assert total(store) == b"10"
    assert store.counters.add(b"hits", 1) == 11
    assert exchange_between(store, peer := make_store(2)).in_sync
    assert total(peer) == b"11"


def test_increment_extends_the_expiry_before_it_is_written() -> None:
    wall = FakeWallClock()
    store = make_store(wall=wall)
    for _ in range(5):
        store.counters.add(b"hits", 1, encode_attributes(wall.now + 3 * MICROS))
        wall.now += 2 * MICROS
        store.remove_expired()
    assert total(store) == b"5"


def test_stopping_node_writes_all_increments() -> None:
    store = make_store()
    store.counters.add(b"hits", 1)
    store.counters.add(b"hits", 1)
    store.start_draining()
    stored = store.get_stored(shard_key_of(COUNTER, store.node_id, b"hits"))
    assert stored
    assert stored.value == b"2 0-0000000000000000"


@pytest.mark.slow
def test_simultaneous_increments_at_many_nodes_all_count() -> None:
    stores = [make_store(origin) for origin in range(1, 9)]
    for number, store in enumerate(stores):
        for _ in range(number + 1):
            store.counters.add(b"hits", 10)
    for here in stores:
        for there in stores:
            if here is not there:
                exchange_between(here, there)
    exchange_between(stores[0], stores[-1])
    for store in stores[1:]:
        exchange_between(stores[0], store)
    assert [total(store) for store in stores] == [b"360"] * 8


def test_increments_start_from_a_plain_number() -> None:
    store = make_store()
    store.put(b"hits", b"100")
    assert store.counters.add(b"hits", 5) == 105
    assert store.put(b"hits", b"7") is False
    assert total(store) == b"7"
    assert store.counters.add(b"hits", 1) == 8


@pytest.mark.parametrize("value", [b"", b"text", b"1.5", b"1 ", b"\xff"])
def test_adding_to_text_is_refused(value: bytes) -> None:
    store = make_store()
    store.put(b"hits", value)
    with pytest.raises(NotAnInteger):
        store.counters.add(b"hits", 1)
    assert total(store) == value


def test_plain_write_replaces_a_counter() -> None:
    store = make_store()
    store.counters.add(b"hits", 5)
    assert store.put(b"hits", b"text") is False
    assert total(store) == b"text"


def test_increments_expire_with_the_latest_ttl_of_their_node() -> None:
    wall = FakeWallClock()
    store = make_store(wall=wall)
    store.counters.add(b"hits", 5, encode_attributes(NOON + 5 * MICROS))
    wall.now = NOON + 4 * MICROS
    assert store.counters.add(b"hits", 1, encode_attributes(NOON + 9 * MICROS)) == 6
    wall.now = NOON + 9 * MICROS
    assert total(store) is None
    assert store.counters.add(b"hits", 1) == 1


def at(seconds: int) -> int:
    return NOON + seconds * MICROS


def expiring(seconds: int) -> bytes:
    return encode_attributes(at(seconds))


@pytest.mark.parametrize("begin", ["value", "addition"])
def test_increment_keeps_the_expiry(begin: str) -> None:
    wall = FakeWallClock()
    here, there = make_store(1, wall=wall), make_store(2, wall=wall)
    if begin == "value":
        here.write(b"hits", b"5", expiring(100))
    else:
        here.counters.add(b"hits", 5, expiring(100))
    assert here.counters.add(b"hits", 1) == 6
    exchange_between(here, there)
    assert there.counters.add(b"hits", 1) == 7
    exchange_between(here, there)
    wall.now = at(99)
    assert [here.counters.add(b"hits", 1), there.counters.add(b"hits", 1)] == [8, 8]
    exchange_between(here, there)
    assert (total(here), total(there)) == (b"9", b"9")
    wall.now = at(100)
    assert (total(here), total(there)) == (None, None)
    assert here.counters.add(b"hits", 1) == 1
    wall.now = at(1000)
    assert total(here) == b"1"


@pytest.mark.parametrize("order", [*itertools.permutations(range(3))])
def test_increment_keeps_the_expiry_whatever_the_node_knows_of_the_counter(order: tuple[int, ...]) -> None:
    wall = FakeWallClock()
    one, other, late = (make_store(node_id, wall=wall) for node_id in (1, 2, 3))
    one.write(b"hits", b"5", expiring(100))
    exchange_between(one, other)
    one.counters.add(b"hits", 1)
    other.counters.add(b"hits", 1)
    exchange_between(one, other)
    items = [*one.items()]
    assert len(items) == 3
    for number in order:
        late.merge([items[number]])
        late.counters.add(b"hits", 1)
    exchange_between(late, one)
    assert (total(one), total(late)) == (b"10", b"10")
    wall.now = at(100)
    assert (total(one), total(late)) == (None, None)


def test_increment_lasts_as_long_as_the_counter_does_at_any_node() -> None:
    wall = FakeWallClock()
    one, other = make_store(1, wall=wall), make_store(2, wall=wall)
    one.counters.add(b"hits", 1, expiring(100))
    other.counters.add(b"hits", 10, expiring(200))
    exchange_between(one, other)
    assert one.counters.add(b"hits", 100) == 111
    exchange_between(one, other)
    wall.now = at(199)
    assert (total(one), total(other)) == (b"111", b"111")
    wall.now = at(200)
    assert (total(one), total(other)) == (None, None)


def test_increment_to_a_permanent_counter_is_permanent() -> None:
    wall = FakeWallClock()
    one, other = make_store(1, wall=wall), make_store(2, wall=wall)
    one.counters.add(b"hits", 1)
    exchange_between(one, other)
    other.counters.add(b"hits", 10, expiring(100))
    assert other.counters.add(b"hits", 100) == 111
    wall.now = at(100)
    assert total(other) == b"111"


def test_value_without_an_expiry_makes_the_counter_permanent_again() -> None:
    wall = FakeWallClock()
    store = make_store(wall=wall)
    store.counters.add(b"hits", 5, expiring(100))
    store.put(b"hits", b"5")
    store.counters.add(b"hits", 1)
    wall.now = at(100)
    assert total(store) == b"6"


def test_increment_that_expires_at_once_counts_nothing() -> None:
    class Moving(FakeWallClock):
        """A fake wall clock that advances while an increment is running."""

        def __call__(self) -> int:
            self.now += MICROS
            return self.now

    store = make_store(wall=Moving())
    assert store.counters.add(b"hits", 5, encode_attributes(NOON)) == 0
    store.put(b"seven", b"7")
    assert store.counters.add(b"seven", 5, encode_attributes(NOON)) == 7


def test_counter_survives_the_restart_of_a_node() -> None:
    before, there, after = make_store(1), make_store(2), make_store(3)
    before.counters.add(b"hits", 5)
    exchange_between(before, there)
    exchange_between(after, there)
    assert after.counters.add(b"hits", 1) == 6


def test_increments_are_refused_when_full_or_stopping() -> None:
    store = make_store(limits=StoreLimits(store_bytes=60))
    store.counters.add(b"hits", 5)
    with pytest.raises(StoreFull):
        store.counters.add(b"more", 5)
    store.start_draining()
    with pytest.raises(StoreDraining):
        store.counters.add(b"hits", 5)
    assert total(store) == b"5"


def test_renewal_that_a_stopping_node_refuses_changes_no_shard() -> None:
    store = make_store()
    store.write(b"hits", b"5", expiring(60))
    store.counters.add(b"hits", 1)
    store.start_draining()
    before = store.fingerprint()
    with pytest.raises(StoreDraining):
        store.change_attributes(b"hits", lambda _: expiring(90))
    assert store.fingerprint() == before


def test_stamp_of_a_total_changes_with_each_shard() -> None:
    store = make_store()
    seen = set()
    for node_id, time in ((5, NOON + 9), (6, NOON + 3), (7, NOON + 9)):
        store.merge([(shard_key_of(COUNTER, node_id, b"hits"), Entry(time, node_id, b"1 0-" + b"0" * 16))])
        entry = store.get(b"hits")
        assert entry
        seen.add(entry[:2])
    assert len(seen) == 3


def test_numbers_of_a_hundred_digits_can_be_added_to() -> None:
    store = make_store()
    store.put(b"hits", b"9" * 100)
    assert store.counters.add(b"hits", 1) == 10**100
    assert store.counters.add(b"hits", -5) == 10**100 - 5


def test_deleted_counter_starts_again_from_zero() -> None:
    store = make_store()
    store.counters.add(b"hits", 5)
    assert store.delete([b"hits"]) == 1
    assert total(store) is None
    assert store.delete([b"hits"]) == 0
    assert store.counters.add(b"hits", 3) == 3


def test_delete_and_later_increments_reach_all_nodes() -> None:
    here, there = make_store(1), make_store(2)
    here.counters.add(b"hits", 5)
    there.counters.add(b"hits", 7)
    exchange_between(here, there)
    here.delete([b"hits"])
    exchange_between(here, there)
    assert (total(here), total(there)) == (None, None)
    there.counters.add(b"hits", 1)
    here.counters.add(b"hits", 2)
    exchange_between(here, there)
    assert (total(here), total(there)) == (b"3", b"3")


def test_increment_concurrent_with_a_plain_write_is_lost() -> None:
    here, there = make_store(1), make_store(2)
    here.counters.add(b"hits", 5)
    exchange_between(here, there)
    here.put(b"hits", b"100")
    there.counters.add(b"hits", 7)
    exchange_between(here, there)
    assert (total(here), total(there)) == (b"100", b"100")
    assert there.counters.add(b"hits", 1) == 101
    exchange_between(here, there)
    assert total(here) == b"101"


def test_increment_after_a_delete_counts_even_with_a_slow_clock() -> None:
    here, there = make_store(9), make_store(2, wall=FakeWallClock(NOON - 50 * MICROS))
    there.counters.add(b"hits", 7)
    exchange_between(here, there)
    here.delete([b"hits"])
    deleted = here.get_stored(b"hits")
    assert deleted
    there.merge([(b"hits", deleted)])
    there.counters.add(b"hits", 1)
    exchange_between(here, there)
    assert (total(here), total(there)) == (b"1", b"1")


def test_counter_outlives_the_tombstone_that_it_started_from() -> None:
    wall = FakeWallClock()
    store = make_store(wall=wall, limits=StoreLimits(tombstone_micros=10 * MICROS))
    store.counters.add(b"hits", 5)
    store.delete([b"hits"])
    store.counters.add(b"hits", 2)
    wall.now = NOON + 20 * MICROS
    store.remove_expired()
    assert store.get_stored(b"hits") is None
    assert total(store) == b"2"
    assert store.counters.add(b"hits", 1) == 3


def test_deleted_counter_does_not_return_when_its_tombstone_is_dropped() -> None:
    walls = FakeWallClock(), FakeWallClock()
    here, there = (make_store(number, wall=wall) for number, wall in enumerate(walls, 1))
    here.counters.add(b"hits", 5)
    exchange_between(here, there)
    here.delete([b"hits"])
    there.counters.add(b"hits", 7)
    exchange_between(here, there)
    assert here.fingerprint() == there.fingerprint()
    for wall in walls:
        wall.now += 25 * 3600 * MICROS
    exchange_between(here, there)
    assert (total(here), total(there)) == (None, None)
    assert (here.entries, there.entries) == (0, 0)


def test_expired_plain_value_does_not_bring_the_counter_back() -> None:
    wall = FakeWallClock()
    store = make_store(wall=wall)
    store.counters.add(b"hits", 5)
    store.write(b"hits", b"1", encode_attributes(NOON + 10 * MICROS))
    assert total(store) == b"1"
    wall.now = NOON + 60 * 3600 * MICROS
    store.remove_expired()
    assert total(store) is None


def test_late_shard_gets_the_same_tombstone_everywhere() -> None:
    here, there, late = make_store(1), make_store(2), make_store(3)
    late.counters.add(b"hits", 7)
    here.counters.add(b"hits", 5)
    exchange_between(here, there)
    there.delete([b"hits"])
    exchange_between(here, there)
    exchange_between(late, here)
    exchange_between(late, there)
    exchange_between(here, there)
    assert here.fingerprint() == there.fingerprint() == late.fingerprint()
    assert [total(store) for store in (here, there, late)] == [None] * 3
    assert late.counters.add(b"hits", 1) == 1
    exchange_between(late, here)
    assert total(here) == b"1"


@pytest.mark.slow
def test_many_superseded_shards_are_replaced_in_batches() -> None:
    store = make_store()
    counts = [(shard_key_of(COUNTER, node, b"hits"), Entry(NOON, node, b"1 0-" + b"0" * 16)) for node in range(1, 1800)]
    store.merge(counts)
    assert total(store) == b"1799"
    store.delete([b"hits"])
    assert total(store) is None
    for _ in range(4):
        store.remove_expired()
    assert all(entry.value is None for _, entry in store.items())


@pytest.mark.slow
def test_growing_number_of_counters_is_kept_from_the_garbage_collector() -> None:
    """Without `gc.freeze`, a full garbage collection over 150,000 counters stalls the node for about 100 ms."""
    store = make_store()
    for number in range(30_000):
        store.counters.add(b"%d" % number, 1)
    assert len(gc.get_objects()) < 10_000, "the objects that a full collection scans"


def test_counter_that_counts_again_is_listed() -> None:
    wall = FakeWallClock()
    here, peer = make_store(1, wall=wall), make_store(2, wall=wall)
    here.listing.sorted.keys_from(b"", 10)
    peer.counters.add(b"online", 1, encode_attributes(NOON + 5 * MICROS))
    exchange_between(here, peer)
    wall.now += 20 * MICROS
    here.counters.add(b"online", 1, encode_attributes(wall.now + 5 * MICROS))
    for _ in range(11):
        wall.now += MICROS
        here.remove_expired()
    here.counters.add(b"online", 1)
    assert here.listing.sorted.keys_from(b"", 10) == [b"online"]


@pytest.mark.parametrize("order", ["write, add, write", "add, write", "write, merge"])
def test_restarted_counter_does_not_return_when_its_new_value_has_expired(order: str) -> None:
    wall = FakeWallClock()
    here, disconnected = make_store(1, wall=wall), make_store(2, wall=wall)

    def restart() -> None:
        wall.now += MICROS
        here.write(b"hits", b"0", encode_attributes(wall.now + 60 * MICROS))

    if order == "write, add, write":
        restart()
        exchange_between(here, disconnected)
    disconnected.counters.add(b"hits", 100)
    if order != "write, merge":
        exchange_between(here, disconnected)
    restart()
    if order == "write, merge":
        here.merge([*disconnected.items()])
    wall.now += MICROS
    disconnected.counters.add(b"hits", 1)
    wall.now += 70 * MICROS
    here.remove_expired()
    exchange_between(here, disconnected)
    assert (total(here), total(disconnected)) == (None, None)
    assert here.fingerprint() == disconnected.fingerprint()


def test_total_that_changes_when_the_plain_value_expires_is_another_version() -> None:
    wall = FakeWallClock()
    store = make_store(wall=wall)
    store.write(b"hits", b"100", expiring(1))
    store.counters.add(b"hits", 5, expiring(2))
    before = store.get(b"hits")
    wall.now += MICROS
    after = store.get(b"hits")
    assert before
    assert after
    assert (before.value, after.value) == (b"105", b"5")
    assert before[:2] != after[:2]


def test_read_finds_a_value_while_a_write_restarts_the_counter(monkeypatch: pytest.MonkeyPatch) -> None:
    store = make_store()
    store.counters.add(b"hits", 5)

    def write_meanwhile() -> int:
        monkeypatch.undo()
        store.put(b"hits", b"0")
        return NOON

    monkeypatch.setattr(store.clock, "wall", write_meanwhile)
    assert total(store) == b"0"


def test_another_type_needs_only_a_type_tag_and_a_function(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(COMBINE, b">", max)
    here, there = make_store(1), make_store(2)
    here.put(b"most", b"4")
    exchange_between(here, there)
    assert [here.counters.add(b"most", number, tag=b">") for number in (3, 9, 5)] == [4, 9, 9]
    assert there.counters.add(b"most", 7, tag=b">") == 7
    exchange_between(here, there)
    assert (total(here, b"most"), total(there, b"most")) == (b"9", b"9")
    with pytest.raises(NotAnInteger):
        here.counters.add(b"most", 1)
    here.put(b"most", b"1")
    assert here.counters.add(b"most", 2) == 3


@pytest.mark.slow
def test_no_increment_is_lost_with_very_many_counters() -> None:
    store = make_store()
    for _ in range(2):
        for number in range(1200):
            store.counters.add(b"%d" % number, 1)
    assert {store.get(b"%d" % number).value for number in range(1200)} == {b"2"}
