"""Deltas: describe a value by the ranges that it shares with an earlier value, its *base*, and the bytes between them.

The functions work on any bytes, and have no state. `docs/internals/protocol.md` specifies the encoding.

Invariants:

- Exact or refused: a delta has the length and the CRC-32 of its result, so a wrong base or a damaged delta raises.
- Ordered ranges: the copied ranges follow each other in the base. So a result is no longer than its base and its delta
  together. Bytes that have moved are sent again.
- Bounded work: making a delta reads both values a few times at most, and takes at most `MAX_SPLITS` splits.
"""

import struct
from collections.abc import Iterator
from typing import NamedTuple
from zlib import crc32

from gossip.container.allocator import join_next_version

MIN_BASE_BYTES = 8 * 1024
"""A shorter value is sent whole, which takes no more CPU than a delta."""

MAX_SPLITS, _BYTES_PER_SPLIT = 1_024, 1_024
"""A comparison splits the values at most this often, and once per this many bytes. A split takes about 20 µs, and each
changed place needs one or two."""

_SEARCHED_BYTES_PER_SPLIT = 4_096
"""A comparison may search the whole base once, and this many bytes for each split that it may take."""

_NEEDLE_BYTES = 2_048, 256, 32
"""The lengths of the samples that are searched for in the base. A long one is unique even in repetitive data, and a
short one fits between changes that are close together."""

_NEAR_BYTES = 2_048
"""A sample is first searched for within this distance of its expected place."""

_MIN_SPLIT_BYTES = 128
_COMPARED_BYTES = 65_536, 4_096, 256, 16, 1

_HEAD = struct.Struct(">II")  # length and CRC-32 of the result
_STEP = struct.Struct(">III")  # number of new bytes, which follow; then the offset and length of a range of the base


class BadDelta(Exception):
    """A delta is damaged, is meant for another base, or has too long a result."""


class _Part(NamedTuple):
    """A range of the base, and the range of the new value that has taken its place."""

    base_start: int
    base_end: int
    start: int
    end: int


def make_delta(base: bytes, value: bytes) -> bytes | None:
    """Returns a delta from which `apply_delta` rebuilds `value`; None if it would have over half of its bytes."""
    view, position = memoryview(value), 0
    chunks: list[bytes | memoryview] = []
    for base_start, base_end, start, end in _shared_parts(base, value):
        chunks += _STEP.pack(start - position, base_start, base_end - base_start), view[position:start]
        position = end
    if position < len(value):
        chunks += _STEP.pack(len(value) - position, len(base), 0), view[position:]
    if _HEAD.size + sum(map(len, chunks)) > len(value) // 2:
        return None
    return b"".join((_HEAD.pack(len(value), crc32(value)), *chunks))


def unchanged_delta(length: int, checksum: int) -> bytes:
    """Returns the delta that gives a value with this length and CRC-32 from itself."""
    return _HEAD.pack(length, checksum) + _STEP.pack(0, 0, length)


def apply_delta(base: bytes, delta: bytes, max_bytes: int) -> bytes:
    """Returns the value that a delta describes. Raises BadDelta, for over `max_bytes` before it copies anything."""
    old, new = memoryview(base), memoryview(delta)
    chunks: list[memoryview] = []
    position, base_end = _HEAD.size, 0
    try:
        length, _ = _HEAD.unpack_from(delta)
        while position < len(delta):
            added, offset, copied = _STEP.unpack_from(delta, position)
            position += _STEP.size + added
            if position > len(delta) or offset < base_end or offset + copied > len(base):
                raise BadDelta("a range is out of bounds or out of order")
            base_end = offset + copied
            chunks += new[position - added : position], old[offset:base_end]
    except struct.error:
        raise BadDelta("it is cut off") from None
    if length > max_bytes or length != sum(map(len, chunks)):
        raise BadDelta("its result is too long, or has the wrong length")
    is_unchanged = len(chunks) == 2 and len(chunks[1]) == length == len(base)  # saves a copy
    value = base if is_unchanged else join_next_version(chunks)
    if not is_result(length, crc32(value), delta):
        raise BadDelta("its result has the wrong checksum")
    return value


def is_result(length: int, checksum: int, delta: bytes) -> bool:
    """Whether a delta states this length and this CRC-32 for its result."""
    return delta.startswith(_HEAD.pack(length, checksum))


