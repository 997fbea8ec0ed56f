"""A port that queues clients, at its connection limit: 2 connections stay open, and the overflow has one more."""

import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from gossip.net.http.response import Response
from gossip.net.http.server import HttpServer
from gossip.net.limits import Limits
from tests.support.fakes import FakeMonotonicClock, receive_all
from tests.support.nodes import wait_until
from tests.unit.net.http.serving import GET, PUT, connect, response_as_time_passes, serving, statuses, talk

LIMITS = Limits(connections=2, queues_clients=True, idle_seconds=86_400, request_seconds=10_000)


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def opened(server: HttpServer, stack: ExitStack, raw: bytes) -> socket.socket:
    """Returns a connection that has sent `raw`, once the server has accepted it."""
    before = server.connections
    client = stack.enter_context(connect(server))
    client.sendall(raw)
    wait_until(lambda: server.connections > before, pause=0.001)
    return client


def idle(server: HttpServer, stack: ExitStack) -> socket.socket:
    client = opened(server, stack, GET)
    assert b"Connection: close" not in client.recv(1000)
    return client


def is_served(client: socket.socket, raw: bytes = GET) -> bool:
    client.sendall(raw)
    return statuses(client.recv(1000)) == [200]


def waiting(server: HttpServer, stack: ExitStack) -> socket.socket:
    client = stack.enter_context(connect(server))
    client.sendall(GET)
    return client


def test_idle_connections_keep_no_client_out_and_stay_usable(stack: ExitStack) -> None:
    with serving(limits=LIMITS) as server:
        kept = [idle(server, stack), idle(server, stack)]
        response = talk(server, GET)
        assert (statuses(response), b"\r\nConnection: close\r\n" in response) == ([200], True)
        wait_until(lambda: server.connections == 2, pause=0.001)
        assert [is_served(client) for client in kept * 2] == [True] * 4


@pytest.mark.usefixtures("process_clock")  # no lingering close times out
def test_burst_is_served_although_its_clients_close_nothing(stack: ExitStack) -> None:
    with serving(limits=LIMITS) as server:
        clients = [stack.enter_context(connect(server)) for _ in range(100)]
        for client in clients:
            client.sendall(PUT)
        assert [statuses(client.recv(1000)) for client in clients] == [[200]] * 100
        assert server.connections <= 3


def test_overflow_connection_is_closed_only_after_its_whole_pipeline(stack: ExitStack) -> None:
    with serving(limits=LIMITS) as server:
        idle(server, stack), idle(server, stack)
        responses = talk(server, GET * 700)  # more than one read
        assert (statuses(responses), responses.count(b"Connection: close")) == ([200] * 700, 1)


@pytest.mark.usefixtures("process_clock")
def test_older_connections_stay_open_during_a_burst(stack: ExitStack) -> None:
    with serving(limits=LIMITS) as server:
        older, _ = idle(server, stack), idle(server, stack)
        opened(server, stack, PUT[:-1]), waiting(server, stack)
        assert [is_served(older) for _ in range(3)] == [True] * 3


@pytest.mark.slow
def test_only_an_idle_connection_is_closed_to_make_room(
    stack: ExitStack, process_clock: FakeMonotonicClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(socket, "TCP_DEFER_ACCEPT", raising=False)  # or the unused connection would take no room
    with serving(limits=LIMITS) as server:
        unused, closed, unfinished = opened(server, stack, b""), idle(server, stack), opened(server, stack, PUT[:-1])
        assert statuses(response_as_time_passes(waiting(server, stack), process_clock, step=1)) == [200]
        assert receive_all(closed) == b""
        assert [is_served(unused), is_served(unfinished, PUT[-1:])] == [True, True]


@pytest.mark.slow
def test_client_is_rejected_if_no_request_ends_in_time(stack: ExitStack, process_clock: FakeMonotonicClock) -> None:
    go_on = threading.Event()
    with serving(lambda _: Response(200 if go_on.wait(60) else 500), LIMITS) as server:
        held = [opened(server, stack, GET) for _ in range(3)]
        started = process_clock.now
        assert statuses(response_as_time_passes(waiting(server, stack), process_clock, step=1000)) == [503]
        assert process_clock.now - started >= 10_000
        go_on.set()
        assert [statuses(client.recv(1000)) for client in held] == [[200]] * 3
