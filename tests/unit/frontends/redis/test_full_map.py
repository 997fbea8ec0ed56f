"""A full map takes a write that leaves a collection as long as it was, also with bytes that are stored escaped."""

import pytest

from gossip.store.table import StoreLimits
from tests.support.fakes import make_store
from tests.support.scripts import needs_lupa
from tests.unit.frontends.redis.serving import serving

SCRIPT = "return redis.call('HSET', KEYS[1], 'time', ARGV[1])"


def writes(value: bytes) -> dict[str, tuple[list[tuple], tuple]]:
    """Returns commands that replace `0000` by the value, each with a command that reads the value."""
    read_field = "HVALS", "hash"
    return {
        "HSET": ([("HSET", "hash", "time", value)], read_field),
        "transaction": ([("MULTI",), ("HMSET", "hash", "time", value), ("EXEC",)], read_field),
        "script": ([("EVAL", SCRIPT, 1, "hash", value)], read_field),
        "set": ([("MULTI",), ("SADD", "set", value), ("SREM", "set", "0000"), ("EXEC",)], ("SMEMBERS", "set")),
        "sorted set": (
            [("MULTI",), ("ZADD", "zset", 1, value), ("ZREM", "zset", "0000"), ("EXEC",)],
            ("ZRANGE", "zset", 0, -1),
        ),
    }


@pytest.mark.parametrize(
    "write", [pytest.param(name, marks=needs_lupa if name == "script" else ()) for name in writes(b"")]
)
@pytest.mark.parametrize("total_bytes", [1000, 2000], ids=["full", "overfilled by a peer"])
@pytest.mark.parametrize(
    ("value", "fits"), [(b"0001", True), (b"000\xf5", True), (b"\xf6\xf7\xf6\xf7", True), (b"0000\xf5", False)]
)
def test_full_map_takes_a_collection_of_unchanged_length(write: str, total_bytes: int, value: bytes, fits: bool):
    with serving(store_limits=StoreLimits(store_bytes=1000)) as redis, redis.client() as client:
        client.pipeline([("HSET", "hash", "time", "0000"), ("SADD", "set", "0000"), ("ZADD", "zset", 1, "0000")])
        peer = make_store(2)
        peer.put(b"filler", bytes(total_bytes - len(b"filler") - redis.store.total_bytes))
        assert not redis.store.merge(peer.items()).refused
        commands, read = writes(value)[write]
        reply = client.pipeline(commands)[-1]
        assert ("OOM the map is full" not in str(reply), client.ask(*read)) == (fits, [value if fits else b"0000"])


@pytest.mark.parametrize(
    "write", [pytest.param(name, marks=needs_lupa if name == "script" else ()) for name in writes(b"")]
)
def test_write_without_room_counts_as_a_refused_write_and_not_as_a_refused_command(write: str) -> None:
    with serving(store_limits=StoreLimits(store_bytes=1000)) as redis, redis.client() as client:
        commands, _ = writes(bytes(2000))[write]
        assert "OOM the map is full" in str(client.pipeline(commands)[-1])
        assert (redis.metrics.refused_writes.total, redis.metrics.refused_commands.totals) == (1, {})
