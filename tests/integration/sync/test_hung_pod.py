"""Beside a hung pod, replies come before Rails and dalli give up after a second, and send their commands again."""

import socket
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
import requests

from tests.support.cluster import cluster
from tests.support.freezing import freeze
from tests.support.margins import Stopwatch, assert_below
from tests.support.nodes import RunningNode, wait_until
from tests.support.resp import connected

pytestmark = pytest.mark.alone

PORTS = ["--redis-port=0", "--memcached-port=0"]


def redis(node: RunningNode, *commands: str) -> object:
    with connected(node.redis_port) as client:
        return client.pipeline([command.split() for command in commands])[-1]


def memcached(node: RunningNode, command: bytes) -> bytes:
    with socket.create_connection(("127.0.0.1", node.memcached_port), 20) as client:
        client.sendall(command + b"\r\n")
        return client.recv(1000).rstrip()


def http(node: RunningNode, method: str, path: str) -> int:
    return requests.request(method, node.url + path, data=b"1" if method == "PUT" else None, timeout=20).status_code


def has_begun_to_reserve(node: RunningNode) -> bool:
    return "\ngossipcar_atomic_groups_total 1\n" in requests.get(node.health_url + "/metrics", timeout=20).text


def in_time(*commands: Callable[[], object]) -> list[object]:
    """Sends the commands at once, and returns their replies. Fails unless all come within 0.9 s."""
    with ThreadPoolExecutor(len(commands)) as pool, Stopwatch() as stopwatch:
        replies = [*pool.map(lambda command: command(), commands)]
    assert_below(stopwatch.seconds, 0.9, "s")
    return replies


@pytest.mark.parametrize("pods", [2, 3])
def test_each_kind_of_command_is_answered_in_time(pods: int) -> None:
    with cluster([PORTS] * pods, fast_gossip=False) as (node, *_, hung):
        script = redis(node, "MSET old 1 number 1 swapped 1", "SCRIPT LOAD return(redis.call('INCR',KEYS[1]))")
        assert isinstance(script, bytes)
        assert redis(node, f"EVALSHA {script.decode()} 1 scripted") == 1
        cas_id = memcached(node, b"mg swapped c").removeprefix(b"HD c")
        replies_by_command = {
            partial(redis, node, "SET plain 1"): "+OK",
            partial(redis, node, "INCR counter"): 1,
            partial(redis, node, "SET lock 1 NX"): "+OK",
            partial(redis, node, "HSET hash a 1"): 1,
            partial(redis, node, "DEL old"): 1,
            partial(redis, node, f"EVALSHA {script.decode()} 1 scripted"): 2,
            partial(redis, node, "MULTI", "INCR limit", "EXPIRE limit 60", "EXEC"): [1, 1],
            partial(memcached, node, b"set value 0 0 1\r\n1"): b"STORED",
            partial(memcached, node, b"add added 0 0 1\r\n1"): b"STORED",
            partial(memcached, node, b"incr number 1"): b"2",
            partial(memcached, node, b"cas swapped 0 0 1 %b\r\n2" % cas_id): b"STORED",
            partial(memcached, node, b"ms quiet 1 q\r\n1\r\nmn"): b"MN",
            partial(http, node, "PUT", "/map/page?wait=all"): 202,
            partial(http, node, "POST", "/add?k=views&wait=all"): 202,
        }
        freeze(hung)
        assert in_time(*replies_by_command) == [*replies_by_command.values()]
        assert in_time(partial(redis, node, "INCR counter"), partial(redis, node, "SET plain 2")) == [2, "+OK"]


def test_pods_that_queue_for_one_key_notice_the_hung_pod_together() -> None:
    with cluster([PORTS] * 4, fast_gossip=False) as (*nodes, hung):
        freeze(hung)
        assert {*in_time(*(partial(redis, node, "INCR hot") for node in nodes * 2))} == {1, 2, 3, 4, 5, 6}


def test_command_that_queues_does_not_wait_for_the_only_peer_again() -> None:
    with cluster([PORTS] * 2, fast_gossip=False) as (node, hung), connected(node.redis_port) as earlier:
        freeze(hung)
        earlier.send([("INCR", "hot")])
        wait_until(partial(has_begun_to_reserve, node))
        assert in_time(partial(redis, node, "INCR hot")) == [2]


@pytest.mark.parametrize(("pods", "protocol"), [(2, "Redis"), (3, "Redis"), (3, "HTTP")])
def test_key_that_the_hung_pod_has_reserved_is_free_in_time(pods: int, protocol: str) -> None:
    with cluster([PORTS] * pods, fast_gossip=False) as (node, *idle, hung), connected(hung.redis_port) as holder:
        for each in (node, *idle):
            redis(each, "SET known 1")  # on one host, only a peer's answer shows which node has an address
        holder.send([("EVAL", "while true do end", 1, "hot")])
        wait_until(partial(has_begun_to_reserve, hung))
        freeze(hung)
        in_time(partial(redis, node, "INCR hot") if protocol == "Redis" else partial(http, node, "POST", "/add?k=hot"))
        assert node.get("hot") == b"hot=1\n"
