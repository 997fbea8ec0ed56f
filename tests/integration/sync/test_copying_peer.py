"""Writes beside a pod that is still copying the map. To keep it at that, its store is too small for the map."""

from contextlib import ExitStack

import pytest
import requests

from tests.support.cluster import peers_flag
from tests.support.freezing import freeze
from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.resp import connected


@pytest.fixture
def start(tmp_path):
    """Returns a function that starts this many nodes with a map, and then one that can't finish its copy."""
    (tmp_path / "secret").write_text("0123456789abcdef" * 4)

    def start(count, *flags):
        ports = free_ports(count + 1)
        shared = [peers_flag(ports), "--gossip-interval=0.1", f"--peer-secret-file={tmp_path}/secret", "--redis-port=0"]
        old = [stack.enter_context(RunningNode(*shared, *flags, peer_port=port)) for port in ports[:-1]]
        wait_until(lambda: all(node.is_ready() for node in old))
        for number in range(30):
            old[0].put(f"key-{number}", bytes(100_000))
        wait_until(lambda: all(node.stats()["entries"] == "30" for node in old))
        new = RunningNode(*shared, "--max-store-bytes=1Mi", "--bootstrap-policy=strict", peer_port=ports[-1])
        stack.enter_context(new)
        wait_until(lambda: all(has_reached_starting_peer(node) for node in old))
        return old[0], new

    with ExitStack() as stack:
        yield start


def has_reached_starting_peer(node):
    peers = requests.get(f"{node.url}/peers", timeout=10).json()["peers"]
    return any(peer["address"] and peer["syncState"] == "starting" for peer in peers)


def write(node, wait, timeout=30):
    """Returns the status and the number of acks of a write."""
    response = requests.put(f"{node.url}/map?k=key-0&wait={wait}&timeout={timeout}", b"", timeout=60)
    return response.status_code, int(response.headers["Gossip-Confirmed"])


@pytest.mark.alone
@pytest.mark.parametrize("replicas", [1, 2])
def test_writes_and_reservations_do_not_wait_for_it(start, replicas):
    old, new = start(replicas)
    freeze(new)
    assert write(old, "all") == (204, replicas - 1)
    with connected(old.redis_port) as redis:
        assert [redis.ask("SET", "lock", 1, "NX"), redis.ask("INCR", "count")] == ["+OK", 1]
    assert (old.stats()["nUnackedWrites"], old.stats()["atomicFallbacks"]) == ("0", "")
    assert "went on without a pod" not in old.log


def test_majority_and_numbers_ask_it_if_they_need_it(start):
    old, new = start(1, "--redis-wait=majority")
    wait_until(lambda: new.stats()["entries"] != "0")
    with connected(old.redis_port) as redis:
        wait_until(lambda: redis.ask("SET", "key-0", "", "XX") == "+OK", what="a majority")
    assert [write(old, "majority"), write(old, 1)] == [(204, 1), (204, 1)]
    freeze(new)
    assert write(old, "majority", timeout=0.2) == (202, 0)
