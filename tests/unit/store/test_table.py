"""The expiry queue, and the lazy hashing of changed entries into the Merkle tree."""

import struct
import sys
from hashlib import blake2b
from itertools import count
from zlib import crc32

import pytest

from gossip.clock import MICROS
from gossip.store import merkle
from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.entry import Entry
from gossip.store.retention.time_index import ExpiryQueue
from tests.support.fakes import NOON, FakeWallClock, make_store

SECOND = MICROS


def test_key_is_due_at_the_next_whole_second() -> None:
    queue = ExpiryQueue()
    queue.add(b"a", 5 * SECOND)
    queue.add(b"b", 5 * SECOND + 1)
    assert not queue.is_due(5 * SECOND - 1)
    assert queue.take(5 * SECOND - 1, 10) == []
    assert queue.take(5 * SECOND, 10) == [b"a"]
    assert queue.take(6 * SECOND - 1, 10) == []
    assert queue.take(6 * SECOND, 10) == [b"b"]
    assert not queue.is_due(1000 * SECOND)


def test_key_without_deadline_is_never_due() -> None:
    queue = ExpiryQueue()
    queue.add(b"a", 0)
    queue.discard(b"a", 0)
    assert not queue.is_due(2**63)


def test_discarded_key_is_not_due() -> None:
    queue = ExpiryQueue()
    queue.add(b"a", 5 * SECOND)
    queue.add(b"b", 5 * SECOND)
    queue.discard(b"a", 5 * SECOND)
    queue.discard(b"never added", 5 * SECOND)
    queue.discard(b"b", 6 * SECOND)
    assert queue.take(9 * SECOND, 10) == [b"b"]


def test_earliest_deadlines_come_first_up_to_the_limit() -> None:
    queue = ExpiryQueue()
    for second in (9, 3, 6):
        queue.add(b"%d" % second, second * SECOND)
    assert queue.take(9 * SECOND, 2) == [b"3", b"6"]
    assert queue.take(9 * SECOND, 2) == [b"9"]
    assert queue.take(9 * SECOND, 2) == []


def test_postponed_key_is_in_the_queue_once() -> None:
    queue = ExpiryQueue()
    for second in range(10_000, 100_000):
        queue.add(b"a", second * SECOND)
        queue.discard(b"a", second * SECOND)
    queue.add(b"a", 5 * SECOND)
    assert queue.until(2**63, 10) == [b"a"]
    assert queue.take(9 * SECOND, 10) == [b"a"]
    assert queue.until(2**63, 10) == []


STORED = 45_000
ENTRY = Entry(1, 1, b"value", b"")


@pytest.fixture
def hashed(monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """Returns a list that collects the key of each entry that the table hashes."""
    keys: list[bytes] = []

    def fingerprint(key: bytes, entry: Entry) -> int:
        keys.append(key)
        return merkle.fingerprint(key, entry)

    class HashedWrite(merkle.HashedWrite):
        def __init__(self, key: bytes, entry: Entry) -> None:
            keys.append(key)
            super().__init__(key, entry)

    monkeypatch.setattr("gossip.store.table.fingerprint", fingerprint)
    monkeypatch.setattr("gossip.store.table.HashedWrite", HashedWrite)
    return keys


def test_large_value_is_hashed_once_for_many_renewals(hashed: list[bytes]) -> None:
    store = make_store()
    store.write(b"a", b"x" * 1_000_000, encode_attributes(NOON + 60 * MICROS))
    for second in range(61, 161):
        store.set_expiry(b"a", NOON + second * MICROS)
    assert hashed == []
    for second in range(161, 165):
        store.fingerprint()
        store.set_expiry(b"a", NOON + second * MICROS)
    assert hashed == [b"a"]


@pytest.mark.parametrize("length", [65_535, 65_536, 200_000])
def test_large_value_has_the_hashes_that_peers_compute_after_each_change(length: int) -> None:
    store = make_store()
    for change in (
        lambda: store.write(b"a", b"x" * length, encode_attributes(NOON + 60 * MICROS)),
        lambda: store.set_expiry(b"a", NOON + 90 * MICROS),
        lambda: store.set_expiry(b"a", NOON + 30 * MICROS),
        lambda: store.write(b"a", store.get(b"a").value),
        lambda: store.write(b"a", b"y" * length),
    ):
        change()
        stamp, origin, value, attributes = entry = store.get(b"a")
        whole = struct.pack(">QQII", stamp, origin, 1, length) + b"a" + value + attributes
        assert store.table.checksum_of(b"a", entry) == crc32(value)
        assert store.fingerprint() == int.from_bytes(blake2b(whole, digest_size=8).digest())
        assert store.table.checksum_of(b"a", entry) == crc32(value)


@pytest.mark.parametrize("end", ["delete", "overwrite", "expiry"])
def test_renewed_large_value_leaves_the_memory_with_its_entry(end: str) -> None:
    wall, value = FakeWallClock(), bytes(200_000)
    store, references = make_store(wall=wall), sys.getrefcount(value)
    store.write(b"a", value, encode_attributes(NOON + 60 * MICROS))
    store.fingerprint()
    store.set_expiry(b"a", NOON + 90 * MICROS)
    store.fingerprint()
    if end == "expiry":
        wall.now += 91 * MICROS
    elif end == "delete":
        store.delete([b"a"])
    else:
        store.put(b"a", b"small")
    store.fingerprint()
    assert sys.getrefcount(value) == references


def test_replaced_value_is_not_hashed_again_in_a_small_store(hashed: list[bytes]) -> None:
    store = make_store()
    store.put(b"a", b"1")
    store.fingerprint()
    store.put(b"a", b"2")
    store.fingerprint()
    assert hashed == [b"a", b"a"]


def test_few_bytes_of_large_values_wait_to_be_hashed(hashed: list[bytes]) -> None:
    store = make_store()
    for number in range(20):
        store.put(b"%d" % number, b"x")
    for number in range(20):
        store.put(b"%d" % number, b"x" * 1_000_000)
    assert len({*hashed}) >= 16


def test_huge_value_is_hashed_once_for_many_changes(hashed: list[bytes]) -> None:
    store = make_store()
    neighbour = next(key for key in map(b"%d".__mod__, count()) if merkle.leaf_index(key) == merkle.leaf_index(b"a"))
    store.put(neighbour, b"v")
    store.put(b"a", bytes(3 * 2**20))
    store.fingerprint()
    hashed.clear()
    for number in range(5):
        store.put(b"a", bytes(3 * 2**20 + number))
        store.put(neighbour, b"v")
    root = store.fingerprint()
    checks = [store.table.fingerprint_of(key, entry) for key, entry in store.items()]
    assert (hashed.count(b"a"), checks[0] ^ checks[1]) == (1, root)
    assert checks == [merkle.fingerprint(key, entry) for key, entry in store.items()]
    store.delete([b"a"])
    small = merkle.fingerprint(neighbour, store.get_stored(neighbour))
    assert store.fingerprint() == merkle.fingerprint(b"a", store.get_stored(b"a")) ^ small
