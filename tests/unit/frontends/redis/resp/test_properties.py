"""Arbitrary bytes on the Redis port get replies that do not depend on how the bytes are split into packets."""

from hypothesis import given
from hypothesis import strategies as st

from tests.support.resp import encode
from tests.unit.fuzz_targets import run_redis_commands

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
