"""TTL changes never revive a key, overwrite a newer value or drop increments, and a counter has one TTL."""

import pytest

from gossip.clock import MICROS
from gossip.store.counters.pn_counter import COUNTER, shard_key_of
from gossip.store.entries.attributes import PERSISTENT, encode_attributes, replace_expiry
from gossip.store.entries.entry import version_of, write_of
from gossip.store.errors import OutOfRange
from gossip.store.table import StoreLimits
from tests.support.fakes import NOON, FakeWallClock, make_store
from tests.unit.store.retention.ttl_cluster import (
    BEGINNINGS,
    DEL,
    INCR,
    KEY,
    PERSIST,
    TTL_CHANGES,
    Command,
    Stores,
    assert_lasts_until_its_expiry,
    at,
    expire_at,
    run,
    state,
)


@pytest.mark.parametrize("sweep", [False, True])
@pytest.mark.parametrize("seconds", [1, 3, 50, 400])
@pytest.mark.parametrize("beginning", [[("SETEX", 1)], [("SETEX", 1), INCR], [("PUT", 1), INCR], [INCR, ("EXPIRE", 1)]])
def test_increment_of_an_expired_key_starts_a_new_counter(beginning: list[Command], seconds: int, sweep: bool) -> None:
    stores = Stores()
    stores.run_in_turn(*beginning)
    stores.move_to(seconds, sweep)
    run(stores.a, ("EXPIRE", 500), PERSIST)
    assert state(stores.a) is None
    run(stores.a, INCR)
    assert state(stores.a) == (b"1", 0)
    run(stores.a, ("EXPIRE", 500))
    run(stores.b, INCR, ("EXPIRE", 500))
    assert state(stores.a) == (b"1", 500)
    stores.converge()
    assert_lasts_until_its_expiry(stores, (b"2", 500))


@pytest.mark.parametrize("extension", [0.05, 0.8])
def test_counter_keeps_its_count_until_a_slightly_later_expiry(extension: float) -> None:
    stores = Stores()
    stores.move_to(0.1)
    run(stores.a, INCR)
    expire_at(stores.a, at(8.1))
    stores.run_in_turn(("INCRBY", 99))
    expire_at(stores.c, at(8.1 + extension))
    stores.converge()
    stores.move_to(8.099 + extension)
    stores.converge()
    assert stores.states() == {(b"100", 8)}
    stores.move_to(8.1 + extension)
    assert stores.states() == {None}


@pytest.mark.parametrize("beginning", ["value", "counter", "counter on a value", "value with a TTL"])
def test_node_that_missed_a_ttl_change_does_not_bring_the_key_back(beginning: str) -> None:
    stores = Stores()
    stores.run_in_turn(*BEGINNINGS[beginning])
    run(stores.a, ("EXPIRE", 5))
    stores.move_to(400)
    stores.converge()
    assert stores.states() == {None}


def test_increment_of_an_expired_window_does_not_count_in_the_next() -> None:
    stores = Stores()
    stores.run_in_turn(INCR, ("EXPIRE", 5))
    run(stores.c, ("INCRBY", 40))
    late = [*stores.c.items()]
    stores.move_to(5)
    run(stores.a, INCR, ("EXPIRE", 10))
    stores.a.merge(late)
    assert state(stores.a) == (b"1", 10)


def test_ttl_change_does_not_replace_a_value_that_arrives_after_its_increment() -> None:
    stores = Stores()
    run(stores.a, ("SET", 100), INCR)
    stores.b.merge(item for item in stores.a.items() if item[0] != KEY)
    run(stores.b, ("EXPIRE", 60))
    stores.converge()
    assert stores.states() == {(b"101", 0)}


@pytest.mark.parametrize("expiry", [300, 900])
def test_http_renewal_does_not_undo_a_delete(expiry: int) -> None:
    stores = Stores()
    stores.run_in_turn(("PUT", 600))
    run(stores.a, DEL)
    stores.move_to(1)
    assert stores.b.set_expiry(KEY, at(expiry))
    stores.converge()
    assert stores.states() == {None}


@pytest.mark.parametrize("beginning", BEGINNINGS)
def test_ttl_changes_keep_the_version(beginning: str) -> None:
    stores = Stores()
    stores.run_in_turn(*BEGINNINGS[beginning])
    versions = set()
    for change in [("EXPIRE", 600), *TTL_CHANGES, ("EXPIRE", 5)]:
        versions |= {(write_of(entry), version_of(entry)) for store in stores.all if (entry := store.get(KEY))}
        stores.run_in_turn(change)
    assert len(versions) == 1
    stores.run_in_turn(INCR)
    entry = stores.a.get(KEY)
    assert entry
    assert (write_of(entry), version_of(entry)) not in versions


@pytest.mark.parametrize("beginning", [name for name in BEGINNINGS if name.endswith("with a TTL")])
def test_equal_ttl_changes_nothing(beginning: str) -> None:
    stores = Stores()
    stores.run_in_turn(*BEGINNINGS[beginning])
    run(stores.a, ("EXPIRE", 600))
    assert stores.a.fingerprint() == stores.b.fingerprint()


def test_seed_gets_a_ttl_and_still_loses_to_any_write() -> None:
    stores = Stores()
    for store in stores.all:
        store.seed({KEY: (b"7", b"")})
    seed = stores.a.get(KEY)
    run(stores.c, ("SET", 8))
    run(stores.b, INCR)
    stores.move_to(1)
    renewed = stores.a.set_expiry(KEY, at(60)).entry
    assert seed
    assert renewed
    assert write_of(renewed) == write_of(seed)
    stores.deliver(stores.a, [stores.b])
    assert (state(stores.a), state(stores.b)) == ((b"7", 60), (b"8", 60))
    stores.converge()
    assert stores.states() == {(b"8", 0)}


