"""A node counts the keys that it has lately evicted or refused, by their prefixes."""

import random
import uuid

import pytest

from gossip.clock import MICROS
from gossip.store.entries.attributes import encode_attributes
from gossip.store.retention.recent_keys import RecentKeys
from gossip.store.table import StoreLimits
from tests.support.fakes import make_store


def counted(*groups):
    """Returns the counts for groups of (prefix, number of keys)."""
    recent = RecentKeys(lambda: 0)
    for prefix, keys in groups:
        recent.add_all(b"%b%d" % (prefix, number) for number in range(1000, 1000 + keys))
    return recent


def test_keys_are_counted_by_prefix_and_an_unknown_key_among_the_others():
    recent = counted((b"lock:", 2), (b"db1:cache:page:", 5), (b"", 3))
    recent.add(b"")
    assert recent.by_prefix() == [("db1:cache:page:", 5), ("", 3), ("lock:", 2), (None, 1)]


def test_public_counts_name_only_first_words_that_many_keys_share():
    recent = counted((b"user:ann:", 15), (b"user:bob:", 15), (b"carol:", 19), (b"db1::1:views.page.", 25), (b"", 20))
    assert recent.by_first_word() == [("user:", 30), ("db1::1:views.", 25), ("", 20), (None, 19)]


def test_no_id_is_named():
    recent, rng = RecentKeys(lambda: 0), random.Random(1)
    for _ in range(100):
        token = str(uuid.UUID(int=rng.getrandbits(128))).encode()
        recent.add_all([token, b"satoken:login:token:" + token])
    assert dict(recent.by_prefix()) == {"": 100, "satoken:login:": 100}


def test_counts_are_forgotten_after_an_hour():
    now = [0]
    recent = RecentKeys(lambda: now[0])
    recent.add(b"old:1")
    now[0] = 3599 * MICROS
    recent.add_all([b"new:1", b"new:2"])
    assert recent.by_prefix() == [("new:", 2), ("old:", 1)]
    now[0] = 3601 * MICROS
    assert recent.by_prefix() == [("new:", 2)]


@pytest.mark.slow
def test_frequent_prefixes_are_estimated_among_countless_rare_ones():
    recent, rng = RecentKeys(lambda: 0), random.Random(1)
    for _ in range(20_000):
        recent.add_all([b"page:1", bytes(rng.choices(b"abcdefghijklmnopqrstuvwxyz", k=8)) + b":1"])
    first, *rare, others = recent.by_prefix()
    assert (first, others) == (("page:", pytest.approx(20_000, 0.1)), (None, pytest.approx(20_000, 0.1)))
    assert len(rare) == 9


@pytest.mark.parametrize(("prefixes", "sessions"), [((), 3), ((b"page:",), 3), ((b"page:", b"sess:"), 0)])
def test_store_counts_only_the_evicted_sessions_as_sessions(prefixes, sessions):
    store = make_store(1, StoreLimits(store_bytes=100_000), cache_prefixes=prefixes)
    attributes = encode_attributes(store.clock.wall() + 3600 * MICROS, flags=0)
    for prefix, keys in (b"page:", 20), (b"sess:", 12):
        for number in range(keys):
            store.write(b"%b%d" % (prefix, number), bytes(10_000), attributes)
    assert store.census.evicted.by_prefix() == [("page:", 20), ("sess:", 3)]
    assert store.census.evicted_sessions == sessions
    assert ("evicted 3 sessions " in store.census.early_eviction_warning) == bool(sessions)


def test_one_key_makes_no_word_public_however_often_it_counts():
    recent = RecentKeys(lambda: 1)
    recent.add_all([b"alice:cart"] * 100)
    assert (recent.by_prefix(), recent.by_first_word()) == ([("alice:", 100)], [(None, 100)])
