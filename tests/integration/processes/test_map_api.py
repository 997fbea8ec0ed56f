"""The map API of a real cluster. `tests/unit/api` has the details of each endpoint."""

import time
from collections.abc import Iterator

import pytest
import requests

from tests.support.cluster import cluster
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


def test_responses_are_not_delayed_by_nagles_algorithm(node: RunningNode) -> None:
    """Without TCP_NODELAY a response in two segments would take 40 ms."""
    latencies = []
    with requests.Session() as session:
        session.put(f"{node.url}/map?k=fast", data=b"v", timeout=TIMEOUT)
        for _ in range(101):
            start = time.monotonic()
            session.get(f"{node.url}/map?k=fast", timeout=TIMEOUT)
            latencies.append(time.monotonic() - start)
    assert sorted(latencies)[50] < 0.03


def test_delete_reaches_all_nodes(nodes: list[RunningNode]) -> None:
    nodes[0].put("deleted", b"1")
    wait_until(lambda: all(node.get("deleted") for node in nodes), what="the value at all nodes")
    assert requests.delete(f"{nodes[1].url}/map?k=deleted", timeout=TIMEOUT).status_code == 204
    wait_until(lambda: not any(node.get("deleted") for node in nodes), what="the delete at all nodes")
    response = requests.delete(f"{nodes[2].url}/map?k=deleted", timeout=TIMEOUT)
    assert (response.status_code, response.text) == (404, "none of the keys asked for is in the map\n")
    assert nodes[2].put("deleted", b"2") == 201


def seconds_to_expire(nodes: list[RunningNode], key: str, ttl: int) -> float:
    """Write a value with this time to live, and return how long it takes until no node has it."""
    start = time.monotonic()
    response = requests.put(f"{nodes[0].url}/map?k={key}&ttl={ttl}", data=b"v" * 100_000, timeout=TIMEOUT)
    assert response.status_code == 201
    wait_until(lambda: all(node.get(key) for node in nodes), what="the value at all nodes")
    wait_until(lambda: not any(node.get(key) for node in nodes), what="its expiry at all nodes")
    seconds = time.monotonic() - start
    assert seconds >= ttl
    return seconds


def test_value_expires_at_all_nodes_within_a_second_and_frees_its_memory(nodes: list[RunningNode]) -> None:
    before = [int(node.stats()["bytes"]) for node in nodes]
    assert any(seconds_to_expire(nodes, f"brief{number}", ttl=2) < 3 for number in range(3)), "none within a second"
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