def _shared_parts(base: bytes, value: bytes) -> list[_Part]:
    """Returns parts in which both values have the same bytes, in order. No part continues the one before it."""
    joined: list[_Part] = []
    for part in sorted(_Comparison(base, value).equal_parts()):
        if joined and (joined[-1].base_end, joined[-1].end) == (part.base_start, part.start):
            joined[-1] = joined[-1]._replace(base_end=part.base_end, end=part.end)
        else:
            joined.append(part)
    return joined


class _Comparison:
    """Divide and conquer: takes the equal bytes from both ends of a part, and splits the rest where a sample matches.

    Python code runs once per changed place. The bytes between those are only passed to `memcmp` and `bytes.find`.
    """

    def __init__(self, base: bytes, value: bytes) -> None:
        self._base = base
        self._value = memoryview(value)
        self._splits_left = min(MAX_SPLITS, 8 + len(value) // _BYTES_PER_SPLIT)
        self._search_bytes_left = len(base) + _SEARCHED_BYTES_PER_SPLIT * self._splits_left

    def equal_parts(self) -> Iterator[_Part]:
        """Yields parts with equal bytes, unordered. They are not empty, and neither overlap nor cross."""
        parts = [_Part(0, len(self._base), 0, len(self._value))]
        for base_start, base_end, start, end in parts:  # breadth first, so that only short parts remain unsplit
            if head := self._equal_head(base_start, start, min(base_end - base_start, end - start)):
                yield _Part(base_start, base_start + head, start, start + head)
                base_start, start = base_start + head, start + head
            if tail := self._equal_tail(base_end, end, min(base_end - base_start, end - start)):
                yield _Part(base_end - tail, base_end, end - tail, end)
                base_end, end = base_end - tail, end - tail
            if split := self._find_split(_Part(base_start, base_end, start, end)):
                base_middle, middle = split
                parts += _Part(base_start, base_middle, start, middle), _Part(base_middle, base_end, middle, end)

    def _equal_head(self, base_start: int, start: int, limit: int) -> int:
        """Returns the number of equal bytes from these offsets on, up to `limit`."""
        starts_with, value, count = self._base.startswith, self._value[start:], 0
        for step in _COMPARED_BYTES:
            while count + step <= limit and starts_with(value[count : count + step], base_start + count):
                count += step
        return count

    def _equal_tail(self, base_end: int, end: int, limit: int) -> int:
        """Returns the number of equal bytes before these offsets, up to `limit`."""
        ends_with, value, count = self._base.endswith, self._value, 0
        for step in _COMPARED_BYTES:
            while count + step <= limit and ends_with(value[end - count - step : end - count], 0, base_end - count):
                count += step
        return count

    def _find_split(self, part: _Part) -> tuple[int, int] | None:
        """Returns an offset in the base and one in the value from which some bytes of the part are equal, if any."""
        base_bytes, new_bytes = part.base_end - part.base_start, part.end - part.start
        shorter = min(base_bytes, new_bytes)
        if shorter < _MIN_SPLIT_BYTES or not self._splits_left:
            return None
        self._splits_left -= 1
        lengths = [length for length in _NEEDLE_BYTES if 4 * length <= shorter]
        middle = new_bytes // 2
        near = [(middle, length, _NEAR_BYTES + abs(base_bytes - new_bytes)) for length in lengths]
        # The middle may be new, or far from its old place. The shorter range is likely to match at one of its ends.
        anywhere = [(at, lengths[-2:][0], base_bytes) for at in (shorter // 4, new_bytes - shorter // 4)]
        for at, length, distance in near + anywhere:
            if (found := self._search(part, at, length, distance)) >= 0:
                return found, part.start + at
        return None

    def _search(self, part: _Part, at: int, length: int, distance: int) -> int:
        """Returns an offset in the part's base that has the `length` bytes from `at` in its new range; or else -1.

        Looks up to `distance` bytes around the same place.
        """
        needle, expected = self._value[part.start + at : part.start + at + length], part.base_start + at
        # In a run of equal bytes, `find` would match too early.
        if self._base.startswith(needle, expected, part.base_end):
            return expected
        first, last = max(part.base_start, expected - distance), min(part.base_end, expected + distance + length)
        if not 0 < last - first <= self._search_bytes_left:
            return -1
        found = self._base.find(needle, first, last)
        self._search_bytes_left -= (last if found < 0 else found) - first
        return found
