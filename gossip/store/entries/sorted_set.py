"""Sorted sets: collections (`collection.py`) whose fields are the members, and whose values are their scores.

A *score* is a double other than NaN. It is stored as the text that Redis 7.0 replies with, so replies need no
conversion. A member's *rank* is the number of members before it.

Invariants:

- In order: by score, and by the members' bytes among equal scores. So a bisection over the encoded bytes finds a score,
  and a range of scores or ranks is one slice.
- No index: a change moves no byte but those of its members, and a sliding window changes only the two ends.
- Damage raises DamagedCollection where an operation meets it. Only a `check` examines each member.
"""

import heapq
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import batched
from operator import gt, lt
from typing import NamedTuple

from gossip.store.entries.collection import (
    FIRST_OFFSET,
    MAX_SEARCHES,
    SPAN_BYTES,
    DamagedCollection,
    Fields,
    LongString,
    Span,
    encode_field,
)

MAX_SCORE_BYTES = len("-1.2345678901234567e-308")

_SCORE_CHARACTERS = b"0123456789.e+-inf"
_SORTED_AT_ONCE = 5_000
"""Number of members in one call of `sorted`, which holds the GIL: a few milliseconds."""
_FIRST_STEP_BYTES = 64

type SortKey = tuple[float, bytes]
"""A score and its member."""


class Bound(NamedTuple):
    """One end of a range of scores."""

    score: float
    is_exclusive: bool


def encode_score(score: float) -> bytes:
    """Returns a score with 17 significant digits, without trailing zeros: `3`, `0.10000000000000001`, `-inf`."""
    return b"%.17g" % score


def _stored_form(score: float) -> bytes:
    return encode_score(score or 0.0)  # Redis stores -0 as 0


def decode_score(text: bytes) -> float:
    """Returns the number of a stored score. Raises DamagedCollection."""
    return decode_scores((text,))[0]


def decode_scores(texts: Sequence[bytes]) -> list[float]:
    """Returns the numbers of stored scores. Raises DamagedCollection."""
    if b"".join(texts).translate(None, _SCORE_CHARACTERS):  # `float` would also take `nan` and line breaks
        raise DamagedCollection
    try:
        return [*map(float, texts)]
    except ValueError:
        raise DamagedCollection from None


@dataclass(frozen=True, slots=True)
class Range:
    """Consecutive members of a sorted set. It shares the encoded sorted set, and is read as `Fields` are."""

    fields: Fields
    start: int
    end: int
    """The offsets of the members in `fields.encoded`."""
    count: int
    is_descending: bool = False

    def __len__(self) -> int:
        return self.count

    @property
    def encoded(self) -> bytes:
        """The whole sorted set, which the range keeps in memory."""
        return self.fields.encoded

    @property
    def size(self) -> int:
        """Bytes of the range's encoded members."""
        return self.end - self.start

    def descending(self) -> Range:
        """Returns the same members, from the highest score to the lowest."""
        return replace(self, is_descending=True)

    def part(self, first: int, stop: int) -> Range:
        """Returns the members from the index `first` up to but not including `stop`. Neither may be negative."""
        stop = min(stop, self.count)
        first = min(first, stop)
        if self.is_descending:
            first, stop = self.count - stop, self.count - first
        start = self._offset_of(first, self.start, 0)
        return Range(self.fields, start, self._offset_of(stop, start, first), stop - first, self.is_descending)

    def _offset_of(self, index: int, known_offset: int, known_index: int) -> int:
        """Returns the offset of a member. Counts from an earlier member or from the end, whichever is nearer."""
        if index - known_index <= self.count - index:
            return self.fields.skip(known_offset, index - known_index)
        return self.fields.skip(self.end, index - self.count)

    def detached(self) -> Range:
        """Returns a copy of a short range, which keeps no large sorted set in memory. Returns a long range itself."""
        if self.size > SPAN_BYTES:
            return self
        fields = Fields.from_parts(self.count, self.encoded[self.start : self.end])
        return Range(fields, FIRST_OFFSET, len(fields.encoded), self.count, self.is_descending)

    def remainder(self) -> Fields:
        """Returns the sorted set without these members."""
        if not self.size:
            return self.fields
        encoded = memoryview(self.encoded)
        return Fields.from_parts(len(self.fields) - self.count, encoded[FIRST_OFFSET : self.start], encoded[self.end :])

    def check(self) -> None:
        """Raises DamagedCollection unless the members have valid scores, and are in order."""
        keys: list[SortKey] = []
        for strings in map(self.fields.strings, self._ascending_spans()):
            keys = [*keys[-1:], *zip(decode_scores(strings[1::2]), strings[::2], strict=True)]
            if not all(map(lt, keys, keys[1:], strict=False)):
                raise DamagedCollection

    # Reading in the range's direction

    def spans(self) -> Iterator[Span]:
        """Yields the spans of the members. Raises DamagedCollection."""
        spans = self._ascending_spans()
        return reversed([*spans]) if self.is_descending else spans

    def _ascending_spans(self) -> Iterator[Span]:
        return self.fields.spans_between(self.start, self.end, self.count)

    def strings(self, span: Span) -> list[bytes]:
        """Returns the members of a span, each followed by its score."""
        strings = self.fields.strings(span)
        if self.is_descending:
            strings[::2], strings[1::2] = strings[-2::-2], strings[::-2]
        return strings

    def names(self) -> Iterator[bytes]:
        """Yields the members. Raises DamagedCollection."""
        for span in self.spans():
            yield from self.strings(span)[::2]

    def long_strings(self, span: Span) -> list[LongString]:
        """Returns the member and the score of a span that is longer than `SPAN_BYTES`, without copying them."""
        return self.fields.long_strings(span)


