"""Rate limits that real nodes share: under load, and when a node stops."""

import pytest
import requests

from tests.support.cluster import cluster
from tests.support.load import Client, allowed_by_window
from tests.support.nodes import RunningNode


def is_allowed(node: RunningNode, key: str, cost: int = 1) -> bool:
    target = f"{node.url}/limit?k={key}&max=5&per=86400&cost={cost}"
    return requests.post(target, timeout=5).status_code == 200


@pytest.mark.alone
def test_nodes_share_a_limit_under_ten_times_the_load() -> None:
    with cluster([[]] * 3) as nodes:
        clients = [Client(node) for node in nodes]
        _, *counts = allowed_by_window(clients, quota=100, seconds=2, load=10, windows=4)
    assert 90 <= sum(counts) / len(counts) <= 130  # 300 if the nodes did not share it


def test_stopping_node_hands_over_what_it_has_counted() -> None:
    with cluster([["--gossip-fanout=0"]] * 2) as nodes:
        assert [is_allowed(nodes[0], "key") for _ in range(5)] == [True] * 5
        nodes[0].process.terminate()
        assert nodes[0].process.wait(20) == 0
        assert not is_allowed(nodes[1], "key")
