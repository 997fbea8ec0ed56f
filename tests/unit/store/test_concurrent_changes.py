"""The table in `docs/internals/mechanisms.md#concurrent-changes`: two nodes change one key, and then sync."""

from itertools import count

import pytest

from gossip.clock import MICROS
from gossip.store.counters.pn_counter import DERIVED_ORIGIN
from gossip.store.entries.attributes import encode_attributes, replace_expiry
from gossip.store.table import StoreLimits
from tests.support.fakes import NOON, FakeWallClock, make_protocol, make_store, over_the_wire

KEY = b"key"


def evictable(ttl):
    return encode_attributes(NOON + ttl * MICROS, flags=0)


def set_ttl(ttl):
    return lambda store: store.change_attributes(KEY, lambda old: replace_expiry(old.attributes, NOON + ttl * MICROS))


def evict(store):
    numbers = count()
    while store.get(KEY):
        store.write(b"other %d" % next(numbers), b"", evictable(1000))


def fold(store):
    """A fold gets its timestamp before it reserves the key, and so before any change that it doesn't include."""
    store.write_at(NOON + MICROS, DERIVED_ORIGIN, {KEY: store.counters.plan_fold(KEY)})


CHANGES = {
    "write 5": lambda store: store.write(KEY, b"5", evictable(200)),
    "write 6": lambda store: store.write(KEY, b"6", evictable(200)),
    "delete": lambda store: store.delete([KEY]),
    "increment": lambda store: store.counters.add(KEY, 1),
    "TTL 30": set_ttl(30),
    "TTL 50": set_ttl(50),
    "TTL 300": set_ttl(300),
    "TTL 400": set_ttl(400),
    "eviction": evict,
    "fold": fold,
}


def result_of(earlier, later):
    """Returns the (value, TTL) at both nodes, for a counter that had the total 10 and a TTL of 100 s."""
    wall = FakeWallClock()
    former, *stores = (make_store(node_id, StoreLimits(store_bytes=5000), wall) for node_id in (3, 1, 2))
    former.write(KEY, b"9", evictable(100))
    former.counters.add(KEY, 1)
    for number in range(10):  # or the key would be the next to be evicted again
        former.write(b"old %d" % number, bytes(100), evictable(1000))
    for store, change in zip(stores, (earlier, later), strict=True):
        store.merge(former.items())
        wall.now += 2 * MICROS
        CHANGES[change](store)
    first, second = map(make_protocol, stores)
    first.sync_with(over_the_wire(second))
    assert second.sync_with(over_the_wire(first)).in_sync
    entry = stores[0].get(KEY)
    return entry and (int(entry.value), (entry.expires_at - NOON) // MICROS)


@pytest.mark.parametrize(
    ("earlier", "later", "result"),
    [("write 5", "write 6", (6, 200)), ("write 5", "delete", None), ("delete", "write 5", (5, 200))],
)
def test_later_write_or_delete_wins(earlier, later, result):
    assert result_of(earlier, later) == result


@pytest.mark.parametrize(
    ("one", "other", "result"),
    [
        *(("write 5", other, (5, 200)) for other in ("increment", "TTL 50", "TTL 300", "eviction", "fold")),
        *(("delete", other, None) for other in ("delete", "increment", "TTL 50", "TTL 300", "eviction", "fold")),
        ("increment", "increment", (12, 100)),
        ("increment", "TTL 50", (11, 50)),
        ("increment", "TTL 300", (11, 300)),
        ("increment", "eviction", (11, 100)),
        ("TTL 300", "TTL 400", (10, 400)),
        ("TTL 30", "TTL 50", (10, 50)),
        ("TTL 50", "TTL 300", (10, 50)),
        ("TTL 300", "eviction", (10, 300)),
        ("eviction", "eviction", None),
        ("eviction", "fold", None),
    ],
)
def test_result_does_not_depend_on_which_change_is_later(one, other, result):
    assert (result_of(one, other), result_of(other, one)) == (result, result)
