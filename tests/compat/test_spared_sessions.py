"""On three pods with default settings, a growing cache evicts no session, also beside the previous release."""

import pytest

from tests.support.deployment import Deployment
from tests.support.nodes import ROOT, wait_until
from tests.support.releases import PREVIOUS_RELEASE, check_out
from tests.support.resp import connected

pytestmark = pytest.mark.independent

NAMES = (
    ":1:django.contrib.sessions.cache{}",
    "sess:{}",
    "session:{}",
    "PHPREDIS_SESSION:{}",
    "spring:session:sessions:{}",
)
SESSIONS = [name.format(number) for number in range(120) for name in NAMES]
SMALL_MAP = "--max-store-bytes=2Mi"


def write(pods, keys, size):
    """Writes the keys at all pods in turns: strings, and for Spring, hashes."""
    for start in range(0, len(keys), 20):
        with connected(pods.nodes[start // 20 % 3].redis_port) as redis:
            commands = []
            for key in keys[start : start + 20]:
                as_hash = [("HSET", key, "user", bytes(size)), ("EXPIRE", key, 3600)]
                commands += as_hash if key.startswith("spring:") else [("SETEX", key, 3600, bytes(size))]
            assert {*redis.pipeline(commands)} <= {"+OK", 1}


def turn_cache_over(pods, name):
    write(pods, [f"page:{name}:{number}" for number in range(400)], 10_000)


def kept(pods, keys):
    """Returns the keys that the pods have, once they agree."""
    wait_until(lambda: len({node.stats()["fingerprint"] for node in pods.nodes}) == 1, what="equal maps")
    with connected(pods.nodes[0].redis_port) as redis:
        stored = {key.decode() for key in redis.ask("KEYS", "*")}
    return [key for key in keys if key in stored]


def test_sessions_outlast_a_growing_cache_and_a_rollout_but_not_a_flush():
    with Deployment(SMALL_MAP) as pods:
        write(pods, SESSIONS, 300)
        turn_cache_over(pods, "first")
        with pods.replaced(0):
            turn_cache_over(pods, "second")
        assert kept(pods, [*SESSIONS, "page:second:0", "page:second:399"]) == [*SESSIONS, "page:second:399"]
        assert [node.log.count("drops cached values and sessions") for node in pods.nodes] == [0, 0, 0]
        with connected(pods.nodes[1].redis_port) as redis:
            assert redis.ask("FLUSHDB") == "+OK"
        assert kept(pods, SESSIONS) == []


def test_map_full_of_sessions_evicts_the_oldest_for_new_sessions_and_cache_entries():
    with Deployment(SMALL_MAP) as pods:
        write(pods, SESSIONS, 6_000)
        turn_cache_over(pods, "first")
        write(pods, ["sess:new"], 6_000)
        asked = [*SESSIONS[:400], *SESSIONS[-100:], "page:first:399", "sess:new"]
        assert kept(pods, asked) == asked[400:]


def test_sessions_outlast_a_growing_cache_through_an_upgrade_and_a_rollback(tmp_path_factory):
    previous = check_out(PREVIOUS_RELEASE, tmp_path_factory)
    with Deployment(SMALL_MAP, root=previous) as pods:
        write(pods, SESSIONS, 300)
        for name, root in ("upgrade", ROOT), ("rollback", previous):
            pods.reconfigure(SMALL_MAP, root=root)
            for number in range(3):
                with pods.replaced(number):
                    turn_cache_over(pods, f"{name}-{number}")
                early, last = f"page:{name}-{number}:100", f"page:{name}-{number}:399"  # the first ones may be kept
                assert kept(pods, [*SESSIONS, early, last]) == [*SESSIONS, last]
