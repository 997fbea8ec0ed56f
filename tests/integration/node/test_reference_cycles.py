"""No command leaves cyclic garbage. The collector counts objects, so a cycle may keep large values for long."""

import signal
import socket
from collections.abc import Iterator
from contextlib import ExitStack

import pytest
import requests

from tests.support.cluster import are_in_sync, start_node
from tests.support.fakes import receive_all
from tests.support.freezing import freeze
from tests.support.inspector import GARBAGE_SIGNAL, PYTHON_FLAGS
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.resp import connected
from tests.unit.frontends.redis.commands.dialogues import DIALOGUES

MEMCACHED = (
    "set a 0 0 1|1|add a 0 0 1|2|add b 0 0 1|x|replace a 0 9 1|3|append a 0 0 1|4|prepend a 0 0 1|5|cas a 0 0 1 7|6|"
    "get a c|gets a|gat 9 a|gats 9 a|touch a 9|touch c 9|incr a 1|decr a 1|incr b 1|incr c 1|delete a|delete c|"
    "ms a 1 T9|1|ms a 1 C7|2|mg a v T9|mg c v N9|ma a|ma d N9|me a|md a I|md a|md e|mn|set a x 0 1|x|wrong|stats|"
    "version|verbosity 1|flush_all|quit|"
)
HTTP = [
    "PUT /map?k=a&ttl=9", "PUT /map/b", "GET /map?k=a&k=c", "GET /map/a", "GET /map/c", "POST /map", "POST /add?k=n",
    "POST /add?k=a", "POST /renew?k=a&ttl=9", "POST /renew?k=n&ttl=9", "POST /take?k=b", "POST /take?k=c",
    "POST /limit?k=a&max=1&per=9", "GET /keys", "POST /export", "POST /import", "POST /publish?channel=c",
    "POST /ofrep/v1/evaluate/flags", "POST /ofrep/v1/evaluate/flags/a", "DELETE /map?k=a", "DELETE /map/a",
    "DELETE /keys?prefix=n", "GET /stats", "GET /peers", "GET /usage", "GET /openapi.json", "GET /", "GET /wrong",
    "GET /watch?k=a", "GET /subscribe?channel=c", "HEAD /subscribe?channel=c",
]  # fmt: skip


@pytest.fixture(scope="module", params=[(1, "all"), (2, "all"), (2, "0")], ids=["alone", "waiting", "not waiting"])
def nodes(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[RunningNode]]:
    (count, wait), secret = request.param, tmp_path_factory.mktemp("secret") / "secret"
    secret.write_text("a secret that only these nodes know")
    flags = "--redis-port=0", "--memcached-port=0", f"--peer-secret-file={secret}"
    flags += f"--redis-wait={wait}", f"--memcached-wait={wait}"
    ports = free_ports(count)
    with ExitStack() as stack:
        nodes = [
            stack.enter_context(start_node(port, ports, ROOT, *flags, python_flags=PYTHON_FLAGS)) for port in ports
        ]
        wait_until(lambda: all(node.is_ready() for node in nodes) and are_in_sync(nodes), what="a cluster in sync")
        garbage(nodes)  # from now on, the nodes keep it
        yield nodes


def garbage(nodes: list[RunningNode]) -> list[str]:
    for node in nodes:
        node.process.send_signal(GARBAGE_SIGNAL)
    return [name for node in nodes for name in node.process.stdout.readline().split()]


@pytest.mark.ordinary_cases("alone-in scripts", "waiting-singly", "not waiting-pipelined", "alone-in transactions")
@pytest.mark.parametrize("way", ["singly", "pipelined", "in transactions", "in scripts"])
def test_redis_commands(nodes: list[RunningNode], way: str) -> None:
    for dialogue in DIALOGUES:  # they have each command
        commands = [["FLUSHALL"], *(line.split() for line in dialogue)]
        if way == "in transactions":
            commands = [part for words in commands for part in (["MULTI"], ["HSET", "other", "f", 1], words, ["EXEC"])]
        elif way == "in scripts":
            commands = [["EVAL", "return redis.call(unpack(ARGV))", 0, *words] for words in commands]
        with connected(nodes[0].redis_port) as client:
            if way == "pipelined":
                client.pipeline(commands)
            else:
                for words in commands:
                    if words[0].upper() != "QUIT":
                        client.ask(*words)
    assert garbage(nodes) == []


def test_memcached_commands(nodes: list[RunningNode]) -> None:
    with socket.create_connection(("127.0.0.1", nodes[0].memcached_port), 20) as client:
        client.sendall(MEMCACHED.replace("|", "\r\n").encode())
        assert receive_all(client).endswith(b"OK\r\nOK\r\n")
    assert garbage(nodes) == []


@pytest.mark.parametrize(("query", "headers"), [("", {}), ("wait=all", {}), ("wait=all", {"If-None-Match": "*"})])
def test_http_requests(nodes: list[RunningNode], query: str, headers: dict[str, str]) -> None:
    for request in HTTP:
        method, target = request.split()
        parameters = "" if method in ("GET", "HEAD") else query
        body = b"{}" if method in ("PUT", "POST") else None
        url = nodes[0].url + target
        requests.request(method, url, params=parameters, data=body, headers=headers, stream=True, timeout=20).close()
    assert garbage(nodes) == []


def test_clients_and_peers_that_fail(nodes: list[RunningNode]) -> None:
    node, *peers = nodes
    halves = {
        node.client_port: b"PUT /map/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 900000\r\n\r\n",
        node.redis_port: b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$900000\r\n",
        node.memcached_port: b"set a 0 0 900000\r\n",
    }
    for port, half in halves.items():
        with socket.create_connection(("127.0.0.1", port), 20) as client:
            client.sendall(half + bytes(450_000))
            client.shutdown(socket.SHUT_WR)
            receive_all(client)
    for peer in peers:
        freeze(peer)
        with connected(node.redis_port) as client:
            assert client.pipeline([("SET", "a", 1), ("WAIT", 1, 1500), ("INCR", "a")]) == ["+OK", 0, 2]
        peer.process.send_signal(signal.SIGCONT)
        wait_until(lambda: are_in_sync(nodes), what="a cluster in sync")
    assert garbage(nodes) == []
