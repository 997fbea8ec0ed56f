"""A rollout between 0.15 and this version with default settings, in which old and new defaults meet."""

import random
from contextlib import ExitStack, closing

import pytest
import requests
from pymemcache.client.base import Client

from tests.support.cluster import are_in_sync, peers_flag, start_node
from tests.support.commands import doctor
from tests.support.nodes import ROOT, wait_until
from tests.support.ports import free_ports
from tests.support.releases import check_out
from tests.support.resp import connected

MIB = 2**20
FLAGS = "--redis-port=0", "--memcached-port=0", "--bootstrap-policy=strict"


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    return check_out("0.15.0", tmp_path_factory)


@pytest.fixture
def old_and_new(release):
    ports = free_ports(2)
    with start_node(ports[0], ports, release, *FLAGS) as old, start_node(ports[1], ports, ROOT, *FLAGS) as new:
        wait_until(lambda: old.is_ready() and new.is_ready() and are_in_sync([old, new]))
        yield old, new


def doctor_on_settings(node, peer):
    ports = f"--client-port={node.client_port}", f"--peer-port={node.peer_port}"
    return doctor(*ports, peers_flag([peer.peer_port, node.peer_port]), *FLAGS).about("settings")[1:]


def test_doctor_names_a_peer_that_has_the_old_default_of_memcached_wait(old_and_new):
    old, new = old_and_new
    (line,) = doctor_on_settings(new, old)
    assert line.startswith("warning settings: the peer ")
    assert " has MEMCACHED_WAIT=0, and this node all: " in line


def memcached(node):
    return closing(Client(("127.0.0.1", node.memcached_port), timeout=60, default_noreply=False))


def write_to_each_port(node, value):
    assert requests.put(f"{node.url}/map/http", value, timeout=60).ok
    with connected(node.redis_port, 60) as redis, memcached(node) as client:
        assert redis.ask("SET", "redis", value) == "+OK"
        assert client.set("memcached", value)


def has_at_each_port(node, value):
    with connected(node.redis_port, 60) as redis, memcached(node) as client:
        http = requests.get(f"{node.url}/map/http", timeout=60).content
        return http == redis.ask("GET", "redis") == client.get("memcached") == value


@pytest.mark.cpu
def test_values_of_8_mib_reach_old_pods_and_survive_a_rollback_and_an_upgrade(release):
    value = random.Random(1).randbytes(8 * MIB - 1)  # the longest that memcached clients can write
    ports = free_ports(2)
    with ExitStack() as stack:
        nodes = [stack.enter_context(start_node(ports[0], ports, release, *FLAGS))]
        nodes += [stack.enter_context(start_node(ports[1], ports, ROOT, *FLAGS))]
        wait_until(lambda: all(node.is_ready() for node in nodes) and are_in_sync(nodes))
        assert requests.put(f"{nodes[0].url}/map/http", value, timeout=60).status_code == 413
        write_to_each_port(nodes[1], value)
        wait_until(lambda: has_at_each_port(nodes[0], value), 120)
        for at, root in (0, release), (1, release), (0, ROOT), (1, ROOT):
            nodes[at].process.terminate()
            nodes[at].process.wait(60)
            nodes[at] = stack.enter_context(start_node(ports[at], ports, root, *FLAGS))
            wait_until(nodes[at].is_ready, 120)
            assert has_at_each_port(nodes[at], value)


def test_set_of_50_000_cache_keys_fits_and_an_old_pod_can_only_shrink_it(old_and_new):
    members = [f"cache:entries:{number:040}" for number in range(50_000)]
    with connected(old_and_new[0].redis_port, 60) as old, connected(old_and_new[1].redis_port, 60) as new:
        assert old.ask("SADD", "tag", *members).startswith("-OVERLIMIT ")
        assert new.ask("SADD", "tag", *members) == 50_000
        wait_until(lambda: old.ask("SCARD", "tag") == 50_000)
        assert old.ask("SADD", "tag", "cache:another").startswith("-OVERLIMIT ")
        assert old.ask("SREM", "tag", members[0]) == 1
        wait_until(lambda: new.ask("SCARD", "tag") == 49_999)
        assert old.ask("DEL", "tag") == 1


def test_subscriber_at_an_old_pod_gets_a_message_that_its_own_clients_could_not_send(old_and_new):
    message = b"m" * 4_000_000
    with connected(old_and_new[0].redis_port, 60) as old, connected(old_and_new[1].redis_port, 60) as new:
        assert old.ask("PUBLISH", "news", message).startswith("-OVERLIMIT ")
        assert old.ask("SUBSCRIBE", "news") == [b"subscribe", b"news", 1]
        assert isinstance(new.ask("PUBLISH", "news", message), int)
        assert old.read() == [b"message", b"news", message]
