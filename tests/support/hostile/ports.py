"""How clients use each port: one row for each, so that bad clients can try all of them in the same way."""

import re
from collections.abc import Callable, Sequence
from typing import NamedTuple

from gossip.store.entry import Entry
from gossip.sync.wire import codec
from gossip.sync.wire.messages import Message
from tests.support.hostile import messages
from tests.support.nodes import RunningNode

MIB = 2**20


class Port(NamedTuple):
    """A row of `PORTS`. Its functions return the bytes of a request."""

    name: str
    number: Callable[[RunningNode], int]
    ask: Callable[[Sequence[bytes]], bytes]
    """Asks for the values of these keys."""
    write: Callable[[bytes, bytes], bytes]
    """Stores a value under a key."""
    claim: Callable[[bytes], bytes]
    """Begins a write whose value is this long, as a decimal number."""
    refusal: re.Pattern[bytes]
    """Where a refusal begins in what the node answers."""
    max_value_bytes: int = MIB
    connections: int = 512
    """How many clients the port allows."""


def post(body: bytes, *headers: str, path: str = "/exchange", method: str = "POST") -> bytes:
    """Returns a request with this body."""
    lines = (f"{method} {path} HTTP/1.1", "Host: localhost", f"Content-Length: {len(body)}", *headers, "", "")
    return "\r\n".join(lines).encode() + body


def _claim(target: str) -> Callable[[bytes], bytes]:
    return lambda length: b"%b HTTP/1.1\r\nHost: localhost\r\nContent-Length: %b\r\n\r\n" % (target.encode(), length)


def _put(prefix: str) -> Callable[[bytes, bytes], bytes]:
    return lambda key, value: post(value, path=f"/map?k={prefix}{key.decode()}", method="PUT")


def _get(keys: Sequence[bytes]) -> bytes:
    return b"GET /map?k=%b HTTP/1.1\r\nHost: localhost\r\n\r\n" % b"&k=".join(keys)


def _evaluate(keys: Sequence[bytes]) -> bytes:
    """Asks for one flag, or for all: providers can't choose."""
    return post(b"{}", path=f"/ofrep/v1/evaluate/flags/{keys[0].decode()}" if len(keys) == 1 else _ALL_FLAGS)


_ALL_FLAGS = "/ofrep/v1/evaluate/flags"


def _set(key: bytes, value: bytes) -> bytes:
    return b"set %b 0 0 %d\r\n%b\r\n" % (key, len(value), value)


def _words(*words: bytes) -> bytes:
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
    max_value_bytes=MIB - 1,
    connections=1024,
)
REDIS = Port(
    "Redis",
    lambda node: node.redis_port,
    lambda keys: _words(b"MGET", *keys),
    lambda key, value: _words(b"SET", key, value),
    lambda length: b"*3\r\n$3\r\nSET\r\n$7\r\nclaimed\r\n$%b\r\n" % length,
    re.compile(rb"-[A-Z]+ "),
    connections=1024,
)
PEERS = Port("peers", lambda node: node.peer_port, _want, _push, _claim("POST /exchange"), _HTTP_ERROR, connections=64)
PORTS = (HTTP, FLAGS, MEMCACHED, REDIS, PEERS)
