"""HTTP connections: the cases that take real time, such as timeouts."""

import time
from contextlib import suppress

import pytest

from gossip.net.http.request import Request
from gossip.net.http.response import Response
from gossip.net.limits import Limits
from tests.support.fakes import receive_all
from tests.support.nodes import wait_until
from tests.unit.net.http.serving import (
    GET,
    LAST_GET,
    LAST_PUT,
    PUT,
    bodies,
    connect,
    connect_with_small_buffer,
    response_as_time_passes,
    send_apart,
    serving,
    statuses,
)


def test_client_that_sends_an_unwanted_body_receives_the_response() -> None:
    def ignore_body(request: Request) -> Response:
        return Response(200)

    patient = Limits(drain_seconds=30)
    with serving(ignore_body, patient) as server, connect(server) as client:
        client.sendall(b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000000\r\n\r\n")
        response = receive_all(client)
        deadline = time.monotonic() + 0.2
        while time.monotonic() < deadline:
            # This send fails if the server has reset the connection.
            client.sendall(bytes(1000))
    assert statuses(response) == [200]
    assert b"Connection: close" in response


@pytest.mark.parametrize(
    ("raw", "expected"),
    [(b"", []), (b"GET /", [408]), (GET, [200]), (PUT[:-1], [408])],
    ids=["nothing", "half a head", "idle after a request", "half a body"],
)
def test_slow_client_is_disconnected(raw: bytes, expected: list[int], process_clock) -> None:
    with serving() as server, connect(server) as client:
        send_apart(server, client, [raw])
        responses = b""
        while received := response_as_time_passes(client, process_clock, 75):
            responses += received
        assert statuses(responses) == expected


def test_pipelined_requests_are_only_answered_as_fast_as_the_client_reads() -> None:
    calls: list[float] = []

    def answer(request: Request) -> Response:
        calls.append(time.monotonic())
        return Response(200, (bytes(60_000),))

    with serving(answer) as server, connect_with_small_buffer(server, GET * 299 + LAST_GET) as client:
        wait_until(lambda: calls and time.monotonic() - calls[-1] > 0.3)
        assert len(calls) < 100, "the system buffers up to 4 MiB, the node a response or two"
        assert len(bodies(receive_all(client))) == 300


def test_client_cannot_extend_the_time_limit_by_reading_slowly() -> None:
    chunks = [bytes(200_000)] * 100
    with (
        serving(lambda request: Response(200, chunks), Limits(request_seconds=0.5)) as server,
        connect_with_small_buffer(server, GET) as client,
    ):
        received, deadline = 0, time.monotonic() + 20
        with suppress(ConnectionResetError):
            while (chunk := client.recv(100_000)) and time.monotonic() < deadline:
                received += len(chunk)
                time.sleep(len(chunk) / 4_000_000)
        assert received < 20_000_000
        assert time.monotonic() < deadline


def test_access_log_counts_the_time_that_a_request_takes_to_arrive(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO", "gossipcar.access")
    with serving(logs_access=True) as server, connect(server) as client:
        send_apart(server, client, [LAST_PUT[:-1]])
        time.sleep(0.2)
        client.sendall(LAST_PUT[-1:])
        assert statuses(receive_all(client)) == [200]
    assert 200 <= vars(caplog.records[-1])["ms"] < 5000
