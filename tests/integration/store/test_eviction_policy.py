"""EVICTION_POLICY, a full map and too long values, on three real nodes. `--full` makes the maps ten times as large."""

import socket

import pytest
import requests

from tests.support.cluster import cluster
from tests.support.eviction_policy import (
    ALLKEYS,
    ask,
    ask_each,
    cache_entries,
    fill,
    replace,
    wait_for_cache_entries,
    wait_for_equal_stores,
)
from tests.support.nodes import wait_until
from tests.support.resp import connected


@pytest.fixture
def scale(is_full_run: bool) -> int:
    return 10 if is_full_run else 1


def flags(scale: int) -> list[str]:
    return ["--redis-port=0", "--memcached-port=0", f"--max-store-bytes={100 * scale}k"]


def test_ten_times_the_map_passes_through_without_ttls(scale: int) -> None:
    with cluster([[*flags(scale), ALLKEYS]] * 3) as nodes:
        assert nodes[0].put("flag", b"on") == 201
        first = [("SET", "s", 1), ("HSET", "h", "f", 1), ("SADD", "set", 1), ("INCR", "n")]
        assert [ask(nodes[0], *command) for command in first] == ["+OK", 1, 1, 1]
        for turn in range(50 * scale):
            with connected(nodes[turn % 3].redis_port) as client:
                pages = [("SET", f"page:{turn}:{number}", bytes(1000)) for number in range(19)]
                others = [("HSET", f"hash:{turn}", "f", bytes(1000)), ("INCR", f"hits:{turn}")]
                assert client.pipeline(pages + others) == ["+OK"] * 19 + [1, 1]
        wait_for_equal_stores(nodes)
        assert ask_each(nodes, "EXISTS", "s", "h", "set", "n", "page:0:0") == [0, 0, 0]
        assert ask_each(nodes, "MGET", "flag", f"hits:{turn}") == [[b"on", b"1"]] * 3
        assert ask_each(nodes, "INCR", "n") == [1, 2, 3]


def test_rollout_makes_a_full_map_writable_and_its_undo_protects_the_values_again(scale: int) -> None:
    with cluster([flags(scale)] * 3) as nodes:
        assert nodes[0].put("flag", b"on") == 201
        wait_for_equal_stores(nodes)
        written, error = fill(nodes[0])
        assert error.startswith("-OOM the map is full")

        replace(nodes, 0, *flags(scale), ALLKEYS)
        # One node converts the whole map. That takes a few bytes per key, which the eviction of some keys makes up for.
        wait_until(lambda: [n + 1 for n in cache_entries(nodes)] == ask_each(nodes, "DBSIZE"), 120, pause=0.1)
        assert min(cache_entries(nodes)) > 0.75 * written
        for index in (1, 2):
            replace(nodes, index, *flags(scale), ALLKEYS)
        assert ask_each(nodes, "SET", "new", bytes(5000)) == ["+OK"] * 3
        with connected(nodes[0].redis_port) as client:
            client.pipeline([("DEL", f"page:{number}") for number in range(written // 2)])
        wait_for_equal_stores(nodes)
        keys = ask(nodes[0], "DBSIZE")

        for index in range(3):
            replace(nodes, index, *flags(scale))
        wait_for_cache_entries(nodes, 0)
        assert ask_each(nodes, "DBSIZE") == [keys] * 3
        assert ask_each(nodes, "MGET", "flag", "new") == [[b"on", bytes(5000)]] * 3
        assert not any("Traceback" in node.log for node in nodes)


def test_full_map_takes_the_commands_that_free_room(scale: int) -> None:
    with cluster([flags(scale)] * 3) as nodes:
        for command in (("HSET", "hash", "a", 1, "b", 2, "c", 3), ("SADD", "set", "a", "b"), ("INCR", "hits")):
            ask(nodes[0], *command)
        fill(nodes[0])
        wait_for_equal_stores(nodes)
        # These two TTLs make nothing evictable, so each takes the map further over its limit.
        assert requests.post(f"{nodes[1].url}/renew?k=page:1&ttl=900&wait=all", timeout=20).status_code == 204
        with socket.create_connection(("127.0.0.1", nodes[2].memcached_port), timeout=20) as memcached:
            memcached.sendall(b"touch page:2 900\r\n")
            assert memcached.recv(100) == b"TOUCHED\r\n"
        wait_until(lambda: all(ttl > 0 for key in ("page:1", "page:2") for ttl in ask_each(nodes, "TTL", key)))
        with connected(nodes[0].redis_port) as client:
            assert client.ask("SET", "more", "").startswith("-OOM ")
            assert client.pipeline([("HDEL", "hash", "a"), ("SREM", "set", "a"), ("DEL", "hits")]) == [1, 1, 1]
            transaction = [("MULTI",), ("HDEL", "hash", "b"), ("EXPIRE", "hash", 900), ("EXEC",)]
            assert client.pipeline(transaction)[-1] == [1, 1]
            count = 100 * scale
            assert client.pipeline([("EXPIRE", f"page:{3 + number}", 900) for number in range(count)]) == [1] * count
        wait_for_equal_stores(nodes)
        assert ask_each(nodes, "SET", "more", bytes(1000)) == ["+OK"] * 3
        wait_for_equal_stores(nodes)


@pytest.mark.parametrize(("policy", "left"), [("volatile-lru", b"old"), ("allkeys-lru", None)])
def test_too_long_set_deletes_the_old_value_only_under_allkeys_lru(policy: str, left: bytes | None) -> None:
    with cluster([["--redis-port=0", f"--eviction-policy={policy}"]] * 3) as nodes:
        assert ask(nodes[0], "SET", "options", "old") == "+OK"
        wait_for_equal_stores(nodes)
        error = ask(nodes[1], "SET", "options", bytes(9_000_000))
        assert error.startswith("-OVERLIMIT ")
        assert "MAX_VALUE_BYTES" in error
        wait_for_equal_stores(nodes)
        assert ask_each(nodes, "GET", "options") == [left] * 3
