"""With default settings, the memcached ports of three nodes act as one server."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

import pytest
from pymemcache.client.base import Client

from tests.support.cluster import cluster
from tests.support.gate import Gate
from tests.support.nodes import wait_until

ROUNDS = 200


@contextmanager
def memcached_clients(*flags, gate=None):
    """Runs three nodes, and yields a client of each."""
    with cluster([["--memcached-port=0", *flags]] * 3, fast_gossip=False, gate=gate) as nodes, ExitStack() as stack:
        clients = (Client(("127.0.0.1", node.memcached_port), timeout=30, default_noreply=False) for node in nodes)
        yield [stack.enter_context(closing(client)) for client in clients]


@pytest.fixture(scope="module")
def pods(tmp_path_factory):
    secret = tmp_path_factory.mktemp("peers") / "secret"
    secret.write_text("0123456789abcdef" * 4)
    with memcached_clients(f"--peer-secret-file={secret}") as clients:
        yield clients


def test_next_pod_reads_each_answered_write(pods):
    misses = 0
    for number in range(ROUNDS):
        assert pods[number % 3].set(f"session:{number}", b"ann")
        misses += pods[(number + 1) % 3].get(f"session:{number}") != b"ann"
    assert misses == 0


def test_lock_has_one_winner(pods):
    barrier = threading.Barrier(3)

    def add(pod, key):
        barrier.wait(30)
        return pod.add(key, b"mine", expire=60)

    with ThreadPoolExecutor(3) as pool:
        winners = [sum(pool.map(add, pods, [f"lock:{number}"] * 3)) for number in range(ROUNDS)]
    assert winners == [1] * ROUNDS


def test_flush_has_reached_all_pods_when_it_is_answered(pods):
    for _ in range(10):
        assert pods[0].set("page", b"html")
        assert pods[1].flush_all()
        assert [pod.get("page") for pod in pods] == [None] * 3


def test_with_a_wait_of_0_each_pod_answers_without_its_peers():
    with Gate() as gate, memcached_clients("--memcached-wait=0", gate=gate) as pods:
        with gate.closed():
            assert pods[0].set("session", b"ann")
            assert pods[1].get("session") is None
            assert [pod.add("lock", b"mine") for pod in pods] == [True] * 3
        wait_until(lambda: pods[1].get("session") == b"ann")
