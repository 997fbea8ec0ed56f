"""Entries come out of the table as they went in, whether it packs them or not."""

import pytest

from gossip.store.entries.entry import Entry
from gossip.store.merkle import fingerprint
from tests.support.fakes import make_store


@pytest.mark.parametrize("value", [None, b"", b"v", bytes(512), bytes(513)], ids=["tombstone", "0", "1", "512", "513"])
def test_entry_is_read_as_it_was_stored(value: bytes | None) -> None:
    for length in (0, 1, 127, 128, 255, 256):
        store, entry = make_store(), Entry(2**63, 2**64 - 1, value, b"\xff" * length)
        store.table.set(b"key", entry)
        assert store.fingerprint() == fingerprint(b"key", entry)  # also packs the entry
        assert store.get_stored(b"key") == entry
        assert store.get_all_stored([b"key", b"other"]) == [*store.items()] == [(b"key", entry)]
        assert store.total_bytes == 3 + len(value or b"") + length


def test_large_value_is_not_copied() -> None:
    store, value = make_store(), bytes(513)
    store.put(b"key", value)
    store.fingerprint()
    assert store.get(b"key").value is value


def test_repeated_key_shares_one_copy_of_its_value() -> None:
    store = make_store()
    store.put(b"key", bytes(500))
    store.fingerprint()
    assert len({id(entry.value) for _, entry in store.get_all_stored([b"key"] * 100)}) == 1
