"""`retry_for` repeats only what may be made twice, and ends in time. `faults/table.py` has real restarts."""

import asyncio
import pickle
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from types import SimpleNamespace

import pytest

from gossip.client import AsyncClient, Client, NotReachable, RequestRefused, connections
from tests.integration.client.faults.clients import KINDS, connect, stop_event_loop
from tests.support.fakes import TinyServer
from tests.support.nodes import wait_until
from tests.support.ports import free_ports
from tests.support.scripted_node import response, scripted_node
from tests.unit.client.calls import ETAG, FIRST, HEAD

OK = response(200, b"1", ETAG)
STARTING = response(503, b"this node is starting\n", "Retry-After: 1")
DISCONNECT = b""

WRITES = {
    "put": lambda client: client.put("a", "1"),
    "put if absent": lambda client: client.put("a", "1", if_none_match=True),
    "add": lambda client: client.add("a"),
    "take": lambda client: client.take("a"),
}
each_write = pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)


@each_write
def test_write_that_the_node_has_refused_with_503_is_repeated(write):
    with scripted_node([STARTING, OK]) as node, Client(node.url, retry_for=60) as client:
        write(client)
    assert len(node.lines) == 2


@each_write
@pytest.mark.parametrize("answer", [response(503, b"upstream reset"), response(504)], ids=["503 of a proxy", "504"])
def test_write_with_another_error_is_not_repeated(write, answer):
    with scripted_node([answer], [OK]) as node, Client(node.url, retry_for=60) as client, pytest.raises(RequestRefused):
        write(client)
    assert len(node.lines) == 1


@pytest.fixture(params=KINDS)
def kind(request):
    yield request.param
    stop_event_loop()


REPEATED = {
    "put": lambda client: client.put("a", "1"),
    "put_many": lambda client: client.put_many({"a": "1"}),
    "delete": lambda client: client.delete("a"),
    "renew": lambda client: client.renew("a", 60),
    "import_records": lambda client: client.import_records(b"{}"),
}
MADE_ONCE = {
    "put if absent": lambda client: client.put("a", "1", if_none_match=True),
    "delete if unchanged": lambda client: client.delete("a", if_match='"1-1"'),
    "renew if unchanged": lambda client: client.renew("a", 60, if_match='"1-1"'),
    "add": lambda client: client.add("a"),
    "take": lambda client: client.take("a"),
    "limit": lambda client: client.limit("a", max=1, per=1),
    "publish": lambda client: client.publish("a", "1"),
}
COUNTS = response(200, b'{"created": 1, "overwritten": 0, "imported": 1, "expired": 0}', ETAG)


@pytest.mark.parametrize("name", REPEATED)
def test_plain_write_whose_connection_breaks_is_repeated(kind, name):
    answer = response(204) if name == "delete" else COUNTS
    with scripted_node([OK, DISCONNECT], [DISCONNECT], [answer]) as node, connect(kind, node, retry_for=60) as client:
        client.get("a")  # leaves a connection in the pool
        REPEATED[name](client)
    assert (len(node.lines), len({*node.lines[1:]})) == (4, 1)


@pytest.mark.parametrize("write", MADE_ONCE.values(), ids=MADE_ONCE)
def test_other_write_whose_connection_breaks_is_not_repeated(kind, write):
    with scripted_node([OK, DISCONNECT], [OK]) as node, connect(kind, node, retry_for=60) as client:
        client.get("a")
        with pytest.raises(NotReachable):
            write(client)
    assert len(node.lines) == 2


@pytest.mark.slow
def test_put_that_has_timed_out_is_not_repeated(kind):
    accepted = []

    def hang(connection):
        accepted.append(connection)
        never_answer(connection)

    with TinyServer(hang) as server:
        node = SimpleNamespace(url=f"http://{server.address}")
        with connect(kind, node, 0.1, retry_for=60) as client, pytest.raises(NotReachable, match="timed out"):
            client.put("a", "1")
    assert len(accepted) <= 1


def test_reads_and_streams_are_repeated_without_a_response():
    scripts = [DISCONNECT], [OK[:-1]], [OK], [DISCONNECT], [STARTING], [HEAD + FIRST]
    with scripted_node(*scripts) as node, Client(node.url, retry_for=60) as client:
        assert client.get("a") == b"1"
        with client.watch("a") as events:
            assert next(events).key == "a"


def test_client_makes_one_attempt_by_default():
    with scripted_node([STARTING, OK]) as node, Client(node.url) as client, pytest.raises(RequestRefused):
        client.get("a")


