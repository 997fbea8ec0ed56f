"""Request builders for each of a node's ports, so that one test with hostile clients can run on every protocol."""

import re
from collections.abc import Callable, Sequence
from typing import NamedTuple

from gossip.store.entries.entry import Entry
from gossip.sync.wire import codec
from gossip.sync.wire.messages import Message
from tests.support.hostile import messages
from tests.support.nodes import RunningNode

MIB = 2**20


class Port(NamedTuple):
    """Describes one port and protocol of a node for tests. `ask`, `write` and `claim` build the bytes of a request."""

    name: str
    number: Callable[[RunningNode], int]
    ask: Callable[[Sequence[bytes]], bytes]
    """Builds a request that reads the given keys."""
    write: Callable[[bytes, bytes], bytes]
    """Builds a request that writes a value, given (key, value)."""
    claim: Callable[[bytes], bytes]
    """Builds only the head of a write request, which announces a value of the given length (as decimal digits)."""
    refusal: re.Pattern[bytes]
    """Matches the beginning of an error response in this port's protocol."""
    max_value_bytes: int = 8 * MIB
    connections: int = 512
    """Maximum number of concurrent connections that the port accepts by default."""


def post(body: bytes, *headers: str, path: str = "/exchange", method: str = "POST") -> bytes:
    """Returns the bytes of an HTTP request with `body`, by default a POST to the peer endpoint `/exchange`."""
    lines = (f"{method} {path} HTTP/1.1", "Host: localhost", f"Content-Length: {len(body)}", *headers, "", "")
    return "\r\n".join(lines).encode() + body


def _claim(target: str) -> Callable[[bytes], bytes]:
    return lambda length: b"%b HTTP/1.1\r\nHost: localhost\r\nContent-Length: %b\r\n\r\n" % (target.encode(), length)


def _put(prefix: str) -> Callable[[bytes, bytes], bytes]:
    return lambda key, value: post(value, path=f"/map?k={prefix}{key.decode()}", method="PUT")


def _get(keys: Sequence[bytes]) -> bytes:
    return b"GET /map?k=%b HTTP/1.1\r\nHost: localhost\r\n\r\n" % b"&k=".join(keys)


def _evaluate(keys: Sequence[bytes]) -> bytes:
    """Builds an OFREP request for one feature flag, or for all flags if given several keys (OFREP has no subsets)."""
    return post(b"{}", path=f"/ofrep/v1/evaluate/flags/{keys[0].decode()}" if len(keys) == 1 else _ALL_FLAGS)


_ALL_FLAGS = "/ofrep/v1/evaluate/flags"


def _set(key: bytes, value: bytes) -> bytes:
    return b"set %b 0 0 %d\r\n%b\r\n" % (key, len(value), value)


def _resp_command(*words: bytes) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


def _want(keys: Sequence[bytes]) -> bytes:
    return post(codec.encode(Message(messages.PEER, wants=[*keys])))


def _push(key: bytes, value: bytes) -> bytes:
    return post(codec.encode(Message(messages.PEER, entries=[(key, Entry(messages.now(), 1, value))])))


_HTTP_ERROR = re.compile(rb"HTTP/1\.1 [45]")

HTTP = Port("HTTP", lambda node: node.client_port, _get, _put(""), _claim("PUT /map?k=claimed"), _HTTP_ERROR)
FLAGS = Port("flags", HTTP.number, _evaluate, _put("flags/"), _claim(f"POST {_ALL_FLAGS}"), _HTTP_ERROR)
MEMCACHED = Port(
    "memcached",
    lambda node: node.memcached_port,
    lambda keys: b"get %b\r\n" % b" ".join(keys),
    _set,
    lambda length: b"set claimed 0 0 %b\r\n" % length,
    re.compile(rb"(?:SERVER_|CLIENT_)?ERROR"),
    max_value_bytes=8 * MIB - 1,
    connections=1024,
)
REDIS = Port(
    "Redis",
    lambda node: node.redis_port,
    lambda keys: _resp_command(b"MGET", *keys),
    lambda key, value: _resp_command(b"SET", key, value),
    lambda length: b"*3\r\n$3\r\nSET\r\n$7\r\nclaimed\r\n$%b\r\n" % length,
    re.compile(rb"-[A-Z]+ "),
    connections=1024,
)
PEERS = Port(
    "peers",
    lambda node: node.peer_port,
    _want,
    _push,
    _claim("POST /exchange"),
    _HTTP_ERROR,
    max_value_bytes=16 * MIB,
    connections=64,
)
PORTS = (HTTP, FLAGS, MEMCACHED, REDIS, PEERS)
