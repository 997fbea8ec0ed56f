"""Shapes of cache that fill a map, for the tests and the benchmark of what a full map keeps.

A shape is a function that returns the cached value with a number. Equal numbers give equal values.
"""

import hashlib
import random
from collections.abc import Callable
from typing import NamedTuple

HOUR, DAY = 3_600, 86_400

SESSION_TTL, SESSION_BYTES = DAY, 600
"""The TTL and size of the sessions that some shapes resemble."""

_MODELS = (  # noqa: SIM905
    "product category price stock review brand offer image menu banner "
    "search filter order invoice address country rate coupon article author"
).split()


class Value(NamedTuple):
    key: str
    ttl: int
    """In seconds; 0 without a TTL."""
    size: int

    @property
    def command(self) -> tuple[bytes | str | int, ...]:
        """The Redis command that writes the value."""
        return ("SET", self.key, b"v" * self.size, *(("EX", self.ttl) if self.ttl else ()))


type Shape = Callable[[int], Value]


def digest(text: object) -> str:
    """Returns 32 hex digits."""
    return hashlib.md5(str(text).encode()).hexdigest()


def pages(number: int) -> Value:
    return Value(f"page:{number}", HOUR, 5_000)


def pages_without_ttls(number: int) -> Value:
    return pages(number)._replace(ttl=0)


def rows_and_pages(number: int) -> Value:
    return Value(f"row:{number}", HOUR // 2, 1_000) if number % 5 else Value(f"page:{number}", 2 * HOUR, 20_000)


def twenty_kinds(number: int) -> Value:
    """Twenty first words, with five TTLs from 20 minutes to over five hours."""
    return Value(f"{_MODELS[number % 20]}:{number}", 1_200 * 2 ** (number % 5), 2_000)


def five_kinds_with_the_sessions_ttl(number: int) -> Value:
    return Value(f"{_MODELS[number % 5]}:{number}", SESSION_TTL, 2_000)


def countless_first_words(number: int) -> Value:
    word = digest(number)[:10].translate(str.maketrans("0123456789abcdef", "ghijklmnopqrstuv"))
    return Value(f"{word}:{number}", HOUR, 2_000)


def digests_like_sessions(number: int) -> Value:
    return Value(digest(number), SESSION_TTL, SESSION_BYTES)


def random_ttls(number: int) -> Value:
    """TTLs from ten minutes to 30 days, evenly spread over their logarithms."""
    return Value(f"query:{number}", round(600 * (30 * DAY / 600) ** random.Random(number).random()), 2_000)