class SortedSet:
    """Finds the members of an encoded sorted set by score and by rank. Immutable: a change returns new `Fields`."""

    __slots__ = ("_fields",)

    def __init__(self, fields: Fields) -> None:
        self._fields = fields

    def check(self) -> None:
        """Raises DamagedCollection unless each member occurs once, has a score in its stored form, and is in place."""
        self._fields.check()
        self.all().check()
        for span in self._fields.spans():
            texts = self._fields.strings(span)[1::2]
            if [*map(_stored_form, decode_scores(texts))] != texts:
                raise DamagedCollection

    def scores(self, members: Iterable[bytes]) -> dict[bytes, float | None]:
        """Returns the score of each member, with None for each missing member."""
        scores: dict[bytes, float | None] = dict.fromkeys(members)
        scores.update((member, decode_score(text)) for member, text in self._fields.find(scores.keys()))
        return scores

    def rank(self, member: bytes) -> int | None:
        """Returns a member's rank; None if the member is missing."""
        offset = self._fields.offset_of(member)
        return None if offset is None else self._fields.count_between(FIRST_OFFSET, offset)

    def all(self) -> Range:
        """Returns the range of all members."""
        return Range(self._fields, FIRST_OFFSET, len(self._fields.encoded), len(self._fields))

    def between(self, low: Bound, high: Bound) -> Range:
        """Returns the range of the members whose scores are within the bounds."""
        start = self._offset_of_score(low.score, FIRST_OFFSET, skips_equal=low.is_exclusive)
        end = self._offset_of_score(high.score, start, skips_equal=not high.is_exclusive)
        return Range(self._fields, start, end, self._fields.count_between(start, end))

    def _offset_of_score(self, score: float, start: int, skips_equal: bool) -> int:
        """Bisects for a score from the offset `start` on. Decodes no member, so that estimates can afford it."""
        end = len(self._fields.encoded)
        while start < end:
            member_start, member_end = span = self._fields.field_around((start + end) // 2)
            found = decode_score(self._fields.value_in(span))
            precedes = found <= score if skips_equal else found < score
            start, end = (member_end, end) if precedes else (start, member_start)
        return start

    def updated(self, scores: Mapping[bytes, float], existing: Collection[bytes] = ()) -> Fields:
        """Returns the sorted set with these members and scores. `existing` are those of them that it has already."""
        others = self._fields.without(existing)
        count, parts = len(others) + len(scores), SortedSet(others)._merge(_in_order(scores))
        # A few parts are joined with one allocation. Many would take more memory than the growing buffer of a stream.
        return Fields.from_parts(count, *parts) if len(scores) <= MAX_SEARCHES else Fields.from_stream(count, parts)

    def _merge(self, new_keys: Iterable[SortKey]) -> Iterator[bytes | memoryview]:
        """Yields the encoded members, with the new ones between them. `new_keys` must be in order."""
        encoded = memoryview(self._fields.encoded)
        offset, next_key = FIRST_OFFSET, self._key_at(FIRST_OFFSET)
        for key in new_keys:
            if next_key and next_key < key:
                start, offset = offset, self._gallop(partial(gt, key), offset)
                next_key = self._key_at(offset)
                yield encoded[start:offset]
            score, member = key
            yield encode_field(member, _stored_form(score))
        yield encoded[offset:]

    # Searching. `precedes` is true of each member up to some rank, and the result is the offset of the next member.

    def _gallop(self, precedes: Callable[[SortKey], bool], start: int) -> int:
        """Searches from the member at `start` on, in a time that grows with the logarithm of the result's distance."""
        step, end = _FIRST_STEP_BYTES, len(self._fields.encoded)
        while start + step < end:
            (member_start, member_end), key = self._member_around(start + step)
            if not precedes(key):
                return self._bisect(precedes, start, member_start)
            start, step = member_end, 8 * step
        return self._bisect(precedes, start, end)

    def _bisect(self, precedes: Callable[[SortKey], bool], start: int, end: int) -> int:
        """Searches among the members from the offset `start` to the offset `end`."""
        while start < end:
            (member_start, member_end), key = self._member_around((start + end) // 2)
            start, end = (member_end, end) if precedes(key) else (start, member_start)
        return start

    def _key_at(self, offset: int) -> SortKey | None:
        return self._member_around(offset)[1] if offset < len(self._fields.encoded) else None

    def _member_around(self, offset: int) -> tuple[Span, SortKey]:
        span = self._fields.field_around(offset)
        member, *scores = self._fields.strings(span)
        if len(scores) != 1:
            raise DamagedCollection
        return span, (decode_score(scores[0]), member)


def _in_order(scores: Mapping[bytes, float]) -> Iterator[SortKey]:
    """Yields the scores with their members in order. Holds no object for each member."""
    runs = (sorted(sorted(members), key=scores.__getitem__) for members in batched(scores, _SORTED_AT_ONCE))
    return heapq.merge(*(zip(map(scores.__getitem__, run), run, strict=True) for run in runs))
