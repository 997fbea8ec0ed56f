"""Parses the arguments of the commands for sorted sets: scores, the options of ZADD, and ranges.

Each function checks in the order of Redis 7.0, so that arguments with several mistakes get Redis' error.
"""

import math
import re
from array import array
from collections.abc import Sequence
from enum import Enum, auto
from itertools import islice
from typing import NamedTuple

from gossip.frontends.redis.commands.arguments import FLOAT, MAX_FLOAT_BYTES, NOT_FLOAT, SYNTAX_ERROR, parse_integer
from gossip.frontends.redis.commands.unsupported import NO_LEXICAL_RANGES
from gossip.frontends.redis.resp.replies import CommandError, Unsupported
from gossip.store.entries.sorted_set import Bound, Range, SortedSet

_IS_NOT_ZERO = re.compile(rb"[+-]?[0.]*[1-9]")
"""Matches a number that has a digit other than 0 before its exponent."""

_ADD_OPTIONS = frozenset((b"NX", b"XX", b"GT", b"LT", b"CH", b"INCR"))


def parse_score(arg: bytes) -> float:
    """Parses a score. Raises CommandError, also for a number that a double would round to infinity or to 0."""
    score = _parse_double(arg, NOT_FLOAT)
    if (not score or math.isinf(score)) and _IS_NOT_ZERO.match(arg):
        raise CommandError(NOT_FLOAT)
    return score


def _parse_bound(arg: bytes) -> Bound:
    """Parses one end of a range, such as `5`, `(5` or `-inf`. Redis takes an empty one for 0, and skips spaces."""
    number = arg.removeprefix(b"(")
    score = _parse_double(number.lstrip(), "ERR min or max is not a float") if number else 0.0
    return Bound(score, is_exclusive=number != arg)


def _parse_double(arg: bytes, error: str) -> float:
    if len(arg) >= MAX_FLOAT_BYTES or not FLOAT.fullmatch(arg):
        raise CommandError(error)
    return float(arg)


def parse_additions(args: Sequence[bytes]) -> tuple[set[bytes], Sequence[float], Sequence[bytes]]:
    """Returns the options of ZADD in upper case, its scores and its members. Raises CommandError."""
    start = next((index for index, arg in enumerate(args) if arg.upper() not in _ADD_OPTIONS), len(args))
    options, scores, members = {*map(bytes.upper, args[:start])}, args[start::2], args[start + 1 :: 2]
    if not members or len(scores) != len(members):
        raise CommandError(SYNTAX_ERROR)
    if {b"NX", b"XX"} <= options:
        raise CommandError("ERR XX and NX options at the same time are not compatible")
    if len(options & {b"NX", b"GT", b"LT"}) > 1:
        raise CommandError("ERR GT, LT, and/or NX options at the same time are not compatible")
    if b"INCR" in options and len(members) > 1:
        raise CommandError("ERR INCR option supports a single increment-element pair")
    return options, array("d", map(parse_score, scores)), members


class By(Enum):
    """The meaning of a range's two ends."""

    RANK = auto()
    SCORE = auto()


class RankQuery(NamedTuple):
    """The members from one rank to another, both included. A negative rank counts from the end."""

    first: int
    last: int
    is_descending: bool = False

    @classmethod
    def parse(cls, first: bytes, last: bytes) -> RankQuery:
        """Returns the ascending query for two arguments. Raises CommandError."""
        return cls(parse_integer(first), parse_integer(last))

    def find(self, members: SortedSet) -> Range:
        """Returns the range of the members. Raises DamagedCollection."""
        whole = members.all().descending() if self.is_descending else members.all()
        first, last = (rank + len(whole) if rank < 0 else rank for rank in (self.first, self.last))
        return whole.part(max(0, first), max(0, last + 1))


class ScoreQuery(NamedTuple):
    """The members from one score to another. Of these, `skipped` are left out, and at most `limit` are taken."""

    low: Bound
    high: Bound
    is_descending: bool = False
    skipped: int = 0
    """A negative number leaves all members out."""
    limit: int = -1
    """A negative number means no limit."""

    @classmethod
    def parse(cls, low: bytes, high: bytes) -> ScoreQuery:
        """Returns the ascending query for two arguments. Raises CommandError."""
        return cls(_parse_bound(low), _parse_bound(high))

    def find(self, members: SortedSet) -> Range:
        """Returns the range of the members. Raises DamagedCollection."""
        found = members.between(self.low, self.high)
        found = found.descending() if self.is_descending else found
        if self.skipped < 0:
            return found.part(0, 0)
        return found.part(self.skipped, len(found) if self.limit < 0 else self.skipped + self.limit)


type Query = RankQuery | ScoreQuery


class RangeSyntax(NamedTuple):
    """The part of a query that the name of a command such as ZREVRANGE gives. None leaves it to an option."""

    by: By | None = None
    is_descending: bool | None = None

    def parse(self, args: Sequence[bytes]) -> tuple[Query, bool]:
        """Returns the query in the arguments after the key, and whether they have WITHSCORES. Raises CommandError."""
        by, is_descending = self
        with_scores, skipped, limit = False, 0, -1
        options = iter(args[2:])
        for option in map(bytes.upper, options):
            if option == b"WITHSCORES":
                with_scores = True
            elif option == b"LIMIT" and len(numbers := [*islice(options, 2)]) == 2:
                skipped, limit = map(parse_integer, numbers)
            elif option == b"REV" and is_descending is None:
                is_descending = True
            elif option == b"BYSCORE" and by is None:
                by = By.SCORE
            elif option == b"BYLEX" and by is None:
                raise Unsupported(NO_LEXICAL_RANGES)
            else:
                raise CommandError(SYNTAX_ERROR)
        if by is By.SCORE:
            low, high = reversed(args[:2]) if is_descending else args[:2]
            return ScoreQuery(_parse_bound(low), _parse_bound(high), bool(is_descending), skipped, limit), with_scores
        if limit != -1:
            raise CommandError(f"{SYNTAX_ERROR}, LIMIT is only supported in combination with either BYSCORE or BYLEX")
        return RankQuery(parse_integer(args[0]), parse_integer(args[1]), bool(is_descending)), with_scores
