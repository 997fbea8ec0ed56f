"""The map API of a real cluster. `tests/unit/frontends/http` has the details of each endpoint."""

import base64
import json
import socket
import time
from collections.abc import Iterator

import pytest
import requests

from gossip.store.entries.collection import Fields
from tests.support.cluster import cluster
from tests.support.fakes import receive_all
from tests.support.messages import Like
from tests.support.nodes import RunningNode, wait_until

MAX_VALUE = 200_000
TIMEOUT = 5


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[RunningNode]]:
    with cluster([["--gossip-interval=0.2", f"--max-value-bytes={MAX_VALUE}"]] * 3) as nodes:
        yield nodes


@pytest.fixture(scope="module")
def node(nodes: list[RunningNode]) -> RunningNode:
    return nodes[0]


def test_delete_reaches_all_nodes(nodes: list[RunningNode]) -> None:
    nodes[0].put("deleted", b"1")
    wait_until(lambda: all(node.get("deleted") for node in nodes), what="the value at all nodes")
    assert requests.delete(f"{nodes[1].url}/map?k=deleted", timeout=TIMEOUT).status_code == 204
    wait_until(lambda: not any(node.get("deleted") for node in nodes), what="the delete at all nodes")
    response = requests.delete(f"{nodes[2].url}/map?k=deleted", timeout=TIMEOUT)
    assert (response.status_code, response.text) == (404, Like("none of the keys ..."))
    assert nodes[2].put("deleted", b"2") == 201


def test_value_expires_at_all_nodes_within_a_second_and_frees_its_memory(nodes: list[RunningNode]) -> None:
    before = [int(node.stats()["bytes"]) for node in nodes]
    sent = time.monotonic()
    response = requests.put(f"{nodes[0].url}/map?k=brief&ttl=2&wait=2&timeout=20", data=b"v" * 100_000, timeout=30)
    acked = time.monotonic()
    assert (response.status_code, response.headers["Gossip-Confirmed"]) == (201, "2")

    def has_expired(node: RunningNode) -> bool:
        """A slow read passes: a hit counts from the start of the read, and a miss from its end."""
        asked = time.monotonic()
        if node.get("brief"):
            assert asked < acked + 3, "it expires late"
            return False
        assert time.monotonic() >= sent + 2, "it expires early"
        return True

    wait_until(lambda: [has_expired(node) for node in nodes] == [True] * 3, what="its expiry at all nodes")
    wait_until(
        lambda: all(int(node.stats()["bytes"]) - old < 1000 for node, old in zip(nodes, before, strict=True)),
        what="the memory to be freed",
    )
    wait_until(lambda: len({node.stats()["fingerprint"] for node in nodes}) == 1, what="equal fingerprints")


def test_json_batch_is_written_and_replicated(nodes: list[RunningNode]) -> None:
    items = {f"batch{number}": {"value": f"line\n{number}"} for number in range(500)}
    response = requests.post(f"{nodes[0].url}/map", json=items, timeout=TIMEOUT)
    assert (response.status_code, response.json()) == (200, {"created": 500, "overwritten": 0})

    def read() -> dict[str, str]:
        url = f"{nodes[2].url}/map?k=batch0&k=batch499&k=no"
        response = requests.get(url, headers={"Accept": "application/json"}, timeout=TIMEOUT)
        return {key: entry["value"] for key, entry in response.json().items()} if response.ok else {}

    wait_until(lambda: read() == {"batch0": "line\n0", "batch499": "line\n499"}, what="the values at another node")


def test_write_that_waits_for_all_is_at_all_nodes_when_it_is_acknowledged(nodes: list[RunningNode]) -> None:
    for number in range(20):
        response = requests.put(f"{nodes[0].url}/map?k=sure{number}&wait=all&timeout=10", data=b"v", timeout=15)
        assert (response.status_code, response.headers["Gossip-Confirmed"]) == (201, "2")
        assert [node.get(f"sure{number}") for node in nodes] == [b"sure%d=v\n" % number] * 3


def test_pipelined_reads_of_a_large_hash_are_each_answered_once() -> None:
    value = base64.b64encode(Fields.of({b"%d" % number: b"v" for number in range(5000)}).encoded).decode()
    record = {"key": "hash", "base64": value, "contentType": "application/x-gossipcar-hash"}
    expected = json.dumps({str(number): "v" for number in range(5000)}).encode()
    with RunningNode() as node:
        assert requests.post(f"{node.url}/import", json=record, timeout=TIMEOUT).status_code == 200
        for paths in (["/map/hash", "/map/absent", "/map?k=hash"], ["/map/absent", "/map?k=hash", "/map/hash"]):
            with socket.create_connection(("127.0.0.1", node.client_port), timeout=30) as client:
                client.sendall("".join(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n" for path in paths).encode())
                client.shutdown(socket.SHUT_WR)
                received = receive_all(client)
            assert (received.count(b"HTTP/1.1 "), received.count(expected)) == (3, 2)
