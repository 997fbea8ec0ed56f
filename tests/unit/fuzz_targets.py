"""Functions for the fuzzer. An exception from one of them, such as an AssertionError, is a bug."""

import os
import random
import re
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, cast
from unittest import mock

from gossip.frontends.http.access import AccessControl
from gossip.frontends.http.formats.url import parse_path_key, parse_query
from gossip.frontends.http.router import failing_endpoint
from gossip.frontends.http.writes import input_error
from gossip.input.errors import InvalidInput
from gossip.input.json_input import parse_items
from gossip.net.errors import ClientGone
from gossip.net.http.parser import parse_head
from gossip.net.http.reader import Reader
from gossip.net.http.request import BodyLimit, Request
from gossip.net.http.response import HttpError, encode_head
from gossip.net.limits import Limits
from gossip.sync.wire import codec
from gossip.sync.wire.codec import DecompressionError, decompress
from tests.support.fake_socket import FakeTimedSocket
from tests.support.fakes import next_head
from tests.unit.frontends.connection.command_port import serve_on_this_thread
from tests.unit.frontends.memcached.serving import Memcached
from tests.unit.frontends.redis.serving import Redis

_CHANGING = re.compile(rb"STAT (?:uptime|rusage_\w+|threads) \S+")
"""Statistics of the process, which are different each time."""

LIMITS = Limits(head_bytes=2000, target_bytes=1000, fields=20, chunk_line_bytes=100, request_seconds=5.0)
MAX_BODY = 4000
ACCESS = AccessControl(
    lambda _: failing_endpoint(404, "nothing is here"), ["map"], ["https://app.example"], lambda: (b"token",)
)


def decode_message(data: bytes) -> None:
    """Decode a peer's message, compressed or not. It is malformed, or encoding it again gives the same message."""
    try:
        data = decompress(data, 2**20)
    except DecompressionError:
        pass
    try:
        message = codec.decode(data)
    except codec.MalformedMessage, codec.UnknownVersion:
        return
    assert codec.decode(codec.encode(message)) == message
    assert all(key and key.decode() for key, _ in message.entries)


def read_requests(data: bytes) -> None:
    """Read all requests of a connection. The result must not depend on how the bytes are split into segments."""
    assert _results(data, len(data) or 1) == _results(data, 7)


def _results(data: bytes, segment_size: int) -> list[object]:
    segments = (data[start : start + segment_size] for start in range(0, len(data), segment_size))
    reader = Reader(FakeTimedSocket(segments), LIMITS)
    results: list[object] = []
    try:
        while True:
            head = parse_head(next_head(reader), LIMITS)
            request = Request(head, reader, limit=BodyLimit(MAX_BODY, "too large"))
            results.append((head.method, head.path, head.query, head.framing))
            results += [_try(parse_query, head.query), _try(parse_path_key, head.path[1:])]
            results.append(_try(ACCESS(head).answer, request))
            if request.has_unread_body:
                body = request.body
                assert len(body) <= MAX_BODY
                results.append((body, _try(partial(parse_items, max_value_bytes=1000, expiry_after=lambda _: 1), body)))
    except (HttpError, ClientGone) as end:
        return [*results, type(end)]


def _try[T](function: Callable[[T], object], argument: T) -> object:
    """Return the result, or the status of the refusal."""
    try:
        return function(argument)
    except InvalidInput as error:
        return input_error(error).response.status
    except HttpError as error:
        return int(encode_head(error.response, 0).split(b" ")[1])


_SHORT_PIECES = re.compile(rb"x{1000,9999}|.{1,7}", re.DOTALL)
"""Seven bytes, or more in the middle of a large value. The property tests make those of this letter."""


def _short_pieces(data: bytes) -> Iterator[bytes]:
    return (found[0] for found in _SHORT_PIECES.finditer(data))


class ScriptedClient:
    """A socket whose client sends these pieces, and reads all answers."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._unread = b""
        self.received = b""

    def recv(self, size: int, flags: int = 0) -> bytes:
        """Return what the client has sent. The only flag is MSG_PEEK."""
        piece = self._unread or next(self._pieces, b"")
        self._unread = piece if flags else piece[size:]
        return piece[:size]

    def recv_into(self, view: memoryview) -> int:
        piece = self.recv(len(view))
        view[: len(piece)] = piece
        return len(piece)

    def send(self, data: bytes) -> int:
        self.received += data
        return len(data)

    sendall = send

    def setblocking(self, _: bool) -> None:
        pass

    settimeout = setblocking

    def fileno(self) -> int:
        return 1

    def setsockopt(self, *_: int) -> None:
        pass


def run_commands(data: bytes) -> None:
    """Run all commands of a memcached client. The answers must not depend on how the bytes are split into pieces."""
    assert _answers_of_memcached(iter([data])) == _answers_of_memcached(_short_pieces(data))


def _answers_of_memcached(pieces: Iterator[bytes]) -> bytes:
    client, cache = ScriptedClient(pieces), Memcached()
    cache.server.server_close()
    serve_on_this_thread(cache.connection_class(cast(Any, client), ("127.0.0.1", 1), cache.server))
    assert b"the node failed" not in client.received
    return _CHANGING.sub(b"", client.received)


def run_redis_commands(data: bytes) -> None:
    """Run all commands of a Redis client. The replies must not depend on how the bytes are split into pieces."""
    with (  # INFO reports the memory and the CPU time of this process
        mock.patch("gossip.frontends.redis.commands.info.resident_bytes", return_value=2**25),
        mock.patch("os.times", return_value=os.times()),
    ):
        assert _replies_of_redis(iter([data])) == _replies_of_redis(_short_pieces(data))


def _replies_of_redis(pieces: Iterator[bytes]) -> bytes:
    random.seed(0)  # for RANDOMKEY
    client, redis = ScriptedClient(pieces), Redis()
    redis.server.server_close()
    serve_on_this_thread(redis.connection_class(cast(Any, client), ("127.0.0.1", 1), redis.server))
    assert b"the node failed" not in client.received
    return client.received


TARGETS = {
    "wire": decode_message,
    "request": read_requests,
    "memcached": run_commands,
    "redis": run_redis_commands,
}
