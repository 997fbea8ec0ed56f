"""The advice of `import --check` on CACHE_PREFIXES, for the names that frameworks give their keys."""

import re

import pytest

from gossip.cli.redis_import.check.cache import Names
from gossip.cli.redis_import.check.facts import Kind
from gossip.cli.redis_import.keys import Key
from gossip.store.entries.value_types import STRING
from tests.support.messages import Like
from tests.unit.cli.redis_import.facts import about, server

DJANGO_SESSION = ":1:django.contrib.sessions.cache0k3vd8"
LARAVEL = "shop-database-shop-cache-"
SPARED = Like("ok found 1 key ... a session: ... evicts the other keys ...")


def advice(databases, *prefixes, size=2_000_000, ttl=60_000, **environ):
    """Returns the findings for keys with this TTL. `databases` has the names in each database, separated by spaces."""
    names = Names(prefixes)
    for database, text in enumerate(databases):
        for name in text.split():
            names.add(Key(database, name.encode(), "string", ttl), size)
    return about("cache", server(names=names), CACHE_PREFIXES=",".join(prefixes), **environ)


@pytest.mark.parametrize(
    ("databases", "setting"),
    [
        ([DJANGO_SESSION, ":1:product:7"], "db1:"),
        ([DJANGO_SESSION, "cart:7", ":1:views.decorators.cache.a :1:product:7"], "db2:"),
        ([f"{DJANGO_SESSION} :1:views.decorators.cache.a :1:template.cache.b"], ":1:template.cache.,:1:views."),
        (["_session_id:2::5e views/sessions/new:7a"], "views/"),
        ([LARAVEL + "aZ09" * 10, f"{LARAVEL}menu {LARAVEL}{'af09' * 10}"], "db1:"),
        (["PHPREDIS_SESSION:a1 wp:posts:1 wp:options:7"], "wp:"),
        (["", "session:a1 flask_cache_view//"], "db1:flask_cache_"),
    ],
)
def test_prefix_of_a_cache_beside_sessions_is_advised_only_if_it_has_no_ttls(databases, setting):
    (line,) = advice(databases, ttl=None)
    assert re.findall(r"^warning .* set CACHE_PREFIXES=(\S+) with the default EVICTION_POLICY$", line) == [setting]
    assert advice(databases, *setting.split(","), ttl=None) == []
    assert advice(databases) == [SPARED]


def test_cache_with_ttls_needs_no_prefix_even_if_no_key_is_named_like_a_session():
    assert advice(["", "token:a1 cache:menu"]) == []


@pytest.mark.parametrize(
    "names",
    [f"{DJANGO_SESSION} :1:product:7", "cache:_session_id:2::5e cache:menu", f"{LARAVEL}{'aZ09' * 10} {LARAVEL}menu"],
)
def test_no_prefix_is_advised_for_a_cache_that_is_mixed_with_sessions(names):
    assert advice(["", names]) == advice(["", names], ttl=None) == [SPARED]
    assert advice(["", names], EVICTION_POLICY="allkeys-lru") == [
        Like("warning with allkeys-lru, ... evicts sessions: ... default EVICTION_POLICY ...")
    ]


@pytest.mark.parametrize(
    ("sessions", "cached", "lasting", "level", "ending"),
    [
        (10, 20, 0, "ok", "sessions take 16%, and are spared below 50%"),
        (20, 40, 0, "ok", "sessions take 31%, and are spared below 50%"),
        (10, 100, 0, "warning", "the cache is evicted.* MAX_STORE_BYTES=192Mi"),
        (28, 5, 0, "warning", "evicts none, set MAX_STORE_BYTES=96Mi"),
        (28, 900, 0, "warning", "for room to grow, set MAX_STORE_BYTES=96Mi"),
        (40, 900, 0, "wrong", "sessions take 63%, and are spared below 50%: set MAX_STORE_BYTES=128Mi"),
        (
            20,
            900,
            45,
            "wrong",
            "sessions take 31%, and are spared below 20%; keys without a TTL take 104% .*: set MAX_STORE_BYTES=128Mi",
        ),
    ],
)
def test_beside_a_cache_only_the_sessions_have_to_fit_into_their_room(sessions, cached, lasting, level, ending):
    """The amounts are MiB, in a map of 64."""
    facts = server(sessions=0)
    for name, ttl, size in (b"sess:a", 1, sessions), (b"page", 1, cached), (b"flag", None, lasting):
        key = Key(0, name, "string", ttl)
        facts.stored[Kind(STRING, bool(ttl), is_session=name == b"sess:a")].add(key, size * 2**20)
        facts.names.add(key, size * 2**20)
    (line,) = about("size", facts)
    assert re.fullmatch(f"{level} .*{ending}(, and the sidecar's .*)?", line)


def test_sessions_alone_a_cache_alone_and_a_tiny_cache_need_no_advice():
    assert advice([DJANGO_SESSION, "sess:a1"]) == []
    assert advice(["views/a", "cache:b"]) == []
    assert advice([DJANGO_SESSION, "cache:b"], size=100) == []


def test_unused_prefix_covered_sessions_and_a_forgotten_cache_are_named():
    assert advice(["views/a", DJANGO_SESSION], "db1:", "db2:") == [
        Like("warning 'db1:' covers 1 key ... sessions outside CACHE_PREFIXES"),
        Like("warning no key ... 'db2:': correct CACHE_PREFIXES ..."),
        Like("warning ... under 'views/' ... CACHE_PREFIXES=db1:,db2:,views/"),
    ]
