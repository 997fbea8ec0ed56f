import random
import time
import tracemalloc
from functools import cache

import pytest

from gossip.store.keys.patterns import PatternIndex, compile_pattern


@cache
def matches(pattern: bytes, name: bytes) -> bool:
    return compile_pattern(pattern).fullmatch(name) is not None


@pytest.mark.parametrize(
    ("pattern", "matching", "others"),
    [
        (b"news", [b"news"], [b"new", b"newss", b"NEWS", b""]),
        (b"news.*", [b"news.", b"news.a.b", b"news.\n\xff"], [b"news", b"a.news."]),
        (b"*", [b"", b"a", b"\n"], []),
        (b"", [b""], [b"a"]),
        (b"a*b*c", [b"abc", b"a-b-b-c", b"abcbc"], [b"acb", b"abcb", b"ac"]),
        (b"*aab", [b"aab", b"aaab", b"aabaab"], [b"aaba"]),
        (b"h?llo", [b"hello", b"h\nllo"], [b"hllo", b"heello"]),
        (b"h[ae]llo", [b"hello", b"hallo"], [b"hillo", b"hllo"]),
        (b"h[^e]llo", [b"hallo", b"h^llo"], [b"hello", b"hllo"]),
        (b"[a-c]", [b"a", b"b", b"c"], [b"d", b"-"]),
        (b"[c-a]", [b"a", b"b", b"c"], [b"d", b"-"]),
        (b"[a\\-c]", [b"a", b"-", b"c"], [b"b", b"\\"]),
        (b"[\\]]", [b"]"], [b"\\", b"a"]),
        (b"[ab", [b"a", b"b"], [b"[ab", b"c"]),
        (b"a[]b", [], [b"ab", b"a]b", b"a[]b"]),
        (b"[^]", [b"a", b"]"], [b"", b"ab"]),
        (b"\\*", [b"*"], [b"a", b"\\*"]),
        (b"a\\", [b"a\\"], [b"a"]),
        (b"a.c|d(", [b"a.c|d("], [b"abc", b"d("]),
    ],
)
def test_names_that_match(pattern: bytes, matching: list[bytes], others: list[bytes]) -> None:
    assert [name for name in matching + others if matches(pattern, name)] == matching


@pytest.mark.slow
def test_stars_match_like_a_search_of_all_possibilities() -> None:
    rng = random.Random(1)

    def expected(pattern: bytes, name: bytes) -> bool:
        if not pattern:
            return not name
        if pattern[:1] == b"*":
            return any(expected(pattern[1:], name[start:]) for start in range(len(name) + 1))
        return name[:1] != b"" and pattern[:1] in (b"?", name[:1]) and expected(pattern[1:], name[1:])

    for _ in range(3000):
        pattern = bytes(rng.choices(b"ab?**", k=rng.randrange(8)))
        name = bytes(rng.choices(b"ab", k=rng.randrange(9)))
        assert matches(pattern, name) == expected(pattern, name), (pattern, name)


def test_hostile_pattern_takes_no_long_time() -> None:
    pattern = compile_pattern(b"a*" * 500 + b"b")
    start = time.process_time()
    assert not pattern.fullmatch(b"a" * 1024)
    assert not compile_pattern(b"*a" * 400 + b"*b").fullmatch(b"a" * 1024)
    assert time.process_time() - start < 5  # backtracking through all possibilities would take minutes


@pytest.mark.slow
def test_index_finds_the_patterns_that_match_while_they_come_and_go() -> None:
    rng, index, added = random.Random(1), PatternIndex(), set()
    for _ in range(1000):
        pattern = bytes(rng.choices(b"aab?*\\[]", k=rng.randrange(4)))
        if pattern in added:
            index.remove(pattern)
        else:
            index.add(pattern, compile_pattern(pattern))
        added ^= {pattern}
        name = bytes(rng.choices(b"ab", k=rng.randrange(4)))
        assert sorted(index.matching(name)) == sorted(pattern for pattern in added if matches(pattern, name))


@pytest.mark.slow
def test_long_patterns_leave_no_memory_behind() -> None:
    tracemalloc.start()
    try:
        for number in range(20):
            compile_pattern(b"[^b]" * 100 + b"%d" % number)
        assert tracemalloc.get_traced_memory()[0] < 100_000
    finally:
        tracemalloc.stop()
