"""A server that streams whatever a test feeds it."""

import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from gossip.net.http.request import Request
from gossip.net.http.response import Response
from gossip.net.http.server import HttpServer
from gossip.net.http.streaming import Streamer, StreamMessages
from tests.unit.net.http.serving import serving

NEVER = float("inf")


class FakeFeed:
    """A feed that yields the chunks that the test adds to it."""

    def __init__(self, *chunks: bytes, ends: bool = False, deadline: float = NEVER) -> None:
        self.chunks = [*chunks]
        self.ends = ends
        """Whether the streamed response ends after the feed's last chunk."""
        self.ended = False
        self.is_closed = False
        self.deadline = deadline
        """The monotonic time before which the feed yields no chunk. Infinity means that there is no such delay."""
        self.on_next: Callable[[], object] = lambda: None

    def next_chunk(self, now: float) -> bytes:
        if not self.chunks or (self.deadline != NEVER and now < self.deadline):
            return b""
        self.on_next()
        self.deadline = NEVER
        self.ended = self.ends and len(self.chunks) == 1
        return self.chunks.pop(0)

    def sleep(self, wake) -> bool:
        return False

    def close(self) -> None:
        self.is_closed = True


MESSAGES = StreamMessages("no more than {}", "read nothing", "read slowly", "failed")


class StreamingServer:
    """A server that answers each request with the next feed."""

    def __init__(self, feeds: tuple[FakeFeed, ...], limit: int, timeout: float) -> None:
        self.streamer = Streamer(self._collect, limit, timeout, MESSAGES)
        self.collections = 0
        self.on_collect: Callable[[], object] = lambda: None
        self._feeds = iter(feeds)
        self.server: HttpServer

    def _collect(self) -> int:
        self.collections += 1
        self.on_collect()
        return 1

    def get(self, request: Request) -> Response:
        response = Response(200, (), "text/plain", (("X-A", "b"),))
        raise self.streamer.open(request.head, response, next(self._feeds))

    def update(self, feed: FakeFeed, *chunks: bytes, ends: bool = False) -> None:
        feed.ends = ends
        feed.chunks += chunks
        self.streamer.wake()


@contextmanager
def streaming(*feeds: FakeFeed, limit: int = 10, timeout: float = 10.0, **options: Any) -> Iterator[StreamingServer]:
    made = StreamingServer(feeds, limit, timeout)
    with serving(made.get, **options) as made.server:
        try:
            yield made
        finally:
            made.streamer.stop()


def receive_until(client: socket.socket, end: bytes) -> bytes:
    received = b""
    while not received.endswith(end):
        more = client.recv(65536)
        assert more, received
        received += more
    return received
