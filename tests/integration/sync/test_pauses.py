"""A node that was paused catches up before it serves reads."""

import signal
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import requests

from tests.support.cluster import cluster
from tests.support.freezing import freeze
from tests.support.nodes import RunningNode, wait_until
from tests.support.resp import Client, connected

FLAGS = ["--redis-port=0", "--memcached-port=0"]
HTTP_GET = b"GET /map/session HTTP/1.1\r\nHost: localhost\r\n\r\n"
REDIS_GET = b"*2\r\n$3\r\nGET\r\n$7\r\nsession\r\n"
MEMCACHED_GET = b"get session\r\n"


def connect(stack: ExitStack, port: int) -> socket.socket:
    return stack.enter_context(socket.create_connection(("127.0.0.1", port), timeout=20))


def put_for_all(node: RunningNode, key: str, value: bytes, timeout: float = 1) -> tuple[int, str]:
    response = requests.put(f"{node.url}/map/{key}?wait=all&timeout={timeout}", value, timeout=30)
    return response.status_code, response.headers["Gossip-Confirmed"]


@contextmanager
def writer_and_paused_node() -> Iterator[tuple[RunningNode, Client, RunningNode, Client]]:
    """Yields two nodes of three, each with a Redis client. The second has just been paused, and has `count` at 1.

    Gossip rounds are so rare that they repair nothing.
    """
    with (
        cluster([[*FLAGS, "--gossip-interval=60"]] * 3, in_sync=False, fast_gossip=False) as nodes,
        connected(nodes[0].redis_port) as at_writer,
        connected(nodes[2].redis_port) as at_paused,
    ):
        for node in nodes:
            wait_until(lambda node=node: requests.get(f"{node.health_url}/readyz", timeout=10).ok, what="readiness")
        wait_until(lambda: put_for_all(nodes[0], "count", b"1")[1] == "2", what="acks of both peers")
        assert at_paused.ask("GET", "count") == b"1"
        freeze(nodes[2])
        yield nodes[0], at_writer, nodes[2], at_paused


def test_node_that_atomic_commands_have_just_begun_to_skip_catches_up() -> None:
    with writer_and_paused_node() as (_, at_writer, paused, at_paused):
        assert at_writer.ask("GETSET", "count", 10) == b"1"  # waits for the paused node
        assert at_writer.ask("GETSET", "count", 20) == b"10"
        at_paused.send([("GET", "count"), ("INCR", "count")])
        paused.process.send_signal(signal.SIGCONT)
        assert [at_paused.read(), at_paused.read()] == [b"20", 21]
        assert at_writer.ask("GETSET", "count", 30) == b"21"
        assert at_paused.ask("GET", "count") == b"30"


def test_pause_that_is_too_short_to_notice_makes_no_atomic_command_skip_the_node() -> None:
    with writer_and_paused_node() as (writer, at_writer, paused, at_paused):
        assert writer.put("other", b"") == 201  # doesn't wait, so it is pushed in the background
        time.sleep(0.5)  # the pause itself
        paused.process.send_signal(signal.SIGCONT)
        assert at_writer.ask("GETSET", "count", 10) == b"1"
        assert at_paused.ask("GET", "count") == b"10"


def test_reads_that_queued_up_during_a_pause_see_the_writes_that_it_missed() -> None:
    with cluster([FLAGS] * 3) as (writer, _, paused), ExitStack() as stack:
        wait_until(lambda: put_for_all(writer, "session", b"old")[1] == "2", what="acks of both peers")
        ports = {HTTP_GET: paused.client_port, REDIS_GET: paused.redis_port, MEMCACHED_GET: paused.memcached_port}
        clients = {request: connect(stack, port) for request, port in ports.items()}
        for request, client in clients.items():  # from now on, the HTTP route is cached
            client.sendall(request)
            assert b"old" in client.recv(1000)
        freeze(paused)
        wait_until(lambda: put_for_all(writer, "probe", b"") == (204, "1"), what="writes without the paused node")
        assert put_for_all(writer, "session", b"new", timeout=20) == (204, "1")
        for request, client in clients.items():
            client.sendall(request)
        paused.process.send_signal(signal.SIGCONT)
        assert clients[HTTP_GET].recv(1000).endswith(b"\r\n\r\nnew")
        assert clients[REDIS_GET].recv(1000) == b"$3\r\nnew\r\n"
        assert clients[MEMCACHED_GET].recv(1000) == b"VALUE session 0 3\r\nnew\r\nEND\r\n"


def test_paused_node_whose_peer_hangs_stays_ready_and_serves_what_it_has() -> None:
    with cluster([FLAGS] * 2) as nodes:
        node = nodes[0]
        assert node.put("session", b"old") == 201
        wait_until(lambda: node.get("session"), what="the end of the bootstrap")
        for each in nodes:
            freeze(each)
        time.sleep(1.5)  # the pause itself
        node.process.send_signal(signal.SIGCONT)
        assert requests.get(f"{node.health_url}/readyz", timeout=10).status_code == 200
        assert node.put("other", b"1") == 201
        assert node.get("session") == b"session=old\n"
        wait_until(lambda: "could not catch up after a pause" in node.log, what="a warning")
