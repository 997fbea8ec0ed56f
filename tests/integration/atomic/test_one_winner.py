"""Clients of three nodes race for one key, over HTTP and memcached. Each round has exactly one winner."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import pytest

from gossip.client import Client, ConditionFailed, NotConfirmed
from tests.support.cluster import cluster


class Pod:
    """The clients of one node."""

    def __init__(self, node, stack: ExitStack) -> None:
        self.http = stack.enter_context(Client(node.url, timeout=30))
        address = ("127.0.0.1", node.memcached_port)
        connection = stack.enter_context(socket.create_connection(address, timeout=30))
        self._memcached = stack.enter_context(connection.makefile("rwb"))

    def ask(self, command: str) -> str:
        """Sends a memcached command, with `|` for line breaks, and returns the first line of the reply."""
        self._memcached.write(command.replace("|", "\r\n").encode() + b"\r\n")
        self._memcached.flush()
        return self._memcached.readline().decode().strip()


@pytest.fixture(scope="module")
def pods():
    with (
        cluster([["--memcached-port=0"]] * 3, fast_gossip=False) as nodes,
        ExitStack() as stack,
    ):
        yield [Pod(node, stack) for node in nodes]


@pytest.fixture
def keys(request, is_full_run):
    """A new key for each round."""
    return [f"{request.node.name}/{number}" for number in range(100 if is_full_run else 15)]


def race(pods, act):
    """Calls `act(pod)` for all pods at the same moment, and returns the results."""
    barrier = threading.Barrier(len(pods))

    def run(pod):
        barrier.wait(30)
        return act(pod)

    with ThreadPoolExecutor(len(pods)) as pool:
        return [*pool.map(run, pods)]


def wins(write) -> bool:
    try:
        with suppress(NotConfirmed):  # 202 is a win, too
            return bool(write())
    except ConditionFailed:
        return False
    return True


HTTP_WRITES = {
    "create": lambda client, key, etag, wait: client.put(f"{key}/new", "x", if_none_match=True, wait=wait),
    "swap": lambda client, key, etag, wait: client.put(key, "x", if_match=etag, wait=wait),
    "delete": lambda client, key, etag, wait: client.delete(key, if_match=etag, wait=wait),
    "take": lambda client, key, etag, wait: client.take(key, wait=wait),
}


@pytest.mark.parametrize(("name", "wait"), [*((name, "all") for name in HTTP_WRITES), ("create", "majority")])
def test_http(pods, keys, name, wait) -> None:
    for key in keys:
        etag = pods[0].http.put(key, "old", wait="all", wait_timeout=30).etag

        def act(pod, key=key, etag=etag):
            return wins(lambda: HTTP_WRITES[name](pod.http, key, etag, wait))

        assert sorted(race(pods, act)) == [False, False, True]


MEMCACHED_WRITES = {
    "add": ("add {key}/new 0 0 1|x", ["NOT_STORED", "NOT_STORED", "STORED"]),
    "cas": ("cas {key} 0 0 1 {cas}|x", ["EXISTS", "EXISTS", "STORED"]),
    "compare-and-delete": ("md {key} C{cas}", ["HD", "NF", "NF"]),
    "lease-of-missing": ("mg {key}/new N60", ["HD W", "HD Z", "HD Z"]),
    "lease-of-expiring": ("mg {key} R900", ["HD W", "HD Z", "HD Z"]),
}


@pytest.mark.parametrize("name", MEMCACHED_WRITES)
def test_memcached(pods, keys, name) -> None:
    template, replies = MEMCACHED_WRITES[name]
    for key in keys:
        cas = pods[0].ask(f"ms {key} 3 T600 c|old").removeprefix("HD c")
        command = template.format(key=key, cas=cas)
        assert sorted(race(pods, lambda pod, command=command: pod.ask(command))) == replies


def test_no_append_is_lost_even_with_noreply(pods, keys) -> None:
    assert pods[0].ask("set log 0 0 0|") == "STORED"
    for _ in keys:
        assert race(pods, lambda pod: pod.ask("append log 0 0 1 noreply|x|mn")) == ["MN"] * 3
    assert [pod.http.get("log") for pod in pods] == [b"xxx" * len(keys)] * 3


def test_etag_and_cas_id_of_an_atomic_write_are_valid_in_other_pods(pods) -> None:
    first, second, third = pods
    written = first.http.put("page", "1", if_none_match=True, wait="all")
    assert written.confirmed == 2
    assert second.http.renew("page", 60, if_match=written.etag, wait="all") == written.etag
    assert third.http.delete("page", if_match=written.etag, wait="all")
    cas = first.ask("ms number 1 ME c|5").removeprefix("HD c")
    assert second.ask(f"ma number C{cas} D2") == "HD"
    assert third.http.get("number") == b"7"
