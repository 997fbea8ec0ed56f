"""Which keys are named like sessions."""

from gossip.store.keys.sessions import is_session_key

SESSIONS = [
    ":1:django.contrib.sessions.cache0k3vd8x2m1q9",
    "shop:1:django.contrib.sessions.cache0k3vd8x2m1q9",
    "session:Zx1-0k3vd8x2m1q9",
    "sess:Zx1-0k3vd8x2m1q9",
    "db2:sess:Zx1-0k3vd8x2m1q9",
    "PHPREDIS_SESSION:0k3vd8x2m1q9",
    "memc.sess.key.0k3vd8x2m1q9",
    "laravel-database-laravel-cache-" + "aZ09" * 10,
    "laravel_database_laravel_cache_:" + "aZ09" * 10,
    "_session_id:2::5e1f",
    "spring:session:sessions:3f2a-11",
    "scs:session:Zx1-0k3vd8x2m1q9",
    "session_GZ4TQNBS",
    "db1:sf_s0k3vd8x2m1q9",
    "sf2s0k3vd8x2m1q9",
    "LITESTAR_sessions:5e1f",
    "laravel_database_laravel_cache_" + "aZ09" * 10,
    "_oauth2_proxy-5e1f",
    "wiki:MWSession:0k3vd8",
    "Zx1-0k3vd8x2m1q9_Zx1-0k3vd8x2m1q",
]
OTHERS = [
    ":1:views.decorators.cache.cache_page..GET.d41d8cd9",
    ":1:django.contrib.sessions.cached_db0k3vd8",
    "views/sessions/new:7a",
    "possession:7",
    "ASSESS:7",
    "cache:session_count",
    "wp:wc_session_id",
    "laravel-cache-" + "af09" * 10,
    "laravel-cache-menu",
    "d41d8cd98f00b204e9800998ecf8427e",
    "D41D8CD98F00B204E9800998ECF8427E",
    "3f2a6c1e-8b1d-4f6e-9a3c-5d7e9f1b2c4d",
    "Zx1-0k3vd8x2m1q9_Zx1-0k3vd8x2m1q9",
    "sess:" + "x" * 252,
]


def test_default_session_keys_are_recognized_and_similar_cache_keys_are_not():
    assert [key for key in SESSIONS + OTHERS if is_session_key(key.encode())] == SESSIONS
