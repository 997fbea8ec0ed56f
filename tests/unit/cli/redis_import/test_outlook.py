"""`import --check` judges the source's keys by the rule for a full map: large kinds give way, and small kinds stay."""

import pytest

from gossip.cli.redis_import.check.survey import count_key
from gossip.cli.redis_import.check.verdict import judge
from gossip.cli.redis_import.keys import Key
from gossip.config.settings import load_settings
from gossip.keyspace.policy import VOLATILE_LRU
from tests.support.messages import Like
from tests.unit.cli.redis_import.facts import about, server

DAY, MINUTE = 86_400_000, 60_000
FITS = (0, "fits with these settings")


def source(*groups):
    """Returns the facts for groups of (prefix, percent of a map of 1 MB, longest TTL). The TTLs have run down."""
    facts = server(sessions=0)
    for prefix, percent, ttl in groups:
        keys = 10 * percent
        for number in range(keys):
            key = Key(0, b"%b%08x" % (prefix, number), "string", ttl and ttl * (number + 1) // keys)
            count_key(facts, key, 970, 2**20, lambda _: VOLATILE_LRU)
    return facts


def outcome(*groups):
    verdict = judge(source(*groups), load_settings({}, {"MAX_STORE_BYTES": "1M"}))
    return verdict.status, verdict.summary


def test_small_sessions_fit_beside_a_cache_and_the_report_names_only_the_cache():
    groups = (b"", 10, DAY), (b"page:", 60, MINUTE)
    assert outcome(*groups) == FITS
    assert about("eviction", source(*groups), MAX_STORE_BYTES="1M") == [Like("ok ... the keys under 'page:', ...")]


def test_sessions_that_are_a_large_kind_fit_alone_but_beside_a_cache_only_on_a_condition():
    assert outcome((b"auth:", 20, DAY)) == FITS
    condition = "only if the keys under 'page:' and keys under 'auth:' are a cache"
    for named in [], [(b"session:", 1, DAY)]:
        assert outcome((b"auth:", 20, DAY), (b"page:", 40, MINUTE), *named) == (0, f"{FITS[1]} {condition}")


def test_small_kinds_that_together_exceed_the_pool_are_named():
    groups = [(b"kind%c:" % letter, 10, DAY) for letter in b"abcd"]
    assert outcome(*groups) == (0, Like("fits ... only if the keys under ... are a cache"))


@pytest.mark.parametrize(
    ("others", "expected"),
    [
        ([], (1, Like("does not fit ... MAX_STORE_BYTES=64Mi"))),
        ([(b"session:", 1, DAY)], (1, Like("does not fit ... MAX_STORE_BYTES=64Mi"))),
        ([(b"lock:", 11, MINUTE)], (4, "unknown whether it fits, because of: size")),
        ([(b"session:", 25, DAY)], (0, Like("fits ... only if the keys under 'data:' are a cache"))),
    ],
)
def test_large_kind_that_overflows_the_map_is_no_plain_fit(others, expected):
    assert outcome((b"data:", 110, DAY), *others) == expected


@pytest.mark.parametrize(
    ("sessions", "lasting", "level"), [(10, 55, "ok"), (10, 70, "warning"), (10, 80, "wrong"), (0, 90, "warning")]
)
def test_keys_without_a_ttl_have_to_leave_the_reserve(sessions, lasting, level):
    facts = source((b"", sessions, DAY), (b"page:", lasting, None))
    (line,) = about("size", facts, MAX_STORE_BYTES="1M")
    assert line.split()[0] == level
    assert ("of their room" in line) == (level != "ok")
