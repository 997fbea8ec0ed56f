"""The limits of the memcached port on time, connections and keys."""

import logging
import math
from collections.abc import Iterator

import pytest

from gossip.net.limits import Limits
from tests.support.fakes import receive_all
from tests.support.nodes import wait_until
from tests.unit.frontends.memcached.serving import replies_to, serving
from tests.unit.net.http.serving import IMPATIENT


@pytest.mark.parametrize("beginning", [b"get", b"set a 0 0 5\r\nxy"])
def test_slow_command_is_refused(beginning: bytes) -> None:
    with serving(limits=IMPATIENT) as cache, cache.connect() as client:
        client.sendall(beginning)
        assert receive_all(client).startswith(b"SERVER_ERROR the ")


@pytest.mark.parametrize("command", [b"get", b"gat 60"])
@pytest.mark.parametrize("count", [249, 250, 251, 3000, pytest.param(40_000, marks=pytest.mark.release)])
def test_command_may_name_any_number_of_keys(command: bytes, count: int) -> None:
    with serving() as cache:
        cache.store.put(b"a", b"x")
        found = b"VALUE a 0 1\r\nx\r\n"
        line = command + b" a  b" * count
        assert cache.talk(line + b"\r\nversion\r\n") == found * count + b"END\r\nVERSION 1.6.18\r\n"
        refusal = b"CLIENT_ERROR bad command line format\r\n"
        for wrong in (b"k" * 251, b"k" * 9000, b"\0a"):
            assert cache.talk(line + b" %b\r\nversion\r\n" % wrong) == refusal + b"VERSION 1.6.18\r\n"


def test_idle_connection_makes_room_for_another(caplog: pytest.LogCaptureFixture) -> None:
    limits = Limits(connections=2, idle_seconds=math.inf)
    with serving(limits=limits) as cache, cache.connect() as idle, cache.connect() as partial:
        idle.sendall(b"version\r\n")
        assert idle.recv(100) == b"VERSION 1.6.18\r\n"
        partial.sendall(b"get")

        def is_served() -> bool:
            with cache.connect() as new:
                new.sendall(b"version\r\n")
                return new.recv(100) == b"VERSION 1.6.18\r\n"

        wait_until(is_served, what="room for another connection")
        assert receive_all(idle) == b""
        partial.sendall(b" a\r\n")
        assert partial.recv(100) == b"END\r\n"
    assert "there are too many" in caplog.text


def test_commands_without_answers_are_logged_while_the_client_goes_on(caplog: pytest.LogCaptureFixture) -> None:
    """Otherwise, a bulk load would take more and more memory."""
    caplog.set_level(logging.INFO, "gossipcar.access")
    lines_before_the_end: list[int] = []

    def pieces() -> Iterator[bytes]:
        yield b"gat 60 a b\r\nse"
        for _ in range(10_000):
            yield b"t a 0 0 1 noreply\r\n1\r\nse"
        lines_before_the_end.append(len(caplog.records))
        yield b"t a 0 0 1\r\n1\r\n"

    assert replies_to(pieces(), logs_commands=True) == b"END\r\nSTORED\r\n"
    assert lines_before_the_end[0] > 5000
    assert len(caplog.records) == 10_002
