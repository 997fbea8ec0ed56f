"""The advice of `import --check` on CACHE_PREFIXES, for the names that frameworks give their keys."""

import re

import pytest

from gossip.cli.redis_import.check.cache import Names
from gossip.cli.redis_import.keys import Key
from tests.unit.cli.redis_import.facts import about, server

DJANGO_SESSION = ":1:django.contrib.sessions.cache0k3vd8"
LARAVEL = "shop-database-shop-cache-"


def advice(databases, *prefixes, size=2_000_000):
    """Returns the findings for keys with a TTL. `databases` has the names in each database, separated by spaces."""
    names = Names(prefixes)
    for database, text in enumerate(databases):
        for name in text.split():
            names.add(Key(database, name.encode(), "string", 60_000), size)
    return about("cache", server(names=names), CACHE_PREFIXES=",".join(prefixes))


@pytest.mark.parametrize(
    ("databases", "setting"),
    [
        ([DJANGO_SESSION, ":1:product:7"], "db1:"),
        ([DJANGO_SESSION, "cart:7", ":1:views.decorators.cache.a :1:product:7"], "db2:"),
        ([f"{DJANGO_SESSION} :1:views.decorators.cache.a :1:template.cache.b"], ":1:template.cache.,:1:views."),
        (["_session_id:2::5e views/sessions/new:7a"], "views/"),
        ([LARAVEL + "aZ09" * 10, f"{LARAVEL}menu {LARAVEL}{'af09' * 10}"], "db1:"),
        (["PHPREDIS_SESSION:a1 wp:posts:1 wp:wc_session_id:7"], "wp:"),
        (["", "session:a1 flask_cache_view//"], "db1:flask_cache_"),
        (["", "token:a1 cache:menu"], "db1:cache:"),
    ],
)
def test_prefix_of_a_cache_beside_other_keys_is_advised(databases, setting):
    (line,) = advice(databases)
    assert re.findall(r"^warning .* set CACHE_PREFIXES=(\S+) with the default EVICTION_POLICY$", line) == [setting]
    assert advice(databases, *setting.split(",")) == []


@pytest.mark.parametrize(
    "names",
    [f"{DJANGO_SESSION} :1:product:7", "cache:_session_id:2::5e cache:menu", f"{LARAVEL}{'aZ09' * 10} {LARAVEL}menu"],
)
def test_no_prefix_is_advised_for_a_cache_that_is_mixed_with_sessions(names):
    assert advice(["", names]) == [
        "warning a growing cache evicts sessions and other keys with a TTL: if there is one, give it its own database "
        "or key prefix, and name that in CACHE_PREFIXES"
    ]


def test_sessions_alone_a_cache_alone_and_a_tiny_cache_need_no_advice():
    assert advice([DJANGO_SESSION, "sess:a1"]) == []
    assert advice(["views/a", "cache:b"]) == []
    assert advice([DJANGO_SESSION, "cache:b"], size=100) == []


def test_unused_prefix_covered_sessions_and_a_forgotten_cache_are_named():
    assert advice(["views/a", DJANGO_SESSION], "db1:", "db2:") == [
        "warning 'db1:' covers 1 key with the name of a session, which a full map evicts: keep sessions outside "
        "CACHE_PREFIXES",
        "warning no key that was read begins with 'db2:': correct CACHE_PREFIXES, unless that cache is empty or "
        "elsewhere",
        "warning a full map evicts no key outside CACHE_PREFIXES: if the keys under 'views/' can be computed again, "
        "set CACHE_PREFIXES=db1:,db2:,views/",
    ]
