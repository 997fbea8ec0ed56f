"""Patterns for names of channels, with the rules of Redis.

`*` matches any bytes, `?` any one byte, `[abc]` and `[a-z]` one of these bytes, `[^abc]` any other one. A backslash
makes the next byte stand for itself.
"""

import re
import sys
from collections import Counter
from collections.abc import Iterator
from itertools import groupby
from typing import TypeVar

K = TypeVar("K")
V = TypeVar("V")

MAX_PATTERNS, MAX_PATTERN_BYTES = 2_000, 128 * 1024
"""Distinct patterns in an index, and their length together. This bounds its memory to about 4 MiB."""

MAX_SEARCHED_BYTES = 2 * 1024
"""Bytes between the first and the last star, in all patterns of an index together. Only these parts are searched for in
a name, which takes up to the product of both lengths."""

_ANY = b"."
_NONE = b"[^\\x00-\\xff]"
_SPECIAL = re.compile(rb"[*?\[\\]")

_MAX_CACHED_BYTES = 256
"""`re` keeps the last 512 expressions. Longer ones than this are dropped from that cache."""


class PatternIndex:
    """Finds the patterns that match a name, and tries only those whose literal prefix does. Not thread-safe."""

    def __init__(self) -> None:
        self._by_prefix: dict[bytes, dict[bytes, re.Pattern[bytes]]] = {}
        self._prefix_lengths: Counter[int] = Counter()
        """How many prefixes have each length."""
        self._count = self._bytes = self._searched_bytes = 0

    def exceeded_limit(self, pattern: bytes) -> str:
        """Names the limit that another pattern would exceed; empty if there is none."""
        if self._count >= MAX_PATTERNS or self._bytes + len(pattern) > MAX_PATTERN_BYTES:
            return f"{MAX_PATTERNS} distinct patterns of {MAX_PATTERN_BYTES} bytes together"
        if self._searched_bytes + _searched_bytes(pattern) > MAX_SEARCHED_BYTES:
            return f"{MAX_SEARCHED_BYTES} bytes between the first and the last * of all patterns together"
        return ""

    def add(self, pattern: bytes, compiled: re.Pattern[bytes]) -> None:
        """Adds a pattern that the index doesn't have."""
        prefix = _literal_prefix(pattern)
        if prefix not in self._by_prefix:
            self._by_prefix[prefix] = {}
            self._prefix_lengths[len(prefix)] += 1
        self._by_prefix[prefix][pattern] = compiled
        self._account(pattern, 1)

    def remove(self, pattern: bytes) -> None:
        """Removes a pattern that the index has."""
        prefix = _literal_prefix(pattern)
        discard_and_shrink(self._by_prefix[prefix], pattern)
        if not self._by_prefix[prefix]:
            del self._by_prefix[prefix]
            self._prefix_lengths[len(prefix)] -= 1
            if not self._prefix_lengths[len(prefix)]:
                del self._prefix_lengths[len(prefix)]
        self._account(pattern, -1)

    def matching(self, name: bytes) -> list[bytes]:
        """Returns the patterns that match a name."""
        return [
            pattern
            for length in self._prefix_lengths
            if length <= len(name) and (candidates := self._by_prefix.get(name[:length]))
            for pattern, compiled in candidates.items()
            if compiled.fullmatch(name)
        ]

    def _account(self, pattern: bytes, sign: int) -> None:
        self._count += sign
        self._bytes += sign * len(pattern)
        self._searched_bytes += sign * _searched_bytes(pattern)


def discard_and_shrink(table: dict[K, V], key: K) -> None:
    """Removes a key, and frees the memory of a dict that was much larger before. Takes amortized constant time."""
    table.pop(key, None)
    if sys.getsizeof(table) > 128 * (len(table) + 1):
        items = [*table.items()]
        table.clear()
        table.update(items)


def _literal_prefix(pattern: bytes) -> bytes:
    return _SPECIAL.split(pattern, maxsplit=1)[0]


def _searched_bytes(pattern: bytes) -> int:
    return pattern.rfind(b"*") - pattern.find(b"*")


def compile_pattern(pattern: bytes) -> re.Pattern[bytes]:
    """Returns an expression whose `fullmatch` finds the names that match a pattern.

    Each part between two stars matches as early as possible, and never again later: in an atomic group, written as
    `(?=(...))\\1` for Python 3.10. So the time doesn't explode, however many stars there are. The part after the last
    star is compared only with the end of the name.
    """
    parts: list[list[bytes]] = [[]]
    for token in _tokens(pattern):
        if token != b"*":
            parts[-1].append(token)
        elif len(parts) == 1 or parts[-1]:
            parts.append([])
    expression, *others = map(b"".join, parts)
    for number, part in enumerate(others[:-1]):
        expression += b"(?=(?P<p%d>.*?%b))(?P=p%d)" % (number, part, number)
    if others:
        expression += b"(?=(?P<rest>.{%d,}))(?P=rest)(?<=%b)" % (len(parts[-1]), others[-1]) if others[-1] else b".*"
    compiled = re.compile(expression, re.DOTALL)
    if len(expression) > _MAX_CACHED_BYTES:
        re.purge()
    return compiled


def _tokens(pattern: bytes) -> Iterator[bytes]:
    """Yields a star, or an expression for one byte."""
    at = 0
    while at < len(pattern):
        char = pattern[at : at + 1]
        at += 1
        if char == b"*":
            yield b"*"
        elif char == b"?":
            yield _ANY
        elif char == b"[":
            allowed, at = _parse_set(pattern, at)
            yield _encode_set(allowed) if allowed else _NONE
        else:
            if char == b"\\" and at < len(pattern):
                char = pattern[at : at + 1]
                at += 1
            yield re.escape(char)


def _encode_set(allowed: set[int]) -> bytes:
    """Returns an expression with ranges, because a list of up to 256 bytes is slow to compile."""
    runs = [[*run] for is_allowed, run in groupby(range(256), allowed.__contains__) if is_allowed]
    return b"[%b]" % b"".join(b"\\x%02x-\\x%02x" % (run[0], run[-1]) for run in runs)


def _parse_set(pattern: bytes, at: int) -> tuple[set[int], int]:
    """Returns the bytes that a set allows, and where the pattern goes on. `at` is behind the opening bracket.

    A set without a closing bracket ends with the pattern.
    """
    is_negated = pattern[at : at + 1] == b"^"
    at += is_negated
    listed: set[int] = set()
    while at < len(pattern) and pattern[at : at + 1] != b"]":
        if pattern[at : at + 1] == b"\\" and at + 1 < len(pattern):
            listed.add(pattern[at + 1])
            at += 2
        elif pattern[at + 1 : at + 2] == b"-" and at + 2 < len(pattern):
            low, high = sorted((pattern[at], pattern[at + 2]))
            listed.update(range(low, high + 1))
            at += 3
        else:
            listed.add(pattern[at])
            at += 1
    return set(range(256)) - listed if is_negated else listed, at + 1
