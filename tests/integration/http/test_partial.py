"""HTTP requests that arrive in several chunks: their time limits, sizes and durations."""

import time

import pytest

from gossip.net.limits import Limits
from tests.support.fakes import receive_all
from tests.unit.net.http.serving import (
    EXPECTING_PUT,
    GET,
    IMPATIENT,
    LAST_PUT,
    PUT,
    bodies,
    connect,
    counted,
    response_as_time_passes,
    send_apart,
    serving,
    statuses,
)


def let_time_pass(clock, seconds: float) -> None:
    """Moves the `process_clock`, and gives the connection's thread time to sleep before, and to look afterwards."""
    time.sleep(0.05)
    clock.now += seconds
    time.sleep(0.05)


def test_client_that_does_not_continue_is_refused() -> None:
    with serving(limits=IMPATIENT) as server, connect(server) as client:
        client.sendall(EXPECTING_PUT)
        assert statuses(receive_all(client)) == [100, 408]


@pytest.mark.parametrize(
    ("begun", "byte", "what"),
    [(b"GET / HTTP/1.1\r\nX: ", b"x", "headers"), (PUT.replace(b"5", b"1000"), b"x", "body")],
    ids=["headers", "body"],
)
def test_client_cannot_extend_the_time_limit_by_sending_slowly(begun: bytes, byte: bytes, what: str) -> None:
    with serving(limits=Limits(request_seconds=0.3)) as server, connect(server) as client:
        client.sendall(begun)
        client.settimeout(0.005)
        response, deadline = b"", time.monotonic() + 20
        while not response and time.monotonic() < deadline:
            client.sendall(byte)
            try:
                response = client.recv(1000)
            except TimeoutError:
                pass
    assert statuses(response) == [408]
    assert bodies(response) == [b"the %b didn't arrive in time; send it faster\n" % what.encode()]


def test_body_has_as_much_time_as_the_head(process_clock) -> None:
    with serving(limits=Limits(request_seconds=10)) as server, connect(server) as client:
        for chunk in (LAST_PUT[:10], LAST_PUT[10:-3]):
            send_apart(server, client, [chunk])
            let_time_pass(process_clock, 9)
        client.sendall(LAST_PUT[-3:])
        assert bodies(receive_all(client)) == [b"value"]


def test_partial_request_is_not_an_idle_connection(process_clock) -> None:
    with serving(limits=Limits(idle_seconds=1)) as server, connect(server) as client:
        send_apart(server, client, [LAST_PUT[:-3]])
        let_time_pass(process_clock, 4)
        client.sendall(LAST_PUT[-3:])
        assert bodies(receive_all(client)) == [b"value"]


def test_connection_with_half_an_empty_line_is_idle(process_clock) -> None:
    with serving(limits=Limits(idle_seconds=20, request_seconds=10)) as server, connect(server) as client:
        send_apart(server, client, [b"\r", b"\n"])
        assert response_as_time_passes(client, process_clock, 20) == b""


@pytest.mark.parametrize("step", [1, 7, 1000])
def test_size_of_a_head_in_chunks_is_limited(step: int) -> None:
    limits = Limits(head_bytes=400, target_bytes=200)
    raw = GET[:-2] + b"X: " + b"x" * 1000
    with serving(limits=limits) as server, connect(server) as client:
        sent = 0
        client.settimeout(0.001)
        response = b""
        while not response and sent < len(raw):
            client.sendall(raw[sent : sent + step])
            sent += step
            try:
                response = client.recv(1000)
            except TimeoutError:
                pass
        client.settimeout(10)
        response = response or client.recv(1000)
    assert statuses(response) == [431]


def test_duration_includes_the_arrival_of_all_chunks_but_no_idle_time(process_clock, monkeypatch):
    monkeypatch.setattr("gossip.observability.metrics.monotonic", process_clock)
    monkeypatch.setattr("gossip.net.http.timed_socket.TimedSocket.last_arrival", process_clock)  # Linux's is real time
    with serving() as server, connect(server) as client:
        for count in (1, 2):
            process_clock.now += 5
            client.sendall(EXPECTING_PUT.replace(b"close", b"keep-alive"))
            assert statuses(client.recv(1000)) == [100]
            process_clock.now += 0.25
            client.sendall(b"value")
            assert statuses(client.recv(1000)) == [200]
            counted(server, count)
        durations, seconds = server.requests.durations
    assert (sum(durations[10:]), seconds) == (2, 0.5), "two took 0.1 s or longer"
