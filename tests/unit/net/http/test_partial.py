"""Requests that arrive in several chunks."""

import random
import socket
import tracemalloc
from contextlib import ExitStack
from itertools import pairwise

import pytest

from gossip.net.http.request import Request
from gossip.net.http.response import Response
from tests.support.fakes import receive_all
from tests.support.nodes import wait_until
from tests.unit.net.http.serving import (
    EXPECTING_PUT,
    GET,
    LAST_GET,
    LAST_PUT,
    PUT,
    bodies,
    body_or_path,
    connect,
    endpoint_of,
    send_apart,
    serving,
    statuses,
)


@pytest.mark.parametrize(
    "chunks",
    [
        [LAST_PUT[:-5], LAST_PUT[-5:]],
        [LAST_PUT[:10], LAST_PUT[10:]],
        [LAST_PUT[:10], LAST_PUT[10:-1], LAST_PUT[-1:]],
        [LAST_PUT[at : at + 1] for at in range(len(LAST_PUT))],
    ],
    ids=["head and body", "half a head", "half a head, half a body", "single bytes"],
)
def test_request_in_chunks_is_answered(chunks: list[bytes]) -> None:
    with serving() as server, connect(server) as client:
        send_apart(server, client, chunks)
        assert bodies(receive_all(client)) == [b"value"]


def test_next_request_may_begin_in_the_last_chunk() -> None:
    with serving() as server, connect(server) as client:
        send_apart(server, client, [PUT[:-2], PUT[-2:] + GET[:7], GET[7:] + GET + PUT[:-5], PUT[-5:] + LAST_GET])
        responses = bodies(receive_all(client))
    assert responses == [b"value", b"/", b"/", b"value", b"/"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("framing", "chunks", "body"),
    [
        (b"Content-Length: 100", [b"x"] * 100, b"x" * 100),
        (b"Content-Length: 5\r\nExpect: 100-continue", [b"va", b"lue"], b"value"),
        (b"Content-Length: 70000", [b"x" * 35_000] * 2, b"x" * 70_000),
        (b"Transfer-Encoding: chunked", [b"5\r\nva", b"lue\r\n0\r\n", b"\r\n"], b"value"),
    ],
    ids=["small", "expected", "large", "chunked"],
)
def test_endpoint_starts_once_for_each_request(framing: bytes, chunks: list[bytes], body: bytes) -> None:
    starts: list[None] = []

    def answer(request: Request) -> Response:
        if request.head.method == "PUT":
            starts.append(None)
        return body_or_path(request)

    with serving(endpoint_of(answer, max_body=100_000)) as server, connect(server) as client:
        # The request is sent twice, because its head is in the request cache the second time.
        for count in (1, 2):
            send_apart(server, client, [b"PUT / HTTP/1.1\r\nHost: x\r\n%b\r\n\r\n" % framing, *chunks])
            response = b""
            while not response.endswith(b"\r\n\r\n" + body):
                received = client.recv(100_000)
                assert received, response[:1000]
                response += received
            assert len(starts) == count


@pytest.mark.parametrize(
    ("framing", "status"),
    [
        (b"Content-Length: 1001", 413),
        (b"Content-Length: 1001\r\nExpect: 100-continue", 413),
        (b"Content-Length: 1000000000", 413),
        (b"X: no length", 411),
        (b"Content-Length: 5\r\nExpect: tea", 417),
    ],
)
def test_body_that_is_refused_is_not_waited_for(framing: bytes, status: int) -> None:
    with serving() as server, connect(server) as client:
        client.sendall(b"PUT / HTTP/1.1\r\nHost: x\r\n%b\r\n\r\n" % framing)
        assert statuses(client.recv(1000)) == [status]


@pytest.mark.parametrize("size", [65_536, 65_537, 300_000])
def test_large_body_in_chunks_arrives_whole(size: int) -> None:
    def length(request: Request) -> Response:
        has_body = request.head.method == "PUT"
        return Response(200, (b"%d" % len(request.body),) if has_body else ())

    head = b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\nConnection: close\r\n\r\n" % size
    with serving(endpoint_of(length, max_body=300_000)) as server, connect(server) as client:
        send_apart(server, client, [head[:20], head[20:], bytes(size - 1), b"x"])
        assert bodies(receive_all(client)) == [b"%d" % size]


@pytest.mark.slow
@pytest.mark.parametrize("chunks", [[EXPECTING_PUT], [EXPECTING_PUT[:30], EXPECTING_PUT[30:]]])
def test_client_is_told_once_to_continue(chunks: list[bytes]) -> None:
    with serving() as server, connect(server) as client:
        send_apart(server, client, chunks)
        assert client.recv(1000) == b"HTTP/1.1 100 Continue\r\n\r\n"
        send_apart(server, client, [b"va", b"lue"])
        assert bodies(receive_all(client)) == [b"value"]


def test_stop_closes_connections_with_partial_requests() -> None:
    with serving() as server, connect(server) as client:
        send_apart(server, client, [LAST_PUT[:-1]])
        server.stop()
        assert receive_all(client) == b""
        wait_until(lambda: server.connections == 0)


def test_missing_rest_of_a_body_costs_the_memory_of_what_has_arrived_once() -> None:
    head, body = b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 65536\r\n\r\n", bytes(65_000)
    with serving(endpoint_of(body_or_path, max_body=65_536)) as server, ExitStack() as clients:
        tracemalloc.start()
        try:
            for _ in range(20):
                send_apart(server, clients.enter_context(connect(server)), [head[:20], head[20:] + body])
            assert 20 * 65_000 < tracemalloc.get_traced_memory()[0] < 20 * 90_000
        finally:
            tracemalloc.stop()


def test_body_in_chunks_does_not_run_as_a_request_if_the_client_reads_slowly() -> None:
    large = bytes(8 * 2**20)

    def answer(request: Request) -> Response:
        return Response(200, (request.body, large) if request.head.method == "PUT" else ())

    head = b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n" % (len(GET) + 1)
    with serving(answer) as server, connect(server) as client:
        send_apart(server, client, [head + GET, b"."])
        client.shutdown(socket.SHUT_WR)
        assert bodies(receive_all(client)) == [GET + b"." + large]


LONG_PUT = b"PUT / HTTP/1.1\r\nHost: x\r\nX: %b\r\nContent-Length: 900\r\n\r\n%b" % (b"h" * 1100, b"\r\n\r\n" * 225)
RESPONSES = {GET: b"/", b"\r\n" + GET: b"/", PUT: b"value", LONG_PUT: b"\r\n\r\n" * 225}


@pytest.mark.parametrize("seed", range(5))
def test_responses_do_not_depend_on_the_chunks(seed: int) -> None:
    rng = random.Random(seed)
    requests = rng.choices([*RESPONSES], k=12)
    raw = b"".join(requests)
    cuts = [0, *sorted(rng.sample(range(1, len(raw)), 60)), len(raw)]
    with serving() as server, connect(server) as client:
        send_apart(server, client, [raw[start:end] for start, end in pairwise(cuts)])
        client.shutdown(socket.SHUT_WR)
        assert bodies(receive_all(client)) == [RESPONSES[request] for request in requests]
