"""Real nodes, started as users start them: the original API, gossip, and the Redis and memcached ports."""

import socket
import sys
from collections.abc import Iterator

import pytest
import requests

from tests.support.cluster import cluster, peers_flag
from tests.support.commands import run_command
from tests.support.nodes import RunningNode, wait_until
from tests.support.resp import connected


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[RunningNode]]:
    """Three nodes with a peer secret, as the manual installs them."""
    secret = tmp_path_factory.mktemp("secret") / "secret"
    secret.write_text("the secret of the smoke tests\n")
    with cluster([[f"--peer-secret-file={secret}", "--redis-port=0", "--memcached-port=0"]] * 3) as nodes:
        yield nodes


def test_original_api(nodes: list[RunningNode]) -> None:
    url = f"{nodes[0].url}/map"
    writes = [requests.put(f"{url}?k={key}", value, timeout=30) for key, value in (("a", "0"), ("a", "1"), ("b", "2"))]
    assert [(write.status_code, write.content) for write in writes] == [(201, b""), (204, b""), (201, b"")]
    read = requests.get(f"{url}?k=a&k=absent&k=b", timeout=30)
    assert (read.status_code, read.content) == (200, b"a=1\nb=2\n")
    assert read.headers["Content-Type"] == "application/octet-stream"
    assert requests.get(f"{url}?k=absent", timeout=30).status_code == 404
    assert [requests.request(method, url, timeout=30).status_code for method in ("GET", "PUT")] == [422, 422]


def test_write_that_waits_is_at_all_nodes(nodes: list[RunningNode]) -> None:
    write = requests.put(f"{nodes[0].url}/map?k=sure&wait=2&timeout=30", "yes", timeout=60)
    assert (write.status_code, write.headers["Gossip-Confirmed"]) == (201, "2")
    assert [node.get("sure") for node in nodes] == [b"sure=yes\n"] * 3


def test_stranger_without_the_secret_neither_reads_nor_writes(nodes: list[RunningNode]) -> None:
    nodes[0].put("ours", b"1")
    with RunningNode(peers_flag([nodes[0].peer_port]), "--gossip-interval=0.1") as stranger:
        stranger.put("theirs", b"1")
        wait_until(lambda: "no valid Gossip-Proof header" in stranger.log, what="the refusal")
        assert (stranger.stats()["entries"], nodes[0].get("theirs")) == ("1", None)


def test_put_command_writes_a_value_with_its_ttl(nodes: list[RunningNode]) -> None:
    assert run_command(nodes[0].url, "put", "typed", "1", "--ttl=600", "--wait=2", "--timeout=30") == (0, b"", "")
    with connected(nodes[1].redis_port) as client:
        assert client.ask("GET", "typed") == b"1"
        assert 500 < client.ask("TTL", "typed") <= 600


def test_redis_clients_of_all_nodes_share_sessions_counters_and_messages(nodes: list[RunningNode]) -> None:
    with connected(nodes[0].redis_port) as a, connected(nodes[1].redis_port) as b, connected(nodes[2].redis_port) as c:
        assert (a.ask("SETEX", "session", 600, "ann"), a.ask("WAIT", 2, 15_000)) == ("+OK", 2)
        assert (b.ask("GET", "session"), nodes[2].get("session")) == (b"ann", b"session=ann\n")
        assert (b.ask("DEL", "session"), b.ask("WAIT", 2, 15_000), c.ask("GET", "session")) == (1, 2, None)
        for client in (a, b, c):
            client.ask("INCR", "hits")
            client.ask("EXPIRE", "hits", 600)
        wait_until(lambda: [client.ask("GET", "hits") for client in (a, b, c)] == [b"3"] * 3, what="the sum")
        c.ask("SUBSCRIBE", "news")
        a.ask("PUBLISH", "news", "hello")
        assert c.read() == [b"message", b"news", b"hello"]


def test_value_of_a_memcached_client_reaches_the_other_nodes(nodes: list[RunningNode]) -> None:
    with socket.create_connection(("127.0.0.1", nodes[0].memcached_port), timeout=30) as client:
        client.sendall(b"set page 0 600 2\r\nhi\r\n")
        assert client.recv(100) == b"STORED\r\n"
    wait_until(lambda: nodes[1].get("page") == b"page=hi\n", what="the value")


def test_pushes_alone_spread_a_write() -> None:
    with cluster([["--gossip-interval=3600"]] * 2, in_sync=False) as (first, second):
        assert first.get("k") is second.get("k") is None  # both have finished their bootstrap
        wait_until(lambda: first.put("k", b"1") and second.get("k") == b"k=1\n", what="a push")


def test_gossip_alone_makes_nodes_converge_and_fills_a_restarted_node() -> None:
    with cluster([["--gossip-fanout=0"]] * 3, in_sync=False) as nodes:
        for number, node in enumerate(nodes):
            node.put(f"own{number}", b"1")
            node.put("shared", b"%d" % number)
        keys, lines = ("own0", "own1", "own2", "shared"), b"own0=1\nown1=1\nown2=1\nshared=2\n"
        wait_until(lambda: all(node.get(*keys) == lines for node in nodes), what="convergence")
        nodes[2].kill()
        ports = [node.peer_port for node in nodes]
        nodes[2] = RunningNode(peers_flag(ports), peer_port=ports[2])
        wait_until(lambda: nodes[2].get(*keys) == lines, what="the copy of the map")


@pytest.mark.skipif(sys.platform == "win32", reason="unavoidable: on Windows, `terminate` kills a process")
def test_stopping_node_hands_over_what_no_peer_has() -> None:
    with cluster([["--gossip-fanout=0", "--gossip-interval=3600"]] * 2, in_sync=False) as (staying, stopping):
        assert staying.get("last") is stopping.get("last") is None  # both have finished their bootstrap
        stopping.put("last", b"words")
        stopping.process.terminate()
        assert stopping.process.wait(60) == 0
        assert staying.get("last") == b"last=words\n"


def test_peer_that_refuses_a_write_does_not_confirm_it() -> None:
    with cluster([[], ["--max-store-bytes=1Ki"]]) as (node, _):
        write = requests.put(f"{node.url}/map?k=large&wait=1&timeout=0.5", bytes(3000), timeout=30)
        assert (write.status_code, write.headers["Gossip-Confirmed"]) == (202, "0")
