"""An application with a large pool of HTTP connections, at one of three nodes with a peer secret."""

import json
import os
import select
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress

import pytest
import requests

from gossip.client import Client, GossipcarError
from gossip.net.limits import raise_open_files_limit
from tests.support.cgroups import cpu_limit, memory_limit
from tests.support.cluster import are_in_sync, peers_flag
from tests.support.freezing import freeze
from tests.support.hostile.attack import memory_mib
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.sockets import connect, statuses

GET = b"GET /map?k=a HTTP/1.1\r\nHost: localhost\r\n\r\n"


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def start(stack, tmp_path):
    """Starts three nodes that have the key `a`. Only the first one's command has the `prefix`."""

    def start(*flags, prefix=()):
        raise_open_files_limit(5000)
        (tmp_path / "secret").write_text("the secret of the pools\n")
        ports = free_ports(3)
        flags = *flags, f"--peer-secret-file={tmp_path / 'secret'}", peers_flag(ports), "--gossip-interval=0.2"
        nodes = [
            stack.enter_context(RunningNode(*flags, peer_port=port, prefix=own))
            for port, own in zip(ports, (prefix, (), ()), strict=True)
        ]
        nodes[0].put("a", b"1")
        wait_until(lambda: all(node.is_ready() for node in nodes) and are_in_sync(nodes), 60)
        return nodes

    return start


def open_pool(stack, node, size):
    """Returns connections that have each made one read."""
    pool = []
    for _ in range(size):
        pool.append(stack.enter_context(connect(node.client_port)))
        pool[-1].settimeout(60)
        pool[-1].sendall(GET)
        assert receive_statuses(pool[-1:]) == [200]
    return pool


def send_on_each(pool, raw):
    for connection in pool:
        connection.sendall(raw)


def receive_statuses(pool):
    return [status for connection in pool for status in statuses(connection.recv(1000))]


def put(query, value):
    return b"PUT /map?%b HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%b" % (query, len(value), value)


def count_threads(node):
    return len(os.listdir(f"/proc/{node.process.pid}/task"))


def test_500_idle_connections_take_no_threads_and_little_memory(start, stack):
    node, *_ = start()
    before = memory_mib(node, "VmRSS")
    for connection in open_pool(stack, node, 500):
        connection.sendall(put(b"k=a", b"v" * 10_000))
        assert receive_statuses([connection]) == [204]
    assert count_threads(node) < 40
    assert memory_mib(node, "VmRSS") - before <= 2


@pytest.mark.alone
@pytest.mark.parametrize(("size", "millicores"), [(500, 250), (2000, 2000)])
def test_burst_on_open_connections_costs_other_pods_no_ack(start, stack, size, millicores):
    node, other, _ = start("--max-connections=2100", prefix=stack.enter_context(cpu_limit(millicores)))
    pool = open_pool(stack, node, size)
    for _ in range(5):
        send_on_each(pool, GET)
        response = requests.put(f"{other.url}/map?k=a&wait=all", data=b"1", timeout=60)
        assert (response.status_code, response.headers["Gossip-Confirmed"]) == (204, "2")
        assert requests.get(f"{node.health_url}/healthz", timeout=60).status_code == 200
        assert receive_statuses(pool) == [200] * size
        assert count_threads(node) < 40


@pytest.mark.alone
def test_write_that_timed_out_in_a_stall_does_not_replace_the_next_one(start):
    node, *_ = start()
    for _ in range(30):
        with Client(node.url, timeout=0.05) as client:
            with suppress(GossipcarError):  # opens the connection, unless the machine is too slow
                client.get("a")
            freeze(node)
            with pytest.raises(GossipcarError):
                client.put("k", "old")
        with connect(node.client_port) as second:
            second.sendall(put(b"k=k", b"new"))
            node.process.send_signal(signal.SIGCONT)
            assert receive_statuses([second]) == [204]
        assert node.get("k") == b"k=new\n"


@pytest.mark.alone
def test_writes_on_successive_connections_keep_their_order(start):
    node, *_ = start()
    for _ in range(50):
        with ExitStack() as stack:
            pool = []
            for number in range(10):
                pool.append(stack.enter_context(connect(node.client_port)))
                pool[-1].sendall(put(b"k=a", b"%d" % number))
            assert receive_statuses(pool) == [204] * 10
        assert node.get("a") == b"a=9\n"


@pytest.mark.cpu
def test_full_small_map_with_a_pool_and_the_doctor_lives_in_88_mebibytes_and_warns(start, stack):
    container = stack.enter_context(memory_limit(88))
    node, *_ = start("--max-store-bytes=4Mi", "--redis-port=0", "--memcached-port=0", prefix=container)
    for first in range(0, 65_000, 1000):
        batch = {f"key:{number:06}": {"value": "0123456789"} for number in range(first, first + 1000)}
        # Without the wait, rounds carry the backlog, and take up to 16 MiB more, depending on the peers' speed.
        assert requests.post(f"{node.url}/map?ttl=3600&wait=all", json=batch, timeout=60).ok
    assert requests.get(f"{node.url}/keys", timeout=60).status_code == 200
    pool = open_pool(stack, node, 500)
    doctor = [*container, sys.executable, ROOT / "gossipcar.py", "doctor", f"--url={node.url}"]
    assert "raise the limit to 152Mi" in subprocess.run(doctor, capture_output=True, text=True, timeout=120).stdout
    send_on_each(pool, GET)
    assert receive_statuses(pool) == [200] * 500


def test_pool_below_the_connection_limit_gets_no_errors(start, stack):
    node, *_ = start("--max-connections=2000", prefix=stack.enter_context(memory_limit(448)))
    pool = open_pool(stack, node, 1500)
    send_on_each(pool, b"POST /add?k=n HTTP/1.1\r\nHost: localhost\r\n\r\n")
    assert receive_statuses(pool) == [200] * 1500
    assert node.get("n") == b"n=1500\n"


def test_read_does_not_wait_for_500_writes_that_wait_for_a_hung_peer(start, stack):
    node, hung, _ = start()
    reader, *writers = open_pool(stack, node, 501)
    freeze(hung)
    send_on_each(writers, put(b"k=a&wait=2&timeout=30", b"2"))
    reader.sendall(GET)
    assert reader.recv(1000).endswith(b"a=2\n")
    assert select.select(writers, [], [], 0)[0] == []
    hung.process.send_signal(signal.SIGCONT)
    assert receive_statuses(writers) == [204] * 500
    wait_until(lambda: count_threads(node) < 40)


@pytest.mark.parametrize("path", [b"/import", b"/map"])
def test_slow_upload_blocks_no_other_json_write(start, stack, path):
    node, *_ = start("--request-seconds=3600")
    item = {"value": "v" * 100_000}
    body = json.dumps({"key": "big", **item} if path == b"/import" else {"big": item}).encode()
    slow = stack.enter_context(connect(node.client_port))
    headers = b"Host: localhost\r\nExpect: 100-continue\r\nContent-Length: %d" % len(body)
    slow.sendall(b"POST %b HTTP/1.1\r\n%b\r\n\r\n" % (path, headers))
    assert receive_statuses([slow]) == [100]
    for value in ("v", "v" * 100_000):
        assert requests.post(f"{node.url}/map", json={"b": {"value": value}}, timeout=20).status_code == 200
    slow.sendall(body)
    assert receive_statuses([slow]) == [200]
