"""On three nodes, sessions, locks and limits outlast each shape of cache, whichever of them comes first."""

import pytest

from tests.compat.kinds.libraries import BARE, LIBRARIES, NAMED, WITH_FIRST_WORD, Library
from tests.support import caches
from tests.support.caches import SESSION_BYTES, SESSION_TTL, Value
from tests.support.nodes import wait_until
from tests.support.probes import MIB

both_orders = pytest.mark.parametrize("is_cache_first", [False, True], ids=["cache last", "cache first"])


def outlast(application, shape, is_cache_first, writes):
    """Runs the writes, and then lets the cache turn the map over."""
    application.cache(shape, 1.1 * is_cache_first)
    application.store(writes)
    evictions = application.evictions()
    application.cache(shape, 1.5)
    assert application.evictions() > evictions


def losers(application, shape, is_cache_first, libraries: list[Library]) -> list[str]:
    """Logs users in with each library, and returns the names of the libraries that lose a session to the cache."""
    users = range(2 * application.map_bytes // MIB)
    outlast(application, shape, is_cache_first, [library.log_in(user) for user in users for library in libraries])
    return [each.name for each in libraries if application.left([*map(each.key, users)]) < len(users)]


def like_the_cache(libraries: list[Library]) -> list[Library]:
    return [library._replace(ttl=SESSION_TTL, size=SESSION_BYTES) for library in libraries]


@both_orders
def test_locks_revocations_and_log_in_limits_outlast_a_growing_cache(application, is_cache_first):
    locks = [[("SET", f"lock:{n}", caches.digest(n), "NX", "EX", 3600)] for n in range(200)]
    revocations = [[("SETEX", f"revoked:{caches.digest(n)}", 3600, 1)] for n in range(200)]
    limits = [[("INCR", f"login:{n}"), ("EXPIRE", f"login:{n}", 3600)] for n in range(200)]
    outlast(application, caches.pages, is_cache_first, locks + revocations + limits)
    assert [application.left([write[0][1] for write in kind]) for kind in (locks, revocations, limits)] == [200] * 3


@pytest.mark.parametrize("prefix", ["sess:", ""], ids=["named", "bare"])
def test_sessions_outlast_a_cache_without_ttls_and_users_still_log_in(application, prefix):
    sessions = [Value(prefix + caches.digest(user), SESSION_TTL, 16) for user in range(1_200)]
    application.store([session.command] for session in sessions[:1_000])
    replies = application.run([page.command] for page in application.new_values(caches.pages_without_ttls, 1.1))
    assert {reply.split()[0] for reply in replies} == {"+OK", "-OOM"}
    assert replies.count("+OK") > 0.7 * len(replies)
    application.store([session.command] for session in sessions[1_000:])
    assert application.left([session.key for session in sessions]) == 1_200


@both_orders
def test_each_library_keeps_its_idle_sessions_beside_pages(application, is_cache_first):
    assert losers(application, caches.pages, is_cache_first, LIBRARIES) == []


@pytest.mark.parametrize("shape", [caches.twenty_kinds, caches.countless_first_words])
def test_each_library_keeps_its_idle_sessions_when_a_cache_of_many_kinds_arrives(application, shape):
    assert losers(application, shape, is_cache_first=False, libraries=LIBRARIES) == []


def test_each_library_keeps_the_sessions_that_begin_after_a_cache_of_twenty_kinds(application):
    application.cache(caches.twenty_kinds, 4)
    wait_until(
        lambda: all(int(node.stats()["cacheBytes"]) > 0.9 * application.map_bytes for node in application.nodes),
        120,
        "the release of the cache's first values",
    )
    assert losers(application, caches.twenty_kinds, is_cache_first=False, libraries=LIBRARIES) == []


def test_after_countless_first_words_only_sessions_with_the_caches_ttl_and_size_are_evicted(application):
    lost = losers(application, caches.countless_first_words, is_cache_first=True, libraries=LIBRARIES)
    assert {*lost} <= {"Beego"}


@both_orders
def test_each_library_keeps_its_idle_sessions_beside_five_kinds_with_their_ttl_and_size(application, is_cache_first):
    shape = caches.five_kinds_with_the_sessions_ttl
    assert losers(application, shape, is_cache_first, like_the_cache(LIBRARIES)) == []


@both_orders
def test_only_bare_ids_are_evicted_with_digests_of_their_ttl_and_size(application, is_cache_first):
    lost = losers(application, caches.digests_like_sessions, is_cache_first, like_the_cache(LIBRARIES))
    assert {library.name for library in NAMED + WITH_FIRST_WORD}.isdisjoint(lost)
    if is_cache_first:  # otherwise, they stay until the background has released the cache's first values
        assert lost == [library.name for library in BARE]
