"""Glob patterns for pub/sub channels and keys, with the rules of Redis.

`*` matches any bytes, `?` any one byte, `[abc]` and `[a-z]` one of the listed bytes, and `[^abc]` any other byte. A
backslash makes the next byte match itself.

Invariants:

- No catastrophic backtracking: matching takes at most the product of the pattern's length and the name's length.
- Bounded index: an index limits the number and the size of its patterns.
"""

import re
import sys
from collections import Counter
from collections.abc import Iterator
from itertools import groupby

from gossip.observability import near_limit
from gossip.observability.near_limit import Limit

MAX_PATTERNS, MAX_PATTERN_BYTES = 2_000, 128 * 1024
"""Limits on the number and total length of the distinct patterns in an index, which bound it to about 4 MiB."""

MAX_SEARCHED_BYTES = 2 * 1024
"""Limit on the bytes between the first and last `*` of a glob pattern, summed over all indexed patterns. Only these
bytes are searched for within a channel name or key, which takes up to the product of both lengths."""

_ANY = b"."
_NONE = b"[^\\x00-\\xff]"
_LITERAL = re.compile(rb"([^*?\[\\]+)|\\(.)|\[([^^\]\\])\]|\[\\(.)\]", re.DOTALL)
"""Matches a part of a glob pattern that matches only one string, which is its last group: plain bytes, a byte after a
backslash, or a set of one byte, as in `[*]`."""

_MAX_CACHED_BYTES = 256
"""A regular expression longer than this is purged from the cache of `re`, which would keep 512 of them in memory."""


class PatternIndex:
    """Finds the glob patterns that match a name, trying only patterns whose literal prefix matches. Not thread-safe."""

    def __init__(self) -> None:
        self._by_prefix: dict[bytes, dict[bytes, re.Pattern[bytes]]] = {}
        self._prefix_lengths: Counter[int] = Counter()
        """For each length, the number of distinct literal prefixes (the bytes before the first wildcard) of the glob
        patterns. A name is matched by looking up its prefix of each of these lengths."""
        self._count = self._bytes = self._searched_bytes = 0

    def exceeded_limit(self, pattern: bytes) -> str:
        """Returns a description of the limit on the number or size of indexed glob patterns that adding this pattern
        would exceed; empty if the pattern fits."""
        if self._count >= MAX_PATTERNS or self._bytes + len(pattern) > MAX_PATTERN_BYTES:
            return f"{MAX_PATTERNS} distinct patterns of {MAX_PATTERN_BYTES} bytes together"
        if self._searched_bytes + _searched_bytes(pattern) > MAX_SEARCHED_BYTES:
            return f"{MAX_SEARCHED_BYTES} bytes between the first and the last * of all patterns together"
        return ""

    def add(self, pattern: bytes, compiled: re.Pattern[bytes]) -> None:
        """Adds a glob pattern with its compiled form. The pattern must not be in the index yet."""
        prefix = literal_prefix(pattern)
        if prefix not in self._by_prefix:
            self._by_prefix[prefix] = {}
            self._prefix_lengths[len(prefix)] += 1
        self._by_prefix[prefix][pattern] = compiled
        self._account(pattern, 1)
        near_limit.note(Limit.PATTERNS, self._count, MAX_PATTERNS)
        near_limit.note(Limit.PATTERNS, self._bytes, MAX_PATTERN_BYTES)
        near_limit.note(Limit.PATTERNS, self._searched_bytes, MAX_SEARCHED_BYTES)

    def remove(self, pattern: bytes) -> None:
        """Removes a glob pattern, which must be in the index."""
        prefix = literal_prefix(pattern)
        discard_and_shrink(self._by_prefix[prefix], pattern)
        if not self._by_prefix[prefix]:
            del self._by_prefix[prefix]
            self._prefix_lengths[len(prefix)] -= 1
            if not self._prefix_lengths[len(prefix)]:
                del self._prefix_lengths[len(prefix)]
        self._account(pattern, -1)

    def matching(self, name: bytes) -> list[bytes]:
        """Returns all glob patterns in the index that match the name."""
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


def discard_and_shrink[K, V](table: dict[K, V], key: K) -> None:
    """Removes a key from a dict, and frees the dict's memory if it is now mostly empty.

    Takes amortized constant time.
    """
    table.pop(key, None)
    if sys.getsizeof(table) > 128 * (len(table) + 1):
        items = [*table.items()]
        table.clear()
        table.update(items)


def literal_prefix(pattern: bytes) -> bytes:
    """Returns the bytes before a glob pattern's first wildcard, unescaped. Each matching name begins with them."""
    prefix, at = b"", 0
    while literal := _LITERAL.match(pattern, at):
        prefix, at = prefix + literal[literal.lastindex or 0], literal.end()
    return prefix


def _searched_bytes(pattern: bytes) -> int:
    return pattern.rfind(b"*") - pattern.find(b"*")


def compile_pattern(pattern: bytes) -> re.Pattern[bytes]:
    """Returns a regular expression whose `fullmatch` accepts exactly the names that match the glob pattern.

    Each segment between two stars matches as early as possible and is never retried: it is an atomic group. So the time
    doesn't explode, however many stars there are. The segment after the last star is compared only with the end of the
    name.
    """
    segments: list[list[bytes]] = [[]]
    for token in _tokens(pattern):
        if token != b"*":
            segments[-1].append(token)
        elif len(segments) == 1 or segments[-1]:
            segments.append([])
    expression, *others = map(b"".join, segments)
    expression += b"".join(b"(?>.*?%b)" % segment for segment in others[:-1])
    if others:
        expression += b".{%d,}+(?<=%b)" % (len(segments[-1]), others[-1]) if others[-1] else b".*"
    compiled = re.compile(expression, re.DOTALL)
    if len(expression) > _MAX_CACHED_BYTES:
        re.purge()
    return compiled


def _tokens(pattern: bytes) -> Iterator[bytes]:
    """Yields the tokens of a glob pattern: `*` for a star, and otherwise a regular expression that matches one byte."""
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
    """Returns a regex character class for the bytes. It uses ranges, which compile faster than a long list."""
    runs = [[*run] for is_allowed, run in groupby(range(256), key=lambda byte: byte in allowed) if is_allowed]
    return b"[%b]" % b"".join(b"\\x%02x-\\x%02x" % (run[0], run[-1]) for run in runs)


def _parse_set(pattern: bytes, at: int) -> tuple[set[int], int]:
    """Parses a glob's `[...]` set, starting at `at`, just after the `[`.

    Returns (allowed bytes, position after the set). A set without a closing bracket extends to the end of the pattern.
    """
    is_negated = pattern[at : at + 1] == b"^"
    if is_negated:
        at += 1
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
