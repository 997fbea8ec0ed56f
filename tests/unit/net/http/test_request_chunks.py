"""The event loop gives the same responses, however the bytes of the requests are split into chunks."""

import math
from typing import Any, cast
from unittest.mock import patch

from hypothesis import given
from hypothesis import strategies as st

from gossip.net.http.connection import HttpConnection
from gossip.net.http.server import HttpServer
from gossip.net.limits import Limits
from tests.unit.net.http.serving import GET, PUT, bodies, echo

LONG_PUT = b"PUT / HTTP/1.1\r\nHost: x\r\nX: %b\r\nContent-Length: 900\r\n\r\n%b" % (b"h" * 1100, b"\r\n\r\n" * 225)
RESPONSES = {GET: b"/", b"\r\n" + GET: b"/", PUT: b"value", LONG_PUT: b"\r\n\r\n" * 225}


class ScriptedSocket:
    """A fake socket that receives the bytes in `arrived`, and collects all sent bytes in `sent`."""

    def __init__(self) -> None:
        self.arrived = b""
        self.sent = b""

    def recv(self, size: int) -> bytes:
        received, self.arrived = self.arrived[:size], self.arrived[size:]
        return received

    def send(self, data: bytes) -> int:
        self.sent += data
        return len(data)

    def setblocking(self, _: bool) -> None:
        pass

    def setsockopt(self, *_: int) -> None:
        pass


# Turns are unlimited here, because a worker thread might otherwise serve the last requests.
@patch("gossip.net.http.pipelining.TURN_SECONDS", math.inf)
@given(st.lists(st.sampled_from([*RESPONSES]), max_size=6), st.lists(st.integers(1, 400), min_size=1))
def test_responses_do_not_depend_on_the_chunks(requests: list[bytes], sizes: list[int]) -> None:
    server = HttpServer("127.0.0.1", 0, lambda _: echo, Limits())
    server.server_close()
    client, raw = ScriptedSocket(), b"".join(requests)
    connection = HttpConnection(cast(Any, client), ("127.0.0.1", 1), server)
    while raw:
        for size in sizes:
            client.arrived, raw = raw[:size], raw[size:]
            if client.arrived:
                connection.serve_ready()
                assert connection.flush()
    assert bodies(client.sent) == [RESPONSES[request] for request in requests]
