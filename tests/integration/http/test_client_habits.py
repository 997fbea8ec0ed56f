"""Requests as the libraries of other languages send them."""

import http.client
import socket
from collections.abc import Iterator

import pytest

from gossip.frontends.http.routes import CLIENT_ROUTES
from tests.support.nodes import RunningNode


@pytest.fixture
def client(node: RunningNode) -> Iterator[socket.socket]:
    with socket.create_connection(("127.0.0.1", node.client_port), timeout=10) as client:
        yield client


def respond(client: socket.socket, *pieces: bytes) -> http.client.HTTPResponse:
    """Sends a request, and returns its response, whose body is unread."""
    for piece in pieces:
        client.sendall(piece)
    response = http.client.HTTPResponse(client)
    response.begin()
    return response


@pytest.mark.parametrize(
    "accept", ["application/json, text/plain, */*", "text/plain, application/json, application/*+json, */*"]
)
def test_read_of_axios_and_rest_template_is_json_unless_it_asks_for_text(client: socket.socket, accept: str) -> None:
    head = f" HTTP/1.1\r\nHost: localhost\r\nUser-Agent: any\r\nAccept: {accept}\r\n\r\n".encode()
    assert respond(client, b"GET /map?k=a" + head).read().startswith(b'{"a": {"value": "1", ')
    response = respond(client, b"GET /map?k=a&format=text" + head)
    assert (response.read(), response.headers["Warning"]) == (b"a=1\n", None)


@pytest.mark.parametrize("route", CLIENT_ROUTES, ids=lambda route: f"{route.method} {route.path}")
def test_empty_chunked_body_is_like_a_length_of_0(node: RunningNode, route) -> None:
    def outcome(*framing: bytes) -> tuple[int, bool]:
        node.put("n", b"1")
        query = "k=n&ttl=60&max=9&per=1&prefix=n&channel=n"
        path = route.path + "n" * (route.path.endswith("/") and route.path != "/")
        with socket.create_connection(("127.0.0.1", node.client_port), timeout=10) as client:
            start = f"{route.method} {path}?{query} HTTP/1.1\r\nHost: localhost\r\n".encode()
            with respond(client, start, *framing) as response:
                return response.status, response.will_close and not route.body  # a refusal leaves a body unread

    assert outcome(b"Transfer-Encoding: chunked\r\n\r\n", b"0\r\n\r\n") == outcome(b"Content-Length: 0\r\n\r\n")


def test_chunked_body_with_parameters_is_still_refused(client: socket.socket) -> None:
    head = b"POST /add?k=hits HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n"
    response = respond(client, head + b"3\r\nn=5\r\n0\r\n\r\n")
    assert (response.status, response.will_close) == (422, True)
    assert response.read().startswith(b"leave the body empty")
