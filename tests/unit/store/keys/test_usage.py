"""What fills the map: bytes by prefix, and the largest keys."""

import random

import pytest

from gossip.clock import MICROS
from gossip.store.entries.attributes import encode_attributes
from gossip.store.keys.prefixes import key_prefix
from gossip.store.keys.usage import KeyTotals, LargeKey, measure_usage
from tests.support.fakes import NOON, FakeWallClock, exchange_between, make_store


@pytest.mark.parametrize(
    ("key", "prefix"),
    [
        (b"wp:posts:12", b"wp:posts:"),
        (b"spring:session:sessions:abc", b"spring:session:"),
        (b":1:django.contrib.sessions.cacheabcdef", b":1:django.contrib."),
        (b"PHPREDIS_SESSION:abcdef", b"PHPREDIS_SESSION:"),
        (b"flags/newCheckout/eu", b"flags/newCheckout/"),
        (b"flags/dark-mode", b"flags/"),
        (b"flags/new_checkout.v2", b"flags/"),
        (b"cache/user_4711", b"cache/user_"),
        (b"{user}:1", b"{user}:"),
        (b"user:4711:cart", b"user:"),
        (b"sess:Ab-cdEfg", b"sess:"),
        (b"sess:qwertzuiopasdfghjkl:data", b"sess:"),
        (b"sess:secret:", b"sess:"),
        (b"db1:wp:posts:12", b"db1:wp:posts:"),
        (b"db15:secret", b"db15:"),
        (b"550e8400-e29b-41d4-a716-446655440000", b""),
        (b"secret", b""),
        (b"a" * 60_000 + b":x", b""),
    ],
    ids=lambda text: text[:40].decode(),
)
def test_prefix_holds_no_id(key: bytes, prefix: bytes) -> None:
    assert key_prefix(key) == prefix


def test_usage_counts_live_values_and_each_counter_once() -> None:
    wall = FakeWallClock()
    store, peer = make_store(1, wall=wall), make_store(2, wall=wall)
    store.write(b"cache:a", bytes(100), encode_attributes(flags=0))
    store.put(b"cache:b", bytes(1000))
    store.write(b"cache:expired", bytes(5000), encode_attributes(NOON + MICROS))
    store.put(b"cache:deleted", bytes(5000))
    store.delete([b"cache:deleted"])
    store.counters.add(b"hits:a", 1)
    peer.counters.add(b"hits:a", 1)
    exchange_between(store, peer)
    wall.now += MICROS
    usage = measure_usage(store, top=2)
    assert usage.prefixes == [KeyTotals(b"cache:", 2, 1121, 1007), KeyTotals(b"hits:", 1, 96, 96)]
    assert usage.total == KeyTotals(b"", 3, 1217, 1103)
    assert usage.largest == [LargeKey(1000, b"cache:b", False), LargeKey(100, b"cache:a", True)]


@pytest.mark.slow
def test_large_prefix_is_exact_among_thousands_of_small_ones() -> None:
    store, rng = make_store(), random.Random(1)
    for number in range(5_000):
        store.put(bytes(rng.choices(b"abcdefghijklmnopqrstuvwxyz", k=10)) + b":x", b"")
        store.put(b"big:%04d" % number, bytes(12))
    usage = measure_usage(store)
    assert (usage.prefixes[0], len(usage.prefixes)) == (KeyTotals(b"big:", 5_000, 100_000, 100_000), 20)
    assert usage.total == KeyTotals(b"", 10_000, 160_000, 160_000)
