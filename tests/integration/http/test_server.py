"""The HTTP server: the cases that take real time, such as timeouts."""

import errno
import threading
import time

import pytest

from gossip.net.http.request import Endpoint, Request
from gossip.net.http.response import Response
from gossip.net.http.server import HttpServer
from gossip.net.limits import Limits
from tests.support.fakes import receive_all
from tests.support.nodes import wait_until
from tests.unit.net.http.serving import (
    GET,
    IMPATIENT,
    LAST_GET,
    LAST_PUT,
    PUT,
    bodies,
    connect,
    counted,
    serving,
    statuses,
    talk,
)


def test_stop_lets_the_current_response_finish() -> None:
    started, go_on = threading.Event(), threading.Event()

    def slow(request: Request) -> Response:
        started.set()
        assert go_on.wait(10)
        return Response(200, (b"finished",))

    with serving(slow) as server, connect(server) as client:
        client.sendall(GET)
        assert started.wait(10)
        server.stop()
        go_on.set()
        response = receive_all(client)
    assert bodies(response) == [b"finished"]
    assert b"Connection: close" in response


def test_server_does_not_spin_without_file_descriptors(monkeypatch: pytest.MonkeyPatch) -> None:
    attempts: list[int] = []

    def accept(server: object) -> None:
        attempts.append(1)
        raise OSError(errno.EMFILE, "Too many open files")

    monkeypatch.setattr("socketserver.TCPServer.get_request", accept)
    with serving() as server, connect(server):
        wait_until(lambda: attempts)
        time.sleep(0.5)
        assert len(attempts) < 10


def test_threads_are_reused() -> None:
    threads = set()

    def note_thread(request: Request) -> Response:
        threads.add(threading.current_thread())
        return Response(200)

    with serving(note_thread) as server:
        for _ in range(20):
            assert statuses(talk(server, LAST_GET)) == [200]
            time.sleep(0.01)
    assert len(threads) < 10


def test_requests_are_counted_by_method_and_status() -> None:
    with serving(limits=IMPATIENT) as server:
        talk(server, GET + GET + PUT + b"BREW / HTTP/1.1\r\nHost: x\r\n\r\n" + LAST_PUT)
        talk(server, b"nonsense\r\n\r\n")
        talk(server, PUT[:-1])
        expected = {("GET", 200): 2, ("PUT", 200): 2, ("other", 200): 1, ("other", 400): 1, ("PUT", 408): 1}
        assert counted(server, 7) == expected


def test_first_request_after_an_idle_time_gets_the_current_route() -> None:
    routes = ["old"]

    def route(_: object) -> Endpoint:
        body = routes[-1].encode()
        return Endpoint(lambda request: Response(200, (body,)))

    server = HttpServer("127.0.0.1", 0, route, Limits(), route_version=lambda: len(routes))
    server.start()
    try:
        assert bodies(talk(server, LAST_GET)) == [b"old"]
        time.sleep(0.6)
        routes.append("new")
        time.sleep(0.6)  # the server looks for changes every 0.5 s
        assert bodies(talk(server, LAST_GET)) == [b"new"]
    finally:
        server.stop()
