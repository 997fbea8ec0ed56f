"""Many clients write and read values of 8 MiB on three nodes, within the memory that the manual promises."""

import itertools
import json
import random
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from urllib.request import urlopen

import pytest
import requests

from tests.support.cluster import cluster, have_equal_stores, peers_flag
from tests.support.freezing import freeze
from tests.support.margins import assert_below
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.probes import page_faults, peak_memory, resident
from tests.support.resp import connected

pytestmark = pytest.mark.cpu

MIB = 2**20
FLAGS = ["--redis-port=0", "--memcached-port=0", "--request-seconds=120"]
KEYS = 3
BINARY = random.Random(1).randbytes(8 * MIB - 1)
TEXT = 'a "quoted" wörd\n'.encode() * (8 * MIB // 17)
SECONDS = 120


def redis_set(node, key):
    with connected(node.redis_port, SECONDS) as client:
        assert client.ask("SET", key, BINARY) == "+OK"


def redis_set_if_exists(node, key):
    with connected(node.redis_port, SECONDS) as client:
        reply = client.ask("SET", key, TEXT, "XX")
    assert reply == "+OK" or reply.startswith(("-TRYAGAIN", "-NOREPLICAS")), "only a slow machine gives an error"


def redis_get(node, key):
    with connected(node.redis_port, SECONDS) as client:
        assert client.ask("GET", key) in (BINARY, TEXT)


def memcached_set_and_get(node, key):
    address = ("127.0.0.1", node.memcached_port)
    with socket.create_connection(address, SECONDS) as client, client.makefile("rb") as replies:
        client.sendall(b"set %b 0 0 %d\r\n%b\r\nget %b\r\n" % (key.encode(), len(BINARY), BINARY, key.encode()))
        assert replies.readline() == b"STORED\r\n"
        assert replies.read(int(replies.readline().split()[3])) in (BINARY, TEXT)


def http_put(node, key):
    assert requests.put(f"{node.url}/map/{key}", TEXT, timeout=SECONDS).ok


def http_put_and_wait(node, key):
    assert requests.put(f"{node.url}/map/{key}?wait=all&timeout=30", BINARY, timeout=SECONDS).ok


def http_get(node, key):
    assert requests.get(f"{node.url}/map/{key}", timeout=SECONDS).content in (BINARY, TEXT)


def http_copy_as_json(node, key):
    entries = requests.get(f"{node.url}/map?k={key}", headers={"Accept": "application/json"}, timeout=SECONDS)
    assert requests.post(f"{node.url}/map", entries.content, timeout=SECONDS).ok


CLIENTS_BY_PORT = (
    (redis_set, redis_set_if_exists, redis_get, memcached_set_and_get),
    (http_put, http_put_and_wait, http_get, http_copy_as_json),
)


def watch(node):
    """Starts a watcher that reads all events until the node ends."""
    response = requests.get(f"{node.url}/watch", stream=True, timeout=SECONDS)

    def read():
        with response, suppress(requests.RequestException):
            for _ in response.iter_content(MIB):
                pass

    threading.Thread(target=read, daemon=True).start()


def assert_peaks_within_promise(nodes, idle_bytes):
    for node in nodes:
        assert_below((peak_memory(node.process.pid) - idle_bytes) / MIB - 8 * KEYS, 128, "MiB besides the entries")


def test_clients_of_all_ports_then_a_bootstrap_and_a_copy_of_the_map(is_full_run):
    with cluster([FLAGS] * 3, fast_gossip=False) as nodes:
        idle_bytes = resident(nodes[0].process.pid)
        for number in range(KEYS):
            http_put_and_wait(nodes[0], f"k{number}")
        wait_until(have_equal_stores(nodes, KEYS), SECONDS)
        for clients in CLIENTS_BY_PORT:
            calls = [(client, node) for client in clients for node in nodes] * (10 if is_full_run else 1)
            with ThreadPoolExecutor(60) as pool:
                list(pool.map(lambda at, call: call[0](call[1], f"k{at // 2 % KEYS}"), itertools.count(), calls))
            wait_until(have_equal_stores(nodes, KEYS), SECONDS)

        watch(nodes[2])
        nodes.append(RunningNode(peers_flag([node.peer_port for node in nodes]), *FLAGS))
        wait_until(have_equal_stores(nodes, KEYS), SECONDS)
        before = nodes[0].get("k0", "k1", "k2")
        command = [sys.executable, str(ROOT / "gossipcar.py")]
        exported = subprocess.run([*command, "export", f"--url={nodes[1].url}"], capture_output=True, check=True)
        requests.delete(f"{nodes[2].url}/map?k=k0&k=k1&k=k2", timeout=SECONDS)
        subprocess.run([*command, "import", f"--url={nodes[2].url}"], input=exported.stdout, check=True)
        assert nodes[2].get("k0", "k1", "k2") == before
        wait_until(have_equal_stores(nodes, KEYS), SECONDS)
        assert_peaks_within_promise(nodes, idle_bytes)


def read_snapshot(node, prefix):
    """Returns the length of each value that a watcher gets before `synced`, by key."""
    lengths, url = {}, f"{node.url}/watch?values=1&prefix={prefix}"
    with urlopen(url, timeout=SECONDS) as lines:
        while (line := lines.readline()) != b"event: synced\n":
            assert line, "the node has ended the stream"
            if line.startswith(b'data: {"key"'):
                data = json.loads(line.removeprefix(b"data: "))
                lengths[data["key"]] = len(data["value"])
    return lengths


@pytest.mark.parametrize("watchers", [8, 32])
def test_each_watcher_that_reads_gets_a_large_value_beside_stalled_ones(watchers):
    with RunningNode(*FLAGS) as node, ExitStack() as stack, ThreadPoolExecutor(watchers) as pool:
        idle_bytes = resident(node.process.pid)
        assert node.put("config/a", b"x" * 8_000_000) == 201
        for _ in range(8):
            stalled = stack.enter_context(socket.create_connection(("127.0.0.1", node.client_port)))
            stalled.sendall(b"GET /watch?values=1 HTTP/1.1\r\nHost: localhost\r\n\r\n")
        snapshots = [*pool.map(lambda _: read_snapshot(node, "config/"), range(watchers))]
        assert (snapshots, "disconnected" in node.log) == ([{"config/a": 8_000_000}] * watchers, False)
        assert_below((peak_memory(node.process.pid) - idle_bytes) / MIB - 8, 48, "MiB besides the entries")


def test_replaced_values_do_not_pile_up_for_a_paused_peer():
    with cluster([FLAGS] * 2) as (node, paused):
        idle_bytes = resident(node.process.pid)
        http_put_and_wait(node, "k0")
        freeze(paused)
        with ThreadPoolExecutor(30) as pool:
            list(pool.map(lambda _: requests.put(f"{node.url}/map/k0?wait=1&timeout=1", BINARY), range(30)))
        assert_below((peak_memory(node.process.pid) - idle_bytes) / MIB - 8, 128, "MiB besides the entries")


def test_script_that_removes_members_one_by_one_takes_no_new_pages_for_each():
    """Laravel flushes a tag in this way. With 1,500 page faults per member, it would run out of SCRIPT_CPU_SECONDS."""
    members = [f"{number:0120}" for number in range(50_000)]
    script = "for i = 1, #ARGV do redis.call('SREM', KEYS[1], ARGV[i]) end return redis.call('SCARD', KEYS[1])"
    with RunningNode(*FLAGS) as node, connected(node.redis_port, SECONDS) as client:
        assert client.ask("SADD", "tag", *members) == 50_000
        before = page_faults(node.process.pid)
        assert client.ask("EVAL", script, 1, "tag", *members[:500]) == 49_500
        assert_below((page_faults(node.process.pid) - before) / 500, 200, "page faults per member")


def test_value_that_json_makes_six_times_as_long():
    with RunningNode(*FLAGS) as node:
        idle_bytes = resident(node.process.pid)
        assert node.put("k", bytes(8 * MIB)) == 201
        expected = b'{"value": "%b", "stamp": ' % (b"\\u0000" * 8 * MIB)
        assert expected in requests.get(f"{node.url}/keys?values=1", timeout=SECONDS).content
        numbers = b'{"k": {"value": "v", "type": [%b1]}}' % (b"1.5," * 4 * MIB)
        assert requests.post(f"{node.url}/map", numbers, timeout=SECONDS).status_code == 413
        assert_below((peak_memory(node.process.pid) - idle_bytes) / MIB - 8, 128, "MiB besides the entries")
