"""Requests as the libraries of other languages send them."""

import http.client
import socket
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from gossip.frontends.http.routes import CLIENT_ROUTES
from tests.support.cluster import cluster
from tests.support.nodes import RunningNode

JAVA = (
    "Connection: Upgrade, HTTP2-Settings\r\nContent-Length: {length}\r\nHost: localhost\r\n"
    "HTTP2-Settings: AAEAAEAAAAIAAAAAAAMAAAAAAAQBAAAAAAUAAEAAAAYABgAA\r\nUpgrade: h2c\r\n"
    "User-Agent: Java-http-client/17.0.15"
)
NODE = (
    "host: localhost\r\nconnection: keep-alive\r\n{}accept: */*\r\naccept-language: *\r\nsec-fetch-mode: cors\r\n"
    "user-agent: node\r\naccept-encoding: gzip, deflate{}"
)
GO = "Host: localhost\r\nUser-Agent: Go-http-client/1.1\r\n{}Accept-Encoding: gzip"
HEADERS = {
    "Node": (
        NODE.format("", ""),
        NODE.format("content-type: text/plain;charset=UTF-8\r\n", "\r\ncontent-length: {length}"),
    ),
    "Go": (GO.format(""), GO.format("Content-Length: {length}\r\n")),
    "Java": (JAVA, JAVA),
}
"""The headers that each language's usual client sends with its default settings: without a body, and with one."""


@pytest.fixture(scope="module")
def pods(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[RunningNode]]:
    """Three nodes with a peer secret, which keep 16 connections open."""
    secret = tmp_path_factory.mktemp("secret") / "secret"
    secret.write_text("the secret of three languages\n")
    with cluster([[f"--peer-secret-file={secret}", "--max-connections=16"]] * 3) as nodes:
        yield nodes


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


@pytest.mark.parametrize("language", HEADERS)
def test_program_writes_reads_sends_a_burst_and_watches(pods: list[RunningNode], language: str) -> None:
    def send(pod: int, line: str, body: bytes = b"") -> http.client.HTTPResponse:
        client = stack.enter_context(socket.create_connection(("127.0.0.1", pods[pod].client_port), timeout=30))
        headers = HEADERS[language][bool(body)].format(length=len(body))
        client.sendall(f"{line} HTTP/1.1\r\n{headers}\r\n\r\n".encode() + body)
        return stack.enter_context(http.client.HTTPResponse(client))

    def read(response: http.client.HTTPResponse) -> tuple[int, str]:
        response.begin()
        return response.status, response.read().decode()

    with ExitStack() as stack:
        events = send(2, "GET /watch?k=a&since=none")
        events.begin()
        assert b"event: reset\n" in events
        for key, value in (("a", "1"), ("b", "héllo")):
            assert read(send(0, f"PUT /map?k={key}&wait=2&timeout=30", value.encode())) == (201, "")
        assert b"event: put\n" in events
        assert read(send(1, "GET /map?k=a&k=b")) == (200, "a=1\nb=héllo\n")
        burst = [send(0, "GET /map?k=a") for _ in range(100)]
        assert [*map(read, burst)] == [(200, "a=1\n")] * 100
        assert read(send(0, "DELETE /map?k=a&k=b&wait=2&timeout=30")) == (204, "")
        assert b"event: delete\n" in events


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
