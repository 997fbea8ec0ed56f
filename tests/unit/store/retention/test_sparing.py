"""A full map spares the keys that are named like sessions, while they take less than half of it."""

import pytest

from gossip.clock import MICROS
from gossip.store.entries.attributes import encode_attributes
from gossip.store.table import StoreLimits
from tests.support.fakes import FakeWallClock, exchange_between, make_store

CACHED = encode_attributes(flags=0)
SMALL = StoreLimits(store_bytes=100_000)
"""Room for 100 values of `write`."""


def write(store, prefix, count, attributes=CACHED):
    """Writes values that take 999 bytes each, and returns their keys."""
    keys = [b"%b%03d" % (prefix, number) for number in range(count)]
    for key in keys:
        store.clock.wall.now += 1_000
        store.write(key, bytes(999 - len(key) - len(attributes)), attributes)
    return keys


def kept(store, keys):
    return [key for key in keys if store.get(key)]


@pytest.mark.parametrize(("count", "left"), [(1, 1), (50, 50), (52, 50), (90, 50)])
def test_growing_cache_evicts_only_the_oldest_sessions_beyond_half_of_the_map(count, left):
    store = make_store(1, SMALL)
    sessions = write(store, b"sess:", count)
    pages = write(store, b"page:", 300)
    assert (kept(store, sessions), kept(store, pages[-48:])) == (sessions[-left:], pages[-48:])


def test_map_full_of_sessions_takes_new_sessions_and_cache_entries():
    store = make_store(1, SMALL)
    sessions = write(store, b"sess:", 150)
    store.cache.touch(sessions[50])
    pages = write(store, b"page:", 10)
    assert (kept(store, sessions), kept(store, pages)) == ([sessions[50], *sessions[62:]], pages)  # two go at once


@pytest.mark.parametrize("settings", [{"eviction_policy": "allkeys-lru"}, {"cache_prefixes": (b"page:",)}])
def test_other_settings_evict_in_plain_lru_order(settings):
    store = make_store(1, SMALL, **settings)
    sessions = write(store, b"sess:", 10)
    write(store, b"page:", 100)
    assert (kept(store, sessions), store.cache.sparing.fill) == ([], 0)


def test_other_cache_entries_keep_a_tenth_of_the_map_beside_unevictable_values():
    store = make_store(1, SMALL)
    write(store, b"flags/", 60, attributes=b"")
    sessions = write(store, b"sess:", 39)
    locks = write(store, b"lock:", 50)
    assert (kept(store, sessions), kept(store, locks)) == (sessions[9:], locks[40:])


@pytest.mark.parametrize("pages", [0, 1, 5])
@pytest.mark.parametrize(("size", "reports"), [(59_000, [b"report"]), (70_000, [])])
def test_large_value_evicts_no_session_within_their_room(size, reports, pages):
    store = make_store(1, SMALL)
    sessions = write(store, b"sess:", 40)
    write(store, b"page:", pages)
    store.write(b"report", bytes(size), CACHED)
    store.cache.make_room()
    assert (kept(store, [b"report"]), kept(store, sessions)) == (reports, sessions)


def test_sessions_get_half_of_the_little_that_unevictable_values_leave():
    store = make_store(1, SMALL)
    write(store, b"flags/", 90, attributes=b"")
    sessions = write(store, b"sess:", 4)
    write(store, b"page:", 50)
    assert kept(store, sessions) == sessions


def test_sessions_stay_evictable_so_unevictable_values_may_fill_the_map():
    store = make_store(1, SMALL)
    sessions = write(store, b"sess:", 40)
    flags = write(store, b"flags/", 100, attributes=b"")
    assert (kept(store, sessions), kept(store, flags)) == ([], flags)


def make_pair():
    wall = FakeWallClock()
    here, there = make_store(1, SMALL, wall), make_store(2, SMALL, wall)
    sessions = write(here, b"sess:", 40)
    exchange_between(here, there)
    return here, there, sessions


def test_peer_evicts_the_same_entries_and_gets_no_session_again():
    here, there, sessions = make_pair()
    old_pages = write(here, b"old:", 50)
    exchange_between(here, there)
    there.cache.touch(old_pages[7])
    pages = write(here, b"page:", 40)
    exchange_between(here, there)
    exchange_between(here, there)
    assert here.fingerprint() == there.fingerprint()
    assert kept(there, sessions + old_pages[:20] + pages) == [*sessions, old_pages[7], *pages]
    assert {there.get(key).attributes for key in sessions} == {CACHED}


def test_flush_deletes_spared_sessions_at_all_nodes():
    here, there, sessions = make_pair()
    write(here, b"page:", 100)
    exchange_between(here, there)
    there.cache.touch(sessions[0])
    here.flush_cache()
    exchange_between(here, there)
    assert (kept(here, sessions), kept(there, sessions)) == ([], [])


def test_read_in_a_partition_brings_back_no_value_whose_successor_was_evicted():
    here, there, sessions = make_pair()
    (page,) = write(here, b"price:", 1)
    exchange_between(here, there)
    write(here, b"price:", 1)
    write(here, b"page:", 100)
    here.clock.wall.now += 60 * MICROS
    there.cache.touch(page)
    exchange_between(here, there)
    exchange_between(here, there)
    assert [kept(store, [page, *sessions]) for store in (here, there)] == [sessions] * 2


@pytest.mark.parametrize(("sessions", "warns"), [(0, False), (40, False), (60, True)])
def test_node_warns_of_log_outs_only_if_it_has_evicted_a_session(sessions, warns):
    store = make_store(1, SMALL)
    with_ttl = encode_attributes(store.clock.wall() + 3600 * MICROS, flags=0)
    write(store, b"sess:", sessions, with_ttl)
    write(store, b"page:", 100 + 10, with_ttl)
    assert bool(store.census.early_eviction_warning) is warns
