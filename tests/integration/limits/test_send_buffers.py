"""A stalled client holds little of the kernel's memory, and a client that reads late still gets everything."""

import re
import socket
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
import requests

from tests.support.nodes import RunningNode, wait_until
from tests.support.resp import encode

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="reads the send queues from /proc")

KIB = 1024
VALUE = b"v" * 100_000


@pytest.fixture
def node():
    with RunningNode("--redis-port=0", "--memcached-port=0", "--request-seconds=120") as running:
        assert running.put("large", VALUE) == 201
        yield running


def http(line, body=b""):
    return b"%b HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%b" % (line.encode(), len(body), body)


def connect(port):
    return socket.create_connection(("127.0.0.1", port), timeout=30)


def read_until(client, marker, count=1):
    """Reads until the marker has arrived `count` times."""
    tail = b""
    while count > 0:
        received = client.recv(2**20)
        assert received, f"the node has closed the connection, and {count} replies are missing"
        count -= (tail + received).count(marker)
        tail = (tail + received)[1 - len(marker) :]


def send_queue_bytes(client):
    """Returns the bytes that the kernel holds at the node's end of this connection."""
    ends = [f"0100007F:{address[1]:04X}" for address in (client.getpeername(), client.getsockname())]
    rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
    return next(int(row[4].partition(":")[0], 16) for row in rows if row[1:3] == ends)


def assert_send_queue_stays_small(client, node):
    wait_until(lambda: send_queue_bytes(client) > 0, what="a full receive buffer")
    for _ in range(20):  # each request gives the node time to send more
        assert node.is_ready()
        assert send_queue_bytes(client) <= 512 * KIB


STREAMS = {
    "watcher": ("client_port", http("GET /watch?prefix=news/"), b"\r\n\r\n", "PUT", "/map/news/{}"),
    "http-subscriber": ("client_port", http("GET /subscribe?channel=a"), b": connected", "POST", "/publish?channel=a"),
    "redis-subscriber": ("redis_port", encode("SUBSCRIBE", "a"), b":1\r\n", "POST", "/publish?channel=a"),
}


@pytest.mark.parametrize("kind", STREAMS)
def test_stalled_stream_holds_half_a_mib_at_most_and_then_gets_a_burst_of_7_mb(node, kind):
    port, request, greeting, method, target = STREAMS[kind]
    with connect(getattr(node, port)) as client, requests.Session() as session:
        client.sendall(request)
        read_until(client, greeting)
        for number in range(70):
            assert session.request(method, node.url + target.format(number), data=VALUE + b"<end>", timeout=30).ok
        assert_send_queue_stays_small(client, node)
        read_until(client, b"<end>", 70)


READS = {
    "client_port": http("GET /map/large"),
    "redis_port": encode("GET", "large"),
    "memcached_port": b"get large\r\n",
}


@pytest.mark.parametrize("port", READS)
def test_client_that_reads_no_replies_holds_half_a_mib_at_most(node, port):
    with connect(getattr(node, port)) as client:
        client.sendall(READS[port] * 100)
        assert_send_queue_stays_small(client, node)
        read_until(client, VALUE, 100)


def context_switches(node):
    """Returns, for each thread of the node, how often it has left the CPU."""
    switches = {}
    for thread in Path(f"/proc/{node.process.pid}/task").iterdir():
        with suppress(OSError):  # the thread has ended
            switches[thread.name] = sum(
                map(int, re.findall(r"ctxt_switches:\s+(\d+)", (thread / "status").read_text()))
            )
    return switches


def count_sleeping_threads(node):
    """Returns the number of the node's threads that don't run during the next half second."""
    before = context_switches(node)
    time.sleep(0.5)
    return len(before.items() & context_switches(node).items())


@pytest.mark.parametrize("half_closes", [False, True], ids=["open", "half-closed"])
def test_threads_of_stalled_http_clients_sleep(node, half_closes):
    """Hundreds of threads that wake up would queue for the GIL, and delay other clients by seconds on a busy CPU."""
    with ExitStack() as stack:
        clients = [stack.enter_context(connect(node.client_port)) for _ in range(50)]
        for client in clients:
            client.sendall(READS["client_port"] * 20)
            if half_closes:
                client.shutdown(socket.SHUT_WR)
        wait_until(lambda: count_sleeping_threads(node) >= 50, what="a sleeping thread for each client")
        assert_send_queue_stays_small(clients[0], node)
        for client in clients:
            read_until(client, VALUE, 20)


WRITES = {
    "client_port": http("PUT /map/a", VALUE * 5),
    "redis_port": encode("SET", "a", VALUE * 5),
    "memcached_port": b"set a 0 0 500000\r\n%b\r\n" % (VALUE * 5),
}


@pytest.mark.parametrize(("port", "reads"), [("client_port", 25), ("redis_port", 500), ("memcached_port", 500)])
def test_pipeline_that_is_sent_before_anything_is_read_gets_all_replies(node, port, reads):
    """The replies to the reads fill the send buffer, while 50 MB of writes are still to be sent."""
    with connect(getattr(node, port)) as client:
        client.sendall(READS[port] * reads + WRITES[port] * 100 + READS[port])
        read_until(client, VALUE, reads + 1)


def test_http_pipeline_of_many_small_writes_gets_all_responses(node):
    with connect(node.client_port) as client:
        client.sendall(http("PUT /map/a", b"v" * 2000) * 20_000)
        read_until(client, b"HTTP/1.1 20", 20_000)


def test_http_pipeline_goes_on_if_only_one_short_request_has_arrived(node):
    """The kernel may admit no more: a few unread bytes of a large packet can keep the receive window closed."""
    with connect(node.client_port) as client:
        client.sendall(READS["client_port"] * 20)
        assert_send_queue_stays_small(client, node)
        client.sendall(http("PUT /map/a", b"1"))
        wait_until(lambda: node.get("a") == b"a=1\n", 15, "the write behind the unread responses")
