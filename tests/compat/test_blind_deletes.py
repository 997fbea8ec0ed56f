"""A delete wins over an earlier write that its pod lacks, by lag or in a partition, also beside the last release."""

import socket
import sys
from contextlib import ExitStack

import pytest
import requests

from tests.compat.applications import DJANGO, SERVE, documented_settings, log_in, running, user
from tests.support.cluster import are_in_sync, start_node
from tests.support.gate import Gate
from tests.support.nodes import ROOT, wait_until
from tests.support.ports import free_ports
from tests.support.releases import PREVIOUS_RELEASE, check_out
from tests.support.resp import connected
from tests.support.watcher import Watcher

pytestmark = pytest.mark.independent

DELETED = "http", "memcached", "meta", "del", "unlink", "multi", "watch", "script", "hash", "counter"


def memcached(node, line):
    with socket.create_connection(("127.0.0.1", node.memcached_port), 20) as client:
        client.sendall(f"{line}\r\n".encode())
        return client.makefile("rb").readline().decode().strip()


def delete_in_each_way(node, redis):
    assert requests.delete(f"{node.url}/map/http", timeout=20).status_code == 404
    assert (memcached(node, "delete memcached"), memcached(node, "md meta")) == ("NOT_FOUND", "NF")
    assert (redis.ask("DEL", "del", "hash", "counter", "rewritten"), redis.ask("UNLINK", "unlink")) == (0, 0)
    assert redis.pipeline([["MULTI"], ["DEL", "multi"], ["EXEC"]])[-1] == [0]
    assert redis.pipeline([["WATCH", "other"], ["MULTI"], ["DEL", "watch"], ["EXEC"]])[-1] == [0]
    assert redis.ask("EVAL", "return redis.call('DEL', KEYS[1])", 1, "script") == 0


@pytest.mark.parametrize("release", ["", PREVIOUS_RELEASE], ids=["current", "previous"])
def test_later_delete_wins_after_a_partition_over_each_protocol(release, tmp_path, tmp_path_factory):
    (tmp_path / "secret").write_text("a secret that all pods share")
    flags = f"--peer-secret-file={tmp_path}/secret", "--redis-port=0", "--memcached-port=0"
    ports, roots = free_ports(3), [ROOT, *[check_out(release, tmp_path_factory) if release else ROOT] * 2]
    with ExitStack() as stack:
        gate = stack.enter_context(Gate())
        proxies = {port: gate.proxy(port) for port in ports}
        nodes = [
            stack.enter_context(start_node(port, [proxies[at] for at in ports if at != port], root, *flags))
            for port, root in zip(ports, roots, strict=True)
        ]
        wait_until(lambda: all(node.is_ready() for node in nodes) and are_in_sync(nodes))
        deleter, writer, _ = clients = [stack.enter_context(connected(node.redis_port)) for node in nodes]
        assert (deleter.ask("DEL", "missing"), nodes[0].stats()["tombstoneBytes"]) == (0, "0")
        watcher = stack.enter_context(Watcher(nodes[0].url))
        with gate.closed():  # too briefly for a node to notice
            assert nodes[1].put("fresh", b"old") == 201
            assert requests.delete(f"{nodes[0].url}/map/fresh", timeout=20).status_code == 404
        wait_until(lambda: are_in_sync(nodes) and [client.ask("GET", "fresh") for client in clients] == [None] * 3)
        with gate.closed():
            wait_until(lambda: all(node.stats()["failingPeers"].count(":") == 2 for node in nodes), seconds=60)
            for key in (*DELETED[:-2], "rewritten", "kept"):
                assert nodes[1].put(key, b"old") == 201
            assert (writer.ask("HSET", "hash", "user", "ann"), writer.ask("INCRBY", "counter", 5)) == (1, 5)
            delete_in_each_way(nodes[0], deleter)
            assert (deleter.ask("DEL", "limit"), deleter.ask("INCR", "limit")) == (0, 1)
            assert nodes[1].put("rewritten", b"new") == 204
        expected = [0, [b"old", b"new", b"1"]]
        for client in clients:
            reads = ["EXISTS", *DELETED], ["MGET", "kept", "rewritten", "limit"]
            wait_until(lambda client=client, reads=reads: client.pipeline(reads) == expected, seconds=60)
        assert nodes[0].put("end", b"") == 201
        seen = {*iter(lambda: watcher.next().data.get("key", ""), "end")}
        assert seen - {""} == {"limit", "kept", "rewritten"}


LOG_OUT = """
def logout(request):
    name = request.session.get("user", "anonymous")  # as django.contrib.auth.logout, which reads the user first
    request.session.flush()
    return HttpResponse(name)

urlpatterns.append(path("logout", logout))
"""


def test_django_log_out_in_a_partition_holds_only_at_a_pod_that_has_the_session():
    ports = free_ports(2)
    with ExitStack() as stack:
        gate, nodes, urls = stack.enter_context(Gate()), [], []
        for port, peer in zip(ports, ports[::-1], strict=True):
            nodes.append(stack.enter_context(start_node(port, [gate.proxy(peer)], ROOT, "--redis-port=0")))
        wait_until(lambda: all(node.is_ready() for node in nodes) and are_in_sync(nodes))
        for node, port in zip(nodes, free_ports(2), strict=True):
            settings, _ = documented_settings("Django", "python", "localhost:6379", node.redis_port)
            command = [sys.executable, "-c", DJANGO.format(settings=settings) + LOG_OUT + SERVE, str(port)]
            urls.append(stack.enter_context(running(command, port, "Django")))
        with gate.closed():
            ann, bob = log_in(urls[0], "ann"), log_in(urls[0], "bob")
            assert requests.get(f"{urls[0]}/logout", cookies=dict(ann), timeout=20).text == "ann"
            assert requests.get(f"{urls[1]}/logout", cookies=dict(bob), timeout=20).text == "anonymous"
        wait_until(lambda: are_in_sync(nodes), seconds=60)
        assert [(user(url, ann), user(url, bob)) for url in urls] == [("anonymous", "bob")] * 2
