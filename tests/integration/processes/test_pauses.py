"""A node that was paused catches up before it serves reads."""

import signal
import socket
import time
from contextlib import ExitStack

import requests

from tests.support.cluster import cluster
from tests.support.nodes import RunningNode, wait_until

FLAGS = ["--redis-port=0", "--memcached-port=0"]
HTTP_GET = b"GET /map/session HTTP/1.1\r\nHost: localhost\r\n\r\n"
REDIS_GET = b"*2\r\n$3\r\nGET\r\n$7\r\nsession\r\n"
MEMCACHED_GET = b"get session\r\n"


def connect(stack: ExitStack, port: int) -> socket.socket:
    return stack.enter_context(socket.create_connection(("127.0.0.1", port), timeout=20))


def put_for_all(node: RunningNode, key: str, value: bytes, timeout: float = 1) -> tuple[int, str]:
    response = requests.put(f"{node.url}/map/{key}?wait=all&timeout={timeout}", value, timeout=30)
    return response.status_code, response.headers["Gossip-Confirmed"]


def test_reads_that_queued_up_during_a_pause_see_the_writes_that_it_missed() -> None:
    with cluster([FLAGS] * 3) as (writer, _, paused), ExitStack() as stack:
        wait_until(lambda: put_for_all(writer, "session", b"old")[1] == "2", what="acks of both peers")
        ports = {HTTP_GET: paused.client_port, REDIS_GET: paused.redis_port, MEMCACHED_GET: paused.memcached_port}
        clients = {request: connect(stack, port) for request, port in ports.items()}
        for request, client in clients.items():  # from now on, the HTTP route is cached
            client.sendall(request)
            assert b"old" in client.recv(1000)
        paused.process.send_signal(signal.SIGSTOP)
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
            each.process.send_signal(signal.SIGSTOP)
        time.sleep(1.5)  # the pause itself
        node.process.send_signal(signal.SIGCONT)
        assert requests.get(f"{node.health_url}/readyz", timeout=10).status_code == 200
        assert node.put("other", b"1") == 201
        assert node.get("session") == b"session=old\n"
        wait_until(lambda: "could not catch up after a pause" in node.log, what="a warning")
