"""The responses that a client receives on one HTTP connection, over loopback."""

import gc
import logging
import re
import weakref

import pytest

from gossip.net.http.handler import RequestHandler
from gossip.net.http.request import Request
from gossip.net.http.response import HttpError, Response
from gossip.net.limits import Limits
from tests.support.fakes import receive_all
from tests.support.mentions import Mentions
from tests.support.nodes import wait_until
from tests.support.timeouts import ENDLESS
from tests.unit.logged import logged
from tests.unit.net.http.serving import (
    GET,
    HTTP_1_0_GET,
    LAST_GET,
    LAST_PUT,
    PUT,
    bodies,
    broken,
    connect,
    connect_with_small_buffer,
    counted,
    endpoint_of,
    not_found,
    serving,
    statuses,
    talk,
)

HTTP_1_0_KEPT_GET = b"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n"


def test_pipelined_requests_are_answered_in_order() -> None:
    with serving() as server:
        responses = talk(server, b"GET /a HTTP/1.1\r\nHost: x\r\n\r\n" + PUT + LAST_GET)
    assert bodies(responses) == [b"/a", b"value", b"/"]
    assert responses.count(b"Connection: close") == 1


@pytest.mark.parametrize(
    ("raw", "expected"),
    [
        (LAST_GET, [200]),
        (HTTP_1_0_GET, [200]),
        (GET + b"nonsense\r\n\r\n" + GET, [200, 400]),
        (b"PUT / HTTP/1.1\r\nHost: x\r\n\r\n" + GET, [411]),
        (b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 1001\r\n\r\n" + bytes(1001), [413]),
        (b"PUT / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nnonsense\r\n" + GET, [400]),
    ],
    ids=["Connection: close", "HTTP/1.0", "bad head", "no length", "body too large", "bad chunk"],
)
def test_connection_is_closed_if_the_next_request_cannot_follow(raw: bytes, expected: list[int]) -> None:
    with serving() as server:
        responses = talk(server, raw)
    assert statuses(responses) == expected
    assert b"\r\nConnection: close\r\n" in responses


def test_http_1_0_client_is_told_that_its_connection_is_kept() -> None:
    with serving() as server:
        responses = talk(server, HTTP_1_0_KEPT_GET + HTTP_1_0_GET)
    assert statuses(responses) == [200, 200]
    assert responses.count(b"\r\nConnection: keep-alive\r\n") == 1


def test_http_error_does_not_end_the_connection() -> None:
    with serving(not_found) as server:
        assert bodies(talk(server, GET + LAST_GET)) == [b"nothing is here\n"] * 2


@pytest.mark.parametrize("raw", [GET, PUT], ids=["without a body", "with a body"])
@pytest.mark.parametrize("error", [HttpError(409, "no"), HttpError(409, "no", close=True), RuntimeError("a bug")])
def test_endpoint_that_fails_runs_once(raw: bytes, error: Exception) -> None:
    runs: list[bytes] = []

    def fail_the_second_time(request: Request) -> Response:
        runs.append(request.body if raw == PUT else b"")
        if len(runs) == 2:
            raise error
        return Response(200)

    with serving(fail_the_second_time) as server, connect(server) as client:
        client.sendall(raw)
        assert statuses(client.recv(1000)) == [200]
        client.sendall(raw)
        response = client.recv(1000)
        assert len(runs) == 2
        assert statuses(response) == [409 if isinstance(error, HttpError) else 500]
        stays_open = isinstance(error, HttpError) and not error.close
        assert (b"\r\nConnection: close\r\n" in response) is not stays_open


def test_bug_in_an_endpoint_is_answered_and_logged(caplog: pytest.LogCaptureFixture) -> None:
    with serving(broken) as server:
        for _ in range(2):
            assert bodies(talk(server, GET + GET)) == [Mentions("failed", "see its log")]
    assert "a bug" in caplog.text


def test_head_request_gets_the_length_without_the_body() -> None:
    with serving() as server:
        responses = talk(server, b"HEAD /abc HTTP/1.1\r\nHost: x\r\n\r\n" + LAST_GET)
        assert bodies(responses) == [b"", b"/"]
        assert b"\r\nContent-Length: 4\r\n" in responses
        assert bodies(talk(server, b"HEAD / HTTP/1.1\r\nHost: x\r\nExpect: tea\r\n\r\n")) == [b""]


def test_client_that_expects_100_continue_gets_it() -> None:
    with serving() as server, connect(server) as client:
        client.sendall(LAST_PUT.replace(b"Host: x", b"Host: x\r\nExpect: 100-continue").removesuffix(b"value"))
        assert client.recv(1000) == b"HTTP/1.1 100 Continue\r\n\r\n"
        client.sendall(b"value")
        assert bodies(receive_all(client)) == [b"value"]


@pytest.mark.parametrize("sizes", [[0], [65_535], [65_536], [300_000], [1] * 70_000, [10, 200_000, 10, 70_000, 5]])
def test_large_responses_arrive_whole(sizes: list[int]) -> None:
    body = [bytes([at % 251]) * size for at, size in enumerate(sizes)]
    with serving(lambda request: Response(200, body)) as server:
        responses = talk(server, LAST_GET)
    assert responses.partition(b"\r\n\r\n")[2] == b"".join(body)


def test_client_that_disconnects_within_a_request_is_not_counted() -> None:
    with serving() as server:
        with connect(server) as client:
            client.sendall(PUT[:-1])
        wait_until(lambda: server.connections == 0)
        assert statuses(talk(server, LAST_GET)) == [200]
        assert counted(server, 1) == {("GET", 200): 1}


def test_response_that_is_not_read_reserves_only_its_own_size() -> None:
    large = bytes(8 * 2**20)

    def answer(request: Request) -> Response:
        if request.head.method == "PUT":
            return Response(200, (b"%d" % len(request.body),))
        request.acquire_memory(6 * len(large))
        return Response(200, (large,))

    put = b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 100000\r\nConnection: close\r\n\r\n" + bytes(100_000)
    endpoint = endpoint_of(answer, max_body=200_000)
    limits = Limits(large_bytes=10 * 2**20, request_seconds=ENDLESS)
    with serving(endpoint, limits) as server, connect_with_small_buffer(server, GET):
        wait_until(lambda: server.requests.counts)
        assert bodies(talk(server, put)) == [b"100000"]


@pytest.fixture
def access_log(caplog: pytest.LogCaptureFixture) -> pytest.LogCaptureFixture:
    caplog.set_level(logging.INFO, "gossipcar.access")
    return caplog


def access_lines(caplog: pytest.LogCaptureFixture) -> list[str]:
    """Returns the lines of the access log without the fields `ms` and `client`, after checking the format of
    those two.
    """
    lines = [line.partition(" ms=") for line in logged(caplog) if "logger=access" in line]
    assert all(re.fullmatch(r"[0-9.e-]+ client=127\.0\.0\.1:[0-9]+", line[2]) for line in lines)
    return [line[0].removeprefix("level=info logger=access msg=request ") for line in lines]


def test_access_log_has_a_line_for_each_request(access_log: pytest.LogCaptureFixture) -> None:
    with serving(logs_access=True) as server, connect(server) as client:
        # The request is sent repeatedly, so that it is also served from the request cache.
        for _ in range(3):
            client.sendall(GET)
            assert statuses(client.recv(1000)) == [200]
        client.sendall(PUT + LAST_GET.replace(b"GET", b"HEAD"))
        receive_all(client)
    get = "method=GET path=/ status=200 bytes=1"
    put, head = "method=PUT path=/ status=200 bytes=5", "method=HEAD path=/ status=200 bytes=0"
    assert access_lines(access_log) == [get, get, get, put, head]


def test_access_log_has_failed_requests(access_log: pytest.LogCaptureFixture) -> None:
    with serving(not_found, logs_access=True) as server:
        talk(server, GET + b"nonsense\r\n\r\n")
    with serving(broken, logs_access=True) as server:
        talk(server, GET)
    with serving(limits=Limits(connections=0), logs_access=True) as server:
        talk(server, b"")
    assert access_lines(access_log) == [
        "method=GET path=/ status=404 bytes=16",
        "status=400 bytes=65",
        "method=GET path=/ status=500 bytes=52",
        "status=503 bytes=38",
    ]


def test_access_log_truncates_long_keys(access_log: pytest.LogCaptureFixture) -> None:
    long = b"/map/" + b"a" * 300 + b"?k=" + b"b" * 300
    with serving(logs_access=True) as server:
        for target in (b"/map?k=a%20b&ttl=5", b"/map/\xff", long):
            talk(server, LAST_GET.replace(b"GET /", b"GET " + target))
    assert access_lines(access_log) == [
        'method=GET path=/map query="k=a%20b&ttl=5" status=200 bytes=4',
        r'method=GET path="/map/\ufffd" status=200 bytes=6',
        f'method=GET path=/map/{"a" * 195} query="k={"b" * 198}" status=200 bytes=305',
    ]


def test_closed_connection_takes_no_memory() -> None:
    """A connection must be in no reference cycle, because `gc.freeze` hides existing objects from the cycle
    collector.
    """
    connections = []

    def watched(connection, *arguments) -> RequestHandler:
        connections.append(weakref.ref(connection))
        return RequestHandler(connection, *arguments)

    with serving(handler_class=watched) as server:
        try:
            with connect(server) as client:
                client.sendall(GET)
                assert statuses(client.recv(1000)) == [200]
                gc.freeze()
            wait_until(lambda: talk(server, LAST_GET) and not connections[0](), 30, "the end of the connection")
        finally:
            gc.unfreeze()


def test_complete_head_over_the_limit_is_refused() -> None:
    with serving(limits=Limits(head_bytes=100)) as server:
        assert statuses(talk(server, b"GET / HTTP/1.1\r\nHost: x\r\nA: %b\r\n\r\n" % (b"a" * 100))) == [431]