def test_attempts_end_within_the_time_with_the_last_error(process_clock, monkeypatch):
    async def sleep(seconds):
        process_clock.now += seconds

    monkeypatch.setattr("gossip.client.client._sleep", sleep)
    start = process_clock()
    with scripted_node([STARTING] * 99) as node, pytest.raises(RequestRefused, match="this node is starting"):
        Client(node.url, 60, retry_for=timedelta(seconds=15)).get("a")
    assert 14.5 <= process_clock() - start <= 15


def test_pickled_client_keeps_its_retries():
    with scripted_node([STARTING, OK]) as node:
        assert pickle.loads(pickle.dumps(Client(node.url, retry_for=60))).get("a") == b"1"


def never_answer(connection):
    while connection.recv(2**16):
        pass


def trickle(connection):
    connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 9999\r\n\r\n")
    while True:
        connection.sendall(b"x")
        time.sleep(0.05)


@pytest.mark.slow
@pytest.mark.parametrize("kind", [Client, AsyncClient])
@pytest.mark.parametrize("serve", [never_answer, trickle])
def test_retry_for_cuts_a_longer_timeout_off(kind, serve):
    with TinyServer(serve) as server, pytest.raises(NotReachable, match="timed out"):  # noqa: PT012
        result = kind(f"http://{server.address}", timeout=3600, retry_for=0.2).get("a")
        asyncio.run(result)


@pytest.mark.slow
def test_client_without_a_url_looks_for_a_node_until_its_time_is_up(monkeypatch):
    monkeypatch.delenv("GOSSIPCAR_URL", raising=False)
    with scripted_node([DISCONNECT], [response(200, b"upTimeSecs=0\n")], [OK]) as node:
        monkeypatch.setattr(connections, "DEFAULT_URLS", (node.url,))
        assert Client(retry_for=60).add("a") == 1
    monkeypatch.setattr(connections, "DEFAULT_URLS", (f"http://127.0.0.1:{free_ports(1)[0]}",))
    with pytest.raises(NotReachable, match="no node answers"):
        Client(retry_for=0.2).add("a")


@pytest.mark.parametrize("seconds", [-1, float("nan"), timedelta(seconds=-1), None, "15"])
def test_invalid_retry_for_is_refused(seconds):
    with pytest.raises(ValueError, match="retry_for is a positive number"):
        Client(retry_for=seconds)


@pytest.mark.slow
def test_request_waits_for_its_turn_until_its_own_deadline(kind, monkeypatch):
    """A write with a long `wait_timeout` has the only turn."""
    monkeypatch.setattr(connections, "ACK_TURNS", 1)
    requests, has_ended = [], threading.Event()

    def answer_at_the_end(connection):
        requests.append(connection.recv(2**16))
        has_ended.wait(60)
        connection.sendall(OK)

    with TinyServer(answer_at_the_end) as server, ThreadPoolExecutor(1) as thread:
        node = SimpleNamespace(url=f"http://{server.address}")
        with connect(kind, node, retry_for=0.5) as client:
            first = thread.submit(client.add, "a", wait=1, wait_timeout=30)
            wait_until(lambda: requests)
            with pytest.raises(NotReachable, match="timed out"):
                client.add("b", wait=1, wait_timeout=0.1)
            has_ended.set()
            assert (first.result(), len(requests)) == (1, 1)


@pytest.mark.slow
def test_request_keeps_waiting_for_its_turn_when_another_has_timed_out(kind, monkeypatch):
    monkeypatch.setattr(connections, "LOCAL_TURNS", 1)
    requests = []

    def ignore_writes(connection):
        while request := connection.recv(2**16):
            requests.append(request)
            if request.startswith(b"GET"):
                connection.sendall(OK)

    with TinyServer(ignore_writes) as server, ThreadPoolExecutor(1) as thread:
        node = SimpleNamespace(url=f"http://{server.address}")
        with connect(kind, node, 0.5, retry_for=60) as client:
            write = thread.submit(client.add, "a")
            wait_until(lambda: requests)
            assert client.get("a") == b"1"
            assert isinstance(write.exception(), NotReachable)


def test_end_of_keep_doesnt_wait_for_the_node():
    with scripted_node([OK, STARTING, OK]) as node, Client(node.url, retry_for=60) as client:
        client.keep("a", "1", ttl=60).close()
    assert [line.split()[0] for line in node.lines] == ["PUT", "DELETE"]
