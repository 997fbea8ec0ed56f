"""Arbitrary bytes on the Redis port get replies that do not depend on how the bytes are split into packets."""

from hypothesis import given
from hypothesis import strategies as st

from gossip.frontends.redis.resp.parser import parse_one
from tests.support.resp import encode
from tests.unit.frontends.redis.serving import Redis
from tests.unit.fuzz_targets import run_redis_commands
from tests.unit.keyspace.cluster import Cluster

NAMES = b"""
GET MGET SET SETEX SETNX GETEX GETRANGE MSET APPEND INCR INCRBY DECRBY DEL EXISTS EXPIRE PEXPIREAT PERSIST TTL
KEYS SCAN MULTI EXEC DISCARD HELLO SELECT CLIENT CONFIG INFO SUBSCRIBE PSUBSCRIBE UNSUBSCRIBE PUBLISH PUBSUB RESET PING
LPUSH foo""".split()
ARGS = b"a b n 0 1 -1 60 9223372036854775807 99999999999999999999 EX NX GET MATCH COUNT CHANNELS * [a *a* \xff".split()
args = st.sampled_from([*ARGS, b"", b"\0a", b"two\r\nlines", b"x" * 70_000, b"x" * 1_100_000]) | st.binary(max_size=5)
commands = st.builds(lambda name, rest: encode(name, *rest), st.sampled_from(NAMES), st.lists(args, max_size=4))
typed = st.lists(args.filter(lambda arg: len(arg) < 100), max_size=4).map(lambda found: b" ".join(found) + b"\r\n")


@given(st.lists(commands | commands | typed | st.binary(max_size=20), max_size=10).map(b"".join))
def test_replies_do_not_depend_on_the_packets(raw: bytes) -> None:
    run_redis_commands(raw)


@given(st.lists(args, min_size=1, max_size=11), st.integers(0, 3), st.binary(max_size=3))
def test_only_one_whole_command_is_parsed_as_one(words: list[bytes], cut: int, added: bytes) -> None:
    whole = encode(*words)
    packet = whole[: len(whole) - cut] + added
    is_one = packet == whole and len(words) <= 9 and not any(b"\r\n" in word for word in words)
    assert parse_one(packet) == (words if is_one else None)


ON_ONE_KEY = [
    *("GET k", "SET k 1", "SET k 1 EX 600", "SET k 2 NX", "SETEX k 900 1", "INCR k", "GETDEL k", "TYPE k"),
    *("EXPIRE k 700", "EXPIRE k 0", "EXPIRE k x", "TTL k", "PERSIST k"),
    *("HSET k f 1", "HMGET k f g", "HGETALL k", "HGET k", "SADD k m"),
]


@given(st.lists(st.sampled_from(ON_ONE_KEY).map(str.split), min_size=1, max_size=12))
def test_command_in_a_packet_of_its_own_gets_the_same_reply_as_in_a_pipeline(sent: list[list[str]]) -> None:
    with Redis(api=Cluster(3).first, wait="all") as redis, redis.client() as client:
        alone = [client.ask(*command) for command in sent]
    with Redis(api=Cluster(3).first, wait="all") as redis, redis.client() as client:
        assert client.pipeline([["PING"], *sent]) == ["+PONG", *alone]
