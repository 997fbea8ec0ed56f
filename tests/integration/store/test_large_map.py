"""The memory of sessions, and the cost of listing and counting keys, at three nodes with many keys. Linux only."""

import re
import subprocess
from collections.abc import Iterator

import pytest

from tests.support.cluster import cluster, have_equal_stores
from tests.support.nodes import RunningNode, wait_until
from tests.support.probes import cpu_seconds, resident
from tests.support.programs import program
from tests.support.resp import Client, connected

pytestmark = pytest.mark.cpu

SESSION_KEY = b"session:%032x"
SESSION_VALUE = b"v" * (300 - len(SESSION_KEY % 0))
WARM_UP = 20_000
"""Number of sessions whose memory is not measured, because the nodes also start threads and fill buffers for them."""

FLUSH_GROUP = """
local cursor, deleted = 0, 0
repeat
  local step = redis.call('SCAN', cursor, 'MATCH', ARGV[1])
  cursor = tonumber(step[1])
  for _, key in ipairs(step[2]) do deleted = deleted + redis.call('DEL', key) end
until cursor == 0
return {deleted, redis.call('DBSIZE')}
"""


class Sessions:
    """Three nodes that hold sessions of 300 bytes, all written at the first node."""

    def __init__(self, nodes: list[RunningNode]) -> None:
        self.nodes = nodes
        self.count = 0
        self.bytes_each: list[float] = []
        """For each node, the memory that a session takes there."""

    def grow_to(self, count: int) -> list[int]:
        """Writes sessions until there are `count`. Returns each node's resident memory once it has them all."""
        with connected(self.nodes[0].redis_port) as client:
            for first in range(self.count, count, 1_000):
                keys = [SESSION_KEY % number for number in range(first, first + 1_000)]
                assert {*client.pipeline([("SETEX", key, 86_400, SESSION_VALUE) for key in keys])} == {"+OK"}
        self.count = count
        wait_until(have_equal_stores(self.nodes, count), 120, "equal stores")
        return [resident(node.process.pid) for node in self.nodes]


@pytest.fixture(scope="module")
def sessions(is_full_run: bool) -> Iterator[Sessions]:
    with cluster([["--redis-port=0", "--max-store-bytes=512Mi"]] * 3, fast_gossip=False) as nodes:
        filled = Sessions(nodes)
        before = filled.grow_to(WARM_UP)
        after = filled.grow_to(1_000_000 if is_full_run else 100_000)
        filled.bytes_each = [(new - old) / (filled.count - WARM_UP) for old, new in zip(before, after, strict=True)]
        yield filled


def scan(clients: list[Client], *options: object) -> tuple[list[bytes], int]:
    """Returns the sorted keys of a whole scan whose calls go to the clients in turn, and the number of calls."""
    found, cursor, calls = [], b"0", 0
    while cursor != b"0" or not calls:
        cursor, keys = clients[calls % len(clients)].ask("SCAN", cursor, *options)
        assert int(cursor) < 2**31
        found, calls = found + keys, calls + 1
    return sorted(found), calls


def test_session_of_300_bytes_takes_at_most_600_at_each_node(sessions: Sessions) -> None:
    assert max(sessions.bytes_each) <= 600


@pytest.mark.parametrize("database", [0, 7])
def test_prefix_is_listed_and_deleted_among_many_keys(sessions: Sessions, database: int) -> None:
    names = [b"wp[1]:posts:%03d" % number for number in range(500)]
    others = 0 if database else sessions.count
    with (
        connected(sessions.nodes[0].redis_port) as first,
        connected(sessions.nodes[1].redis_port) as second,
        connected(sessions.nodes[2].redis_port) as third,
    ):
        clients = [first, second, third]
        for client in clients:
            client.ask("SELECT", database)
        first.pipeline([("SET", name, 1) for name in names[::2]])
        for client in clients:
            client.pipeline([("INCR", name) for name in names[:100]])
        second.pipeline([("SET", name, 1) for name in names[101::2]])
        wait_until(lambda: [client.ask("DBSIZE") for client in clients] == [others + 500] * 3, 60, "all keys")

        assert scan(clients, "MATCH", rb"wp\[1\]:posts:*")[0] == names
        assert sorted(third.ask("KEYS", "wp[[]1]:posts:*")) == names
        # Once a node has sorted its keys, it finds few matches in one call.
        for client in clients:
            wait_until(lambda c=client: scan([c], "MATCH", r"wp\[1\]:posts:00?") == (names[:10], 1), 120, "the index")
        assert scan(clients, "MATCH", r"wp\[1\]:*", "COUNT", 1_000) == (names, 1)

        assert second.ask("EVAL", FLUSH_GROUP, 0, r"wp\[1\]:posts:*") == [500, others]
        wait_until(lambda: [client.ask("DBSIZE") for client in clients] == [others] * 3, 60, "no keys")


def test_dbsize_and_keys_with_a_prefix_cost_less_than_a_walk(sessions: Sessions) -> None:
    node = sessions.nodes[1]
    with connected(node.redis_port) as client:
        wait_until(lambda: scan([client], "MATCH", "absent:*") == ([], 1), 120, "the index")
        start = cpu_seconds(node.process.pid)
        assert client.pipeline([("KEYS", "*absent")] * 5) == [[]] * 5
        walked = cpu_seconds(node.process.pid)
        assert client.pipeline([("KEYS", "absent*"), ("DBSIZE",)] * 20) == [[], sessions.count] * 20
        assert cpu_seconds(node.process.pid) - walked < walked - start


def test_dbsize_counts_the_changes_of_its_transaction_or_script(sessions: Sessions) -> None:
    with connected(sessions.nodes[0].redis_port) as client:
        client.ask("SELECT", 3)
        changes = [("SET", "a", 1), ("INCR", "a"), ("INCR", "b"), ("DBSIZE",), ("DEL", "a"), ("DBSIZE",)]
        assert client.pipeline([("MULTI",), *changes, ("EXEC",)])[-1] == ["+OK", 2, 1, 2, 1, 1]
        script = "redis.call('SET', 'c', 1) redis.call('INCR', 'b') return redis.call('DBSIZE')"
        assert client.ask("EVAL", script, 0) == 2
        assert client.pipeline([("FLUSHDB",), ("DBSIZE",)]) == ["+OK", 0]


def test_memkeys_of_redis_cli_finds_the_largest_key(sessions: Sessions) -> None:
    port = sessions.nodes[2].redis_port
    with connected(port) as client:
        client.pipeline([("SELECT", 9), ("SET", "small", "v"), ("SET", "large", "v" * 5_000), ("SADD", "set", "a")])
        assert client.pipeline([("MEMORY", "USAGE", "large", "SAMPLES", 0), ("MEMORY", "usage", "none")]) == [
            5012,
            None,
        ]
        assert client.ask("MEMORY", "USAGE") == "-ERR wrong number of arguments for 'memory|usage' command"
        assert client.ask("MEMORY", "USAGE", "large", "SAMPLES") == "-ERR syntax error"
        assert "only MEMORY USAGE" in client.ask("MEMORY", "DOCTOR")
    command = [program("redis-cli"), "-p", str(port), "-n", "9", "--memkeys"]
    output = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True).stdout
    assert re.search(r"Biggest string found .*large.* has 5012 bytes", output), output
    assert "Sampled 3 keys" in output
