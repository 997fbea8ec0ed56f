"""The encoding of sorted sets."""

import json
import math
import random
from contextlib import suppress

import pytest

from gossip.store.entries.collection import DamagedCollection, Fields
from gossip.store.entries.sorted_set import Bound, SortedSet
from gossip.store.entries.value_types import MAX_JSON_GROWTH, SORTED_SET

SCORES = [-math.inf, -1.5, 0.0, 0.1, 1.0, 2.0, 1798532950978.7595, 1e300, math.inf]


def sorted_set(scores):
    return SortedSet(Fields()).updated(scores)


def read(found):
    strings = [string for span in found.spans() for string in found.strings(span)]
    assert len(strings) == 2 * len(found)
    return [*zip(map(float, strings[1::2]), strings[::2], strict=True)]


def test_format_is_stable():
    assert SORTED_SET.content_type == b"application/x-gossipcar-zset"
    assert sorted_set({b"b": -0.0, b"\xf6": math.inf, b"a": 0.0, b"c": 0.1, b"": -1e17}).encoded == (
        b"\x01\0\0\0\x05\0\0\0\x2d\xf6\xf7-1e+17\xf6a\xf70\xf6b\xf70\xf6c\xf70.10000000000000001\xf6\xf51\xf7inf"
    )


@pytest.mark.parametrize("seed", range(5))
def test_sorted_set_behaves_like_a_sorted_list(seed, monkeypatch):
    monkeypatch.setattr("gossip.store.entries.collection.SPAN_BYTES", 100)
    monkeypatch.setattr("gossip.store.entries.collection._SKIP_BYTES", 50)
    monkeypatch.setattr("gossip.store.entries.sorted_set._SORTED_AT_ONCE", 7)
    rng, fields, model = random.Random(seed), Fields(), {}

    def member():
        return bytes(rng.choices(b"\xf4\xf5\xf6\xf7\xf80", k=rng.randint(0, 3))) * rng.choice([1] * 20 + [70])

    for _ in range(30):
        changed = {member(): rng.choice(SCORES) for _ in range(rng.choice([1, 2, 40]))}
        assert SortedSet(fields).scores(changed) == {each: model.get(each) for each in changed}
        fields = SortedSet(fields).updated(changed, existing=changed.keys() & model.keys())
        model |= changed
        members, ordered = SortedSet(fields), sorted((score, each) for each, score in model.items())
        members.check()
        assert read(members.all()) == ordered
        assert members.rank(ordered[(rank := rng.randrange(len(ordered)))][1]) == rank

        low, high = (Bound(rng.choice(SCORES), rng.random() < 0.5) for _ in range(2))
        found = members.between(low, high)
        excluded = [bound.score for bound in (low, high) if bound.is_exclusive]
        expected = [key for key in ordered if low.score <= key[0] <= high.score and key[0] not in excluded]
        if rng.random() < 0.5:
            found, expected = found.descending(), expected[::-1]
        first, stop = (rng.randint(0, len(expected) + 1) for _ in range(2))
        found, expected = found.part(first, stop), expected[first:stop]
        assert read(found) == read(found.detached()) == expected

        fields = found.remainder()
        for _, each in expected:
            del model[each]
        assert fields.encoded == sorted_set(model).encoded


@pytest.mark.parametrize(
    "fields",
    [{b"a": b"2", b"b": b"1"}, {b"b": b"1", b"a": b"1"}, {b"a": b"nan"}, {b"a": b""}, {b"a": b"1\r\n"}, {b"a": b"e"}],
)
def test_wrong_order_and_wrong_scores_are_damage(fields):
    encoded = Fields.of(fields).encoded
    assert (SORTED_SET.is_intact(encoded), SORTED_SET.to_json(encoded)) == (False, None)


@pytest.mark.parametrize("score", [b"1.50", b"+1", b".5", b"1e999", b"-0"])
def test_score_in_another_spelling_is_damage(score):
    assert not SORTED_SET.is_intact(Fields.of({b"a": score}).encoded)


def test_repeated_member_is_damage():
    assert not SORTED_SET.is_intact(Fields.concatenate([sorted_set({b"a": 1}), sorted_set({b"a": 2})]).encoded)


def test_damaged_sorted_set_raises_only_damaged_collection():
    rng, intact = random.Random(0), sorted_set({b"%d" % number: number // 2 for number in range(30)}).encoded
    operations = [
        lambda members: members.scores([b"3", b"17"]),
        lambda members: members.rank(b"29"),
        lambda members: members.updated({b"3": 9.0, b"new": 4.0}, existing=[b"3"]),
        lambda members: members.between(Bound(1, False), Bound(13, True)).part(2, 20).remainder(),
        lambda members: members.all().descending().part(3, 25).detached().check(),
    ]
    for _ in range(300):
        value = bytearray(intact)
        for _ in range(rng.randint(1, 4)):
            value[rng.choice([4, *range(9, len(value))])] = rng.choice(b"\x01\xf5\xf6\xf77n")
        assert SORTED_SET.to_json(bytes(value)) or not SORTED_SET.is_intact(bytes(value))
        for operation in operations:
            with suppress(DamagedCollection):
                operation(SortedSet(Fields(bytes(value))))


def test_json_has_numbers_in_their_shortest_form():
    encoded = sorted_set({b"\xff": -math.inf, b"a": 0.1, b"b": 1798532902622, "é".encode(): 1e300}).encoded
    assert SORTED_SET.to_json(encoded).decode() == (
        '[[{"base64": "/w=="}, "-Infinity"], ["a", 0.1], ["b", 1798532902622], ["é", 1e+300]]'
    )


def test_json_of_the_shortest_members_stays_within_its_bound():
    encoded = sorted_set({bytes([byte]): math.inf for byte in range(128, 240)}).encoded
    assert len(json.loads(shown := SORTED_SET.to_json(encoded))) == 112
    assert len(shown) <= MAX_JSON_GROWTH * len(encoded)
