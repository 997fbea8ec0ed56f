"""The latency in the metric and the access log has a request's time in the queue, and no idle time."""

import logging
import sys
import time
from contextlib import ExitStack
from queue import SimpleQueue

import pytest

from gossip.net.http.response import Response
from tests.support.nodes import wait_until
from tests.unit.net.http.serving import GET, connect, serving


class HeldPort:
    """A server whose requests each hold the leader until `finish`."""

    def __init__(self, stack, caplog):
        self._stack, self._caplog = stack, caplog
        self._begun, self._may_finish = SimpleQueue(), SimpleQueue()
        self.server = stack.enter_context(serving(self._answer, logs_access=True))

    def _answer(self, _):
        self._begun.put(None)
        return Response(self._may_finish.get(timeout=30))

    def send(self, client=None, count=1):
        """Sends requests, by default on a new connection, which it returns."""
        client = client or self._stack.enter_context(connect(self.server))
        client.sendall(GET * count)
        return client

    def hold(self):
        """Waits until the next request has begun."""
        self._begun.get(timeout=30)

    def finish(self, count=1):
        for _ in range(count):
            self._may_finish.put(200)

    def used_connection(self):
        client = self.send()
        self.hold()
        self.finish()
        client.recv(1000)
        return client

    def logged_seconds(self, count):
        wait_until(lambda: sum(self.server.requests.durations[0]) == count, pause=0.001)
        return [record.ms / 1000 for record in self._caplog.records if record.name == "gossipcar.access"]


@pytest.fixture
def port(monkeypatch, caplog):
    monkeypatch.setattr("gossip.net.http.waiting_room._STUCK_SECONDS", 3600)
    caplog.set_level(logging.INFO, "gossipcar.access")
    with ExitStack() as stack:
        yield HeldPort(stack, caplog)


def let_pass(seconds):
    """Lets real time pass, because the kernel's clock can't be replaced."""
    until = time.monotonic() + seconds
    wait_until(lambda: time.monotonic() >= until, pause=0.005)


def test_wait_behind_a_request_of_the_same_poll_counts_on_each_system(port, monkeypatch):
    monkeypatch.delattr("socket.TCP_INFO", raising=False)
    first, second = port.used_connection(), port.used_connection()
    port.send()
    port.hold()
    port.send(first)
    port.send(second)
    wait_until(lambda: sum(each.has_input() for each in port.server._open.copy()) == 2, pause=0.001)
    port.finish()
    port.hold()
    let_pass(0.02)
    port.finish(2)
    assert port.logged_seconds(5)[-1] >= 0.02
    assert port.server.requests.durations[1] >= 0.04


def test_wait_in_a_pipeline_counts(port):
    port.send(count=2)
    port.hold()
    let_pass(0.02)
    port.finish(2)
    assert port.logged_seconds(2)[-1] >= 0.02


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="unavoidable: only Linux says when a socket's bytes have arrived")
@pytest.mark.parametrize("connection", ["used", "new", "ending"])
def test_wait_of_a_request_that_arrives_during_a_turn_counts(port, connection):
    used = port.used_connection()
    port.send()
    port.hold()
    port.send(None if connection == "new" else used)
    let_pass(0.1)
    if connection == "ending":
        port.server.stop()
    port.finish(2)
    assert port.logged_seconds(3)[-1] >= 0.05


@pytest.mark.slow
@pytest.mark.parametrize("is_new", [False, True])
@pytest.mark.parametrize("is_port_busy", [False, True])
def test_idle_time_does_not_count(port, is_new, is_port_busy):
    used = port.used_connection()
    with connect(port.server) as new:
        if is_port_busy:
            port.send()
            port.hold()
        let_pass(0.1)
        sent_at = time.monotonic()
        port.send(new if is_new else used)
        port.finish(2)
        assert port.logged_seconds(2 + is_port_busy)[-1] < time.monotonic() - sent_at + 0.05
