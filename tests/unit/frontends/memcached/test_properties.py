"""Commands and arbitrary bytes on the memcached port get replies that do not depend on the split into packets."""

import re
from itertools import count
from unittest.mock import patch

from hypothesis import given
from hypothesis import strategies as st

from gossip.net.limits import Limits
from gossip.store.table import StoreLimits
from tests.unit.frontends.memcached.serving import replies_to
from tests.unit.fuzz_targets import run_commands

VALUE_BYTES = 300
"""The size limit of the tested node: a value must have fewer bytes than this."""

KEYS = [b"a", b"b", b"n", b"k" * 250, b"k" * 251, b"cl\xe9", b"a\x08\x7f", b"\t", b"\0a"]

VALID = (
    "get a b n|", "gets a|", "gat 60 a b|", "set a 5 0 1|x|", "set n 0 60 2|18|", "add a 0 0 0||", "append n 0 0 1|0|",
    "prepend a 0 0 1|y|", "cas a 0 0 1 5|z|", "incr n 5|", "decr n 999|", "touch n 0|", "delete a|", "flush_all|",
    "delete n noreply|", "version|", "mn|", "mg a v f t c k O1|", "ms b 1 T5 c|1|", "ma n N0 v|", "md b q|",
    "set a 0 0 2000000|",
)  # fmt: skip
valid = st.sampled_from([line.replace("|", "\r\n").encode() for line in VALID])
ARGS = b"get set cas incr touch mg ms ma 0 1 -1 2 99999999999 v b noreply YQ== T5 N1 MA q \0 \x80 HTTP/1.1".split(b" ")
args = st.sampled_from([*ARGS, *KEYS, b"\r", b"\n", b"O" * 40])
command_like = st.lists(args, max_size=8).map(lambda found: b" ".join(found) + b"\r\n")

keys = st.sampled_from(KEYS)
expiries = st.integers(-(2**63) - 1, 2**63) | st.sampled_from([0, 1, 60, 2_592_000, 2_592_001, 2**31, 2**63 - 1])
flags = st.integers(0, 2**64) | st.sampled_from([0, 7, 2**32 - 1, 2**32])
sizes = st.sampled_from([0, 1, VALUE_BYTES - 1, VALUE_BYTES, VALUE_BYTES + 1, 5000, 9000, 70_000])


def storing(name: bytes, key: bytes, flags: int, expiry: int, size: int, ending: bytes) -> bytes:
    return b"%b %b %d %d %d%b\r\n%b\r\n" % (name, key, flags, expiry, size, ending, b"1" * size)


stored = st.builds(
    storing,
    st.sampled_from([b"set", b"set", b"add", b"replace", b"append", b"prepend"]),
    keys,
    flags,
    expiries,
    sizes,
    st.sampled_from([b"", b"", b" noreply"]),
)
touched = st.builds(lambda *found: b"%b %d %b\r\n" % found, st.sampled_from([b"gat", b"gats"]), expiries, keys)
read = st.builds(lambda key: b"get %b\r\nmg %b v t f s\r\n" % (key, key), keys)
many = st.builds(lambda key, count: b"get" + (b" " + key) * count + b"\r\n", keys, st.sampled_from([249, 251, 3000]))
long_line = st.integers(2040, 2060).map(lambda size: b"x" * size + b"\r\n")
http = st.sampled_from([b"GET / HTTP/1.1\r\n", b"GET / HTTP/1.1 x\r\n", b"GET /%b HTTP/1.1\r\n" % (b"x" * 2100)])


@given(st.lists(valid | command_like | st.binary(max_size=20), max_size=12).map(b"".join))
def test_random_bytes_get_the_same_replies_in_several_packets(raw: bytes) -> None:
    run_commands(raw)


@given(
    st.lists(stored | stored | read | read | touched | many | valid | long_line | http, min_size=1, max_size=8),
    st.lists(st.integers(1, 10_000), max_size=10),
    st.integers(1, 5000),
)
def test_replies_do_not_depend_on_the_packets(commands: list[bytes], sizes: list[int], last_size: int) -> None:
    raw = b"".join(commands)
    packets, at = [], 0
    for size in sizes:
        packets.append(raw[at : at + size])
        at += size
    # Long lines and values get longer packets, because cutting them into single bytes would make the test slow.
    packets += re.findall(rb"(?s)[^\r]{1000,%d}|.{1,%d}" % (1000 + last_size, last_size), raw[at:])
    limits = StoreLimits(value_bytes=VALUE_BYTES)
    one_by_one = replies_to(commands, store_limits=limits)
    assert replies_to([raw], store_limits=limits) == one_by_one
    assert replies_to(filter(None, packets), store_limits=limits) == one_by_one
    with patch(
        "gossip.frontends.connection.command_connection.TURN_SECONDS", -1
    ):  # worker threads run all but the first command
        assert replies_to(filter(None, packets), store_limits=limits) == one_by_one
    with patch(
        "gossip.frontends.connection.command_connection.time.monotonic", count(1, 0.0015).__next__
    ):  # short turns
        assert replies_to(filter(None, packets), store_limits=limits, limits=Limits(request_seconds=1e9)) == one_by_one
    assert b"the node failed" not in one_by_one
