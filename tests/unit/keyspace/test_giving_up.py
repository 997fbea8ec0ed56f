"""A client that gives up on a reserved key sends its command again, so the first one must not run."""

import socket

import pytest

from gossip.atomic.messages import Step
from gossip.keyspace import pipeline
from tests.support.nodes import wait_until
from tests.support.timeouts import ENDLESS
from tests.unit.frontends.memcached.serving import Memcached
from tests.unit.frontends.redis.serving import Redis
from tests.unit.keyspace.cluster import Cluster


@pytest.mark.parametrize(
    ("port", "command", "patience", "value"),
    [
        (Redis, b"INCR k", 0, b"1"),
        (Memcached, b"incr k 1", 0, b"1"),
        (Memcached, b"replace k 0 0 1 noreply\r\n2", 0, b"2"),
        (Redis, b"INCR k", ENDLESS, b"2"),
    ],
    ids=["increment", "memcached", "reads no reply", "closes its side at once"],
)
def test_command_is_withdrawn_only_if_its_client_has_waited_for_the_reply(port, command, patience, value, monkeypatch):
    monkeypatch.setattr(pipeline, "SILENCE_SECONDS", patience)
    cluster = Cluster(3)
    cluster.write(b"k", b"1")
    cluster.hold(b"k")
    with port(api=cluster.first, wait="all") as node, node.connect() as client:
        client.sendall(command + b"\r\n")
        wait_until(lambda: cluster.first.atomic.scheduler._queue.awaits([b"k"]))
        client.shutdown(socket.SHUT_WR)
        if value == b"2":
            cluster.hold(b"k", Step.RELEASE)
        while client.recv(1000):
            pass
        cluster.hold(b"k", Step.RELEASE)
    assert cluster.values(b"k") == [value] * 3
