"""A server in this process, endpoints for it, and ways to talk to it."""

import select
import socket
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Any

from gossip.net.http.request import BodyLimit, Endpoint, Request
from gossip.net.http.response import HttpError, Response
from gossip.net.http.server import HttpServer
from gossip.net.limits import Limits
from tests.support.fakes import FakeMonotonicClock, receive_all
from tests.support.nodes import wait_until

EXPECTING_PUT = b"PUT / HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 5\r\nConnection: close\r\n\r\n"

IMPATIENT = Limits(request_seconds=0.1)

GET = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"
LAST_GET = b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
PUT = b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nvalue"
LAST_PUT = PUT.replace(b"Host: x", b"Host: x\r\nConnection: close")
HTTP_1_0_GET = b"GET / HTTP/1.0\r\n\r\n"


def endpoint_of(answer: Callable[[Request], Response], max_body: int = 1000) -> Endpoint:
    return Endpoint(answer, BodyLimit(max_body, "too large"))


def body_or_path(request: Request) -> Response:
    """Returns the body of a PUT, or else the path."""
    return Response(200, (request.body if request.head.method == "PUT" else request.head.path,))


echo = endpoint_of(body_or_path)


def not_found(request: Request) -> Response:
    raise HttpError(404, "nothing is here")


def broken(request: Request) -> Response:
    raise RuntimeError("a bug")


@contextmanager
def serving(
    endpoint: Endpoint | Callable[[Request], Response] = echo,
    limits: Limits = Limits(),  # noqa: B008
    **options: Any,
) -> Iterator[HttpServer]:
    """A running server whose requests all go to one endpoint or function."""
    endpoint = endpoint if isinstance(endpoint, Endpoint) else endpoint_of(endpoint)
    server = HttpServer("127.0.0.1", 0, lambda _: endpoint, limits, **options)
    server.start()
    try:
        yield server
    finally:
        server.stop()


def connect(server: HttpServer) -> socket.socket:
    return socket.create_connection(("127.0.0.1", server.port), timeout=10)


def talk(server: HttpServer, raw: bytes) -> bytes:
    """Sends raw bytes to the server, and returns all bytes that the server sends until it closes the connection."""
    with connect(server) as client:
        client.sendall(raw)
        return receive_all(client)


def statuses(responses: bytes) -> list[int]:
    return [int(response[:3]) for response in responses.split(b"HTTP/1.1 ")[1:]]


def bodies(responses: bytes) -> list[bytes]:
    return [response.partition(b"\r\n\r\n")[2] for response in responses.split(b"HTTP/1.1 ")[1:]]


def counted(server: HttpServer, count: int) -> dict[tuple[str, int], int]:
    """Waits until the server has recorded the latency of `count` requests. Returns the counts by method and status."""
    wait_until(lambda: sum(server.requests.durations[0]) == count, what=f"{count} timed requests")
    return server.requests.counts


def connect_with_small_buffer(server: HttpServer, raw: bytes) -> socket.socket:
    """Returns a client socket that has sent `raw`, and whose receive buffer is so small that large responses block."""
    client = socket.socket()
    client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2048)
    client.connect(("127.0.0.1", server.port))
    client.sendall(raw)
    return client


def send_apart(server: HttpServer, client: socket.socket, chunks: Iterable[bytes]) -> None:
    """Sends the chunks so that the server receives each one separately."""

    def has_received() -> bool:
        connections = server._open.copy().values()
        return any(each.address == client.getsockname() and not each.has_input() for each in connections)

    for chunk in chunks:
        client.sendall(chunk)
        wait_until(has_received, pause=0.001)


def response_as_time_passes(client: socket.socket, clock: FakeMonotonicClock, step: float) -> bytes:
    """Moves the clock on by `step` seconds at a time, until the client has a response or is disconnected."""

    def has_response() -> bool:
        clock.now += step
        return bool(select.select([client], [], [], 0)[0])

    wait_until(has_response, pause=0.01)
    return client.recv(1000)
