"""The encoding of hashes and sets."""

import json
import random
from contextlib import suppress

import pytest

from gossip.keyspace.policy import VOLATILE_LRU
from gossip.store.entries.attributes import PERSISTENT, flags_of, is_flushable
from gossip.store.entries.collection import (
    DamagedCollection,
    Fields,
    encoded_bytes,
)
from gossip.store.entries.entry import Entry
from gossip.store.entries.value_types import HASH, MAX_JSON_GROWTH, SET, STRING

ENCODED = b"\x01\0\0\0\x02\0\0\0\x0d" + b"\xf6b\xf71" + b"\xf6a\xf7\xf50\xf51\xf52"


def to_json(entry):
    return json.loads(entry.value_type.to_json(entry.value) or "null")


def entry_of(value, value_type=HASH):
    return Entry(1, 1, value, VOLATILE_LRU.make_attributes(0, value_type))


def awkward_bytes(rng, longest=3):
    return bytes(rng.choices(b"\xf5\xf6\xf7012", k=rng.randint(0, longest)))


def test_format_is_stable():
    assert Fields.of({b"b": b"1", b"a": b"\xf5\xf6\xf7"}).encoded == ENCODED
    assert VOLATILE_LRU.make_attributes(0, SET) == b"\x02\0\x1bapplication/x-gossipcar-set\x06\0\0"


@pytest.mark.parametrize("window_bytes", [1, 3, 7])
def test_field_is_found_and_counted_across_the_windows_of_a_search(window_bytes, monkeypatch):
    monkeypatch.setattr("gossip.store.entries.collection._WINDOW_BYTES", window_bytes)
    names = [b"x" * length for length in range(9)]
    fields = Fields.of({name: b"%d" % len(name) for name in names})
    assert fields.get_many([*names, b"y"]) == [b"0", b"1", b"2", b"3", b"4", b"5", b"6", b"7", b"8", None]
    assert [fields.count_between(9, fields.offset_of(name)) for name in names] == [0, 1, 2, 3, 4, 5, 6, 7, 8]


def test_collection_is_evictable_only_with_a_ttl_and_always_flushable():
    permanent, expiring = (VOLATILE_LRU.make_attributes(expiry, HASH) for expiry in (0, 10**15))
    assert flags_of(permanent) is None
    assert flags_of(expiring) is not None
    assert is_flushable(permanent)
    assert is_flushable(expiring)


@pytest.mark.parametrize("seed", range(5))
def test_fields_behave_like_a_dict(seed):
    rng, fields, model = random.Random(seed), Fields(), {}
    for _ in range(60):
        changed = {awkward_bytes(rng): awkward_bytes(rng) for _ in range(rng.choice([1, 2, 40]))}
        assert fields.get_many([*changed]) == [*map(model.get, changed)]
        if rng.random() < 0.6:
            limit = len(fields.encoded) + encoded_bytes([*changed, *changed.values()])
            fields, model = fields.updated(changed), model | changed
            assert len(fields.encoded) <= limit
        else:
            fields, model = fields.without(changed), {field: model[field] for field in model if field not in changed}
        assert [*fields.items()] == [*model.items()]
        assert len(fields) == len(model)


@pytest.mark.parametrize("value", [b"", b"text", ENCODED[:-1], ENCODED + b"x", b"\x02" + ENCODED[1:], Fields().encoded])
def test_value_without_a_matching_header_is_a_string(value):
    assert entry_of(value).value_type is STRING
    assert to_json(entry_of(value)) is None


def test_encoded_hash_without_the_content_type_is_a_string():
    assert Entry(1, 1, ENCODED, PERSISTENT).value_type is STRING
    assert entry_of(ENCODED).value_type is HASH


def test_damaged_fields_raise_only_damaged_collection():
    rng = random.Random(0)
    for _ in range(300):
        body = awkward_bytes(rng, 12).ljust(4, b"\xf6")
        value = bytes([1, 0, 0, 0, rng.randint(1, 2), 0, 0, 0, len(body)]) + body
        fields, names = Fields(value), [b"", b"0", b"1", b"2"]
        to_json(entry_of(value))
        fields.get_many(names)
        with suppress(DamagedCollection):
            fields.updated({b"0": b""}).without(names).check()


@pytest.mark.parametrize(
    ("value_type", "fields", "expected"),
    [
        (HASH, {b"a": b"1", "é".encode(): b"\xff"}, {"a": "1", "é": {"base64": "/w=="}}),
        (HASH, {b"a": b"1", b"\xff": b"2"}, [["a", "1"], [{"base64": "/w=="}, "2"]]),
        (SET, {b"b": b"", b"\xff": b""}, ["b", {"base64": "/w=="}]),
    ],
)
def test_json_shows_binary_data_in_base64(value_type, fields, expected):
    assert to_json(entry_of(Fields.of(fields).encoded, value_type)) == expected


def test_json_of_the_shortest_binary_fields_stays_within_its_bound():
    encoded = Fields.of({bytes([byte]): b"\xff" for byte in range(128, 240)}).encoded
    assert len(json.dumps(to_json(entry_of(encoded)))) <= MAX_JSON_GROWTH * len(encoded)


@pytest.mark.parametrize("count", [1, 16])
def test_few_samples_of_long_fields_are_distinct_and_reach_each_field(count):
    pairs = {b"%d" % number: bytes(1000 * (number % 2)) for number in range(40)}
    fields, rng = Fields.of(pairs), random.Random(1)
    samples = [dict(fields.sample(count, rng).items()) for _ in range(400 // count)]
    assert {*map(len, samples)} == {count}
    assert {pair for sample in samples for pair in sample.items()} == pairs.items()
