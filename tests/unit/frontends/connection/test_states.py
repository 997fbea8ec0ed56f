"""An event that a connection's state doesn't expect is a bug, which costs one connection and fails its test."""

import pytest

from gossip.frontends.connection.states import IDLE, TRANSITIONS, Event
from tests.unit.frontends.redis.serving import serving


def test_unexpected_event_closes_only_its_connection_and_fails_the_test(monkeypatch):
    monkeypatch.delitem(TRANSITIONS[IDLE], Event.WORK)
    replies = []
    with pytest.raises(KeyError, match="WORK"), serving() as redis, redis.connect() as client:  # noqa: PT012
        for _ in range(2):  # the connection is idle after its first command
            client.sendall(b"PING\r\n")
            replies.append(client.recv(100))
        with redis.connect() as other:
            other.sendall(b"PING\r\n")
            replies.append(other.recv(100))
    assert replies == [b"+PONG\r\n", b"", b"+PONG\r\n"]