def test_write_of_the_greatest_node_id_can_be_revised() -> None:
    store = make_store(2**64 - 1)
    run(store, ("SET", 7), ("EXPIRE", 60))
    entry = store.get(KEY)
    assert entry
    assert write_of(entry) == (NOON, 2**64 - 1)
    run(store, INCR, ("EXPIRE", 30))
    assert state(store) == (b"8", 30)


@pytest.mark.parametrize("expiry", [300, 900])
@pytest.mark.parametrize("beginning", ["value with a TTL", "counter with a TTL"])
def test_ttl_change_does_not_revive_a_flushed_key(beginning: str, expiry: int) -> None:
    stores = Stores()
    stores.run_in_turn(*BEGINNINGS[beginning])
    stores.move_to(1)
    stores.a.flush_cache()
    stores.move_to(2)
    run(stores.b, ("EXPIRE", expiry))
    stores.deliver(stores.b, [stores.a])
    assert state(stores.a) is None


@pytest.mark.parametrize("beginning", [("SET", 1), INCR])
def test_key_that_gets_a_ttl_is_evicted_as_if_it_was_written_then(beginning: Command) -> None:
    store = make_store(limits=StoreLimits(store_bytes=2_000))

    def fill(keys: int) -> None:
        for _ in range(keys):
            store.write(b"%d" % store.clock.latest, b"v" * 100, encode_attributes(flags=0))

    run(store, beginning)
    fill(50)
    run(store, ("EXPIRE", 60))
    fill(3)
    assert state(store) == (b"1", 60)
    fill(50)
    assert state(store) is None


def test_expired_counter_leaves_one_tombstone() -> None:
    stores = Stores()
    for store in stores.all:
        run(store, INCR)
    stores.converge()
    stores.run_in_turn(("EXPIRE", 1), INCR)
    stores.move_to(31)
    assert [store.entries for store in stores.all] == [1, 1, 1]


def test_renewal_at_each_increment_does_not_send_the_shards_of_other_nodes() -> None:
    stores = Stores()
    stores.move_to(0.1)
    for store in stores.all:
        run(store, INCR)
        expire_at(store, at(60.1))
    stores.converge()
    stores.a.outbox.start(lambda: None)
    for _ in range(100):
        stores.wall.now += 1000
        run(stores.a, INCR)
        expire_at(stores.a, stores.wall.now + 60 * MICROS)
    assert {*stores.a.outbox.take()} == {KEY, shard_key_of(COUNTER, stores.a.node_id, KEY)}


def test_ttl_change_gives_shards_with_their_own_ttl_one_ttl() -> None:
    stores = Stores()
    for store, expiry in zip(stores.all, (1, 10, 20), strict=True):
        store.counters.add(KEY, expiry, encode_attributes(at(expiry)))
    stores.converge()
    stores.move_to(1, sweep=False)
    stores.a.change_attributes(KEY, lambda entry: replace_expiry(entry.attributes, at(20)))
    stores.converge()
    assert_lasts_until_its_expiry(stores, (b"30", 20))


def test_expiry_in_the_past_ends_a_counter() -> None:
    stores = Stores()
    stores.run_in_turn(("SETEX", 60), INCR)
    ended = stores.a.change_attributes(KEY, lambda entry: replace_expiry(entry.attributes, NOON))
    assert ended
    assert ended.entry.value == b"101"
    stores.converge()
    assert stores.states() == {None}


def test_entry_keys_include_the_shards_of_all_nodes() -> None:
    here, there = make_store(1), make_store(2)
    there.counters.add(KEY, 1)
    here.merge(there.items())
    here.counters.add(KEY, 1)
    assert sorted(here.counters.entry_keys(KEY)) == [b"\0+0000000000000001:k", b"\0+0000000000000002:k", b"k"]
    assert there.counters.entry_keys(KEY) == [b"k", b"\0+0000000000000002:k"]


def test_total_that_is_not_accepted_changes_nothing() -> None:
    store = make_store()
    with pytest.raises(OutOfRange):
        store.counters.add(KEY, 11, PERSISTENT, accepts=lambda total: total <= 10)
    assert store.entries == 0
    assert store.counters.add(KEY, 10, PERSISTENT, accepts=lambda total: total <= 10) == 10
    before = store.get(KEY)
    with pytest.raises(OutOfRange):
        store.counters.add(KEY, 1, PERSISTENT, accepts=lambda total: total <= 10)
    assert store.get(KEY) == before


def test_reader_sees_the_total_while_shards_are_rebased(monkeypatch: pytest.MonkeyPatch) -> None:
    stores = Stores()
    for store in stores.all:
        run(store, INCR)
    stores.converge()
    seen = []
    # The store observes a timestamp before each entry changes, so this reads between the changes.
    monkeypatch.setattr(stores.a.clock, "observe", lambda _: seen.append(state(stores.a)))
    run(stores.a, ("EXPIRE", 60))
    assert seen == [(b"3", 0), (b"3", 60), (b"3", 60), (b"3", 60)]


@pytest.mark.parametrize("beginning", [("SET", 1), INCR])
def test_first_ttl_from_a_clock_that_was_ahead_is_corrected(beginning: Command) -> None:
    wall, monotonic = FakeWallClock(), FakeWallClock()
    store, peer = make_store(1, wall=wall, monotonic=monotonic), make_store(2, wall=wall)
    run(store, beginning)
    wall.now = at(3600)
    run(store, ("EXPIRE", 3660))
    wall.now = monotonic.now = at(10)
    store.clock_repair.repair(wall.now)
    peer.merge(store.items())
    assert (state(store), state(peer)) == ((b"1", 70), (b"1", 70))
    wall.now = at(71)
    assert (state(store), state(peer)) == (None, None)
