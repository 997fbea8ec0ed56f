"""Deltas rebuild a value exactly or not at all, and are short for the changes that commands make."""

import random
import struct
import tracemalloc
from contextlib import suppress
from zlib import crc32

import pytest

from gossip.store.entries.collection import Fields
from gossip.sync.wire import delta as deltas
from gossip.sync.wire.delta import BadDelta, apply_delta, make_delta

LIMIT = 2**24


def random_value(rng, length):
    """Returns random bytes, or repetitive ones."""
    pattern = rng.randbytes(rng.choice((1, 2, 7, 300, length or 1)))
    return (pattern * (length // len(pattern) + 1))[:length]


def changed(rng, value):
    """Returns the value after some insertions, deletions, replacements and moves."""
    for _ in range(rng.choice((0, 1, 1, 2, 5, 30))):
        start = rng.choice((0, len(value), rng.randint(0, len(value))))
        end = start + rng.choice((0, 1, 40, rng.randint(0, len(value) // 4)))
        removed, value = value[start:end], value[:start] + value[end:]
        at = rng.choice((start, rng.randint(0, len(value))))
        value = value[:at] + rng.choice((b"", removed, random_value(rng, rng.randint(1, 200)))) + value[at:]
    return value


def random_deltas(count):
    """Yields (rng, base, value, delta) for those of `count` seeded changes that have a delta."""
    for rng in map(random.Random, range(count)):
        base = random_value(rng, rng.choice((0, 30, 500, 9_000, 9_000, 70_000)))
        value = changed(rng, base)
        if delta := make_delta(base, value):
            yield rng, base, value, delta


@pytest.mark.slow
def test_random_changes_of_random_values_are_rebuilt_exactly(is_full_run):
    count, rebuilt = 20_000 if is_full_run else 500, 0
    for _, base, value, delta in random_deltas(count):
        assert apply_delta(base, delta, len(value)) == value
        assert len(delta) <= len(value) // 2
        rebuilt += 1
    assert rebuilt > count // 2


def damaged(rng, data):
    at = rng.randrange(len(data))
    flipped = data[:at] + bytes([data[at] ^ 1 << rng.randrange(8)]) + data[at + 1 :]
    return rng.choice((flipped, flipped, data[:at], data[:at] + data[at + 1 :], data + rng.randbytes(12)))


@pytest.mark.slow
def test_damaged_delta_or_base_gives_no_wrong_value(is_full_run):
    tried = refused = 0
    for rng, base, value, delta in random_deltas(5_000 if is_full_run else 300):
        for arguments in [(base, damaged(rng, delta)) for _ in range(8)] + [(damaged(rng, base), delta)]:
            tried, refused = tried + 1, refused + 1
            with suppress(BadDelta):
                assert apply_delta(*arguments, LIMIT) == value  # the damage may be in bytes that don't matter
                refused -= 1
    assert refused > 0.9 * tried


def encoded(result, *steps):
    """Returns a delta with the head for `result`, and with steps of (new bytes, offset, length)."""
    body = b"".join(struct.pack(">III", len(new), offset, length) + new for new, offset, length in steps)
    return struct.pack(">II", len(result), crc32(result)) + body


@pytest.mark.parametrize(
    "delta",
    [
        b"",
        encoded(b"abcabc", (b"", 0, 3), (b"", 0, 3)),
        encoded(b"defabc", (b"", 3, 3), (b"", 0, 3)),
        encoded(b"ef", (b"", 4, 3)),
        encoded(b"abcx", (b"", 0, 3), (b"xy", 3, 0))[:-1],
        encoded(b"abcd", (b"", 0, 3)),
        encoded(b"abd", (b"", 0, 3)),
    ],
    ids=["empty", "repeated", "out of order", "beyond the base", "cut off", "wrong length", "wrong checksum"],
)
def test_invalid_delta_is_refused(delta):
    with pytest.raises(BadDelta):
        apply_delta(b"abcdef", delta, LIMIT)


def test_result_above_the_limit_takes_no_memory():
    base = bytes(2**20)
    delta = make_delta(base, base + b"x")
    tracemalloc.start()
    try:
        with pytest.raises(BadDelta):
            apply_delta(base, delta, len(base))
        assert tracemalloc.get_traced_memory()[1] < 100_000
    finally:
        tracemalloc.stop()


CHANGES = {
    "none": (lambda members: members, 0),
    "append": (lambda members: [*members, b"new"], 0),
    "both ends": (lambda members: [*members[3:], b"new"], 0),
    "trim to a third": (lambda members: [*members[2_000:], b"new"], 0),
    "move": (lambda members: [*members[:400], members[2_500], *members[400:2_500], *members[2_501:]], 1),
    "thirty places": (lambda members: [member for at, member in enumerate(members) if at % 100 != 50], 4),
}
RANDOM_DIGITS = random.Random(1).randbytes(18 * 3_000).hex().encode()
MEMBERS = {
    "random": [RANDOM_DIGITS[at : at + 36] for at in range(0, 108_000, 36)],
    "numbered": [b"application:cache:user-profile:%d" % number for number in range(3_000)],
    "nearly equal": [b"%04d" % number + b"x" * 300 for number in range(3_000)],
}


@pytest.mark.parametrize("kind", MEMBERS)
@pytest.mark.parametrize("name", CHANGES)
def test_delta_of_a_collection_has_little_more_than_the_changed_members(name, kind):
    (change, allowed_members), members = CHANGES[name], MEMBERS[kind]
    base, value = (Fields.of(dict.fromkeys(each, b"")).encoded for each in (members, change(members)))
    delta = make_delta(base, value)
    assert apply_delta(base, delta, LIMIT) == value
    assert len(delta) <= 100 + allowed_members * (len(members[0]) + 100)


def test_unrelated_value_has_no_delta():
    rng = random.Random(1)
    assert make_delta(rng.randbytes(100_000), rng.randbytes(100_000)) is None


def test_value_with_changes_everywhere_is_given_up_after_few_searches(monkeypatch):
    searches, search = [], deltas._Comparison._search
    monkeypatch.setattr(deltas._Comparison, "_search", lambda *arguments: searches.append(1) or search(*arguments))
    assert make_delta(bytes(200_000), (bytes(49) + b"x") * 4_000) is None
    assert len(searches) <= 1_000
