"""A counter that starts again after a flush, an eviction or tombstone GC keeps its increments."""

import pytest

from gossip.store.entry import Entry
from gossip.store.store import Store
from gossip.store.tombstones import encode_watermark
from tests.support.fakes import exchange_between
from tests.unit.store.ttl_cluster import INCR, KEY, Stores, at, run


def push(source: Store, *targets: Store) -> None:
    """Delivers the eviction watermark and the key's entries to the targets, without a sweep, as a push does."""
    source.flush_counters()
    for target in targets:
        target.cache.adopt_watermark(source.cache.watermark, 0, source.clock.latest)
        target.merge(source.get_all_stored(source.entry_keys(KEY)))


@pytest.mark.parametrize("idle_seconds", [1, 2 * 86_400])
def test_increment_after_a_flush_counts_at_a_node_that_has_not_swept(idle_seconds: int) -> None:
    stores = Stores()
    stores.run_in_turn(INCR, ("EXPIRE", 500_000), INCR)
    stores.move_to(idle_seconds)
    stores.a.flush_cache()
    stores.a.remove_expired()
    run(stores.a, INCR)
    push(stores.a, stores.b, stores.c)
    stores.converge()
    assert stores.states() == {(b"1", 0)}


def test_flushed_count_does_not_return_with_a_racing_increment() -> None:
    stores = Stores()
    run(stores.b, ("INCRBY", 500), ("EXPIRE", 60))
    stores.converge()
    stores.move_to(1)
    run(stores.b, INCR)
    stores.move_to(1.01)
    stores.a.flush_cache()
    stores.a.remove_expired()
    run(stores.a, INCR, ("EXPIRE", 61))
    push(stores.b, stores.a)
    push(stores.a, stores.b, stores.c)
    stores.converge()
    assert stores.states() == {(b"1", 61)}


def test_node_that_missed_the_first_ttl_does_not_bring_a_flushed_counter_back() -> None:
    stores = Stores()
    stores.run_in_turn(INCR, INCR)
    run(stores.a, ("EXPIRE", 60))
    stores.move_to(1)
    stores.a.flush_cache()
    stores.move_to(3)
    for other in (stores.b, stores.c):
        exchange_between(stores.a, other)
    stores.converge()
    assert stores.states() == {None}


def shed_after_two_windows() -> Stores:
    """Returns stores that all hold the tombstone of a counter's second window, which only the first store has shed."""
    stores = Stores()
    for start in (0, 10):
        stores.run_in_turn(INCR, ("EXPIRE", start + 5))
        stores.move_to(start + 10)
    watermark = Entry(stores.a.clock.issue(), stores.a.node_id, None, encode_watermark(at(15)))
    stores.a.merge([(stores.a.tombstones.leftovers.watermark_key, watermark)])
    stores.a.remove_expired()
    assert stores.a.get_stored(KEY) is None
    return stores


def test_shed_tombstone_that_is_still_stored_does_not_reset_the_next_window() -> None:
    stores = shed_after_two_windows()
    run(stores.a, INCR, ("EXPIRE", 30))
    for other in (stores.b, stores.c):
        other.merge(stores.a.get_all_stored([stores.a.tombstones.leftovers.watermark_key]))
    push(stores.a, stores.b, stores.c)
    stores.converge()
    assert stores.states() == {(b"1", 30)}


def test_shed_tombstone_of_a_peer_does_not_reset_the_next_window() -> None:
    stores = shed_after_two_windows()
    run(stores.a, INCR, ("EXPIRE", 30))
    push(stores.b, stores.a)
    for other in (stores.b, stores.c):
        other.merge([*stores.a.items()])
    stores.converge()
    assert stores.states() == {(b"1", 30)}
