"""A network policy that comes later shows in the metrics behind two alerts: at once, and after the next rollout."""

import re

import pytest
import requests

from tests.support.netns.network import PEER_PORT, HostNode, Network
from tests.support.nodes import wait_until

NEW_CONNECTIONS = f"! -i lo -p tcp --syn --dport {PEER_PORT}"
UNREACHABLE = 'gossipcar_faults_total{kind="peer not reachable"}'


def metric(node: HostNode, name: str) -> int:
    with node.network.at(node.host):
        text = requests.get(f"{node.peer_url}/metrics", timeout=10).text
    found = re.search(rf"^{re.escape(name)} (\d+)$", text, re.MULTILINE)
    return int(found[1]) if found else 0


def close_peer_port(network: Network, host: int, verdict: str) -> None:
    """Does what a policy does: it leaves open connections alone."""
    if verdict == "drop":
        network.drop(host, NEW_CONNECTIONS)
    else:
        network.refuse(host, NEW_CONNECTIONS.replace("-p tcp ", ""))


@pytest.mark.parametrize("verdict", ["drop", "reject"])
def test_failed_connections_are_counted_while_writes_still_replicate(network: Network, verdict: str) -> None:
    network.dns.run(hosts=network.records(0, 1, 2))
    nodes = [network.node(host, {"MY_POD_IP": network.address(host)}) for host in range(3)]
    wait_until(lambda: all(node.put_everywhere("key", b"value") == 2 for node in nodes), what="a cluster")
    assert [metric(node, UNREACHABLE) for node in nodes] == [0, 0, 0]
    for node in nodes:
        close_peer_port(network, node.host, verdict)

    def keep_failing() -> bool:
        for node in nodes:
            node.put("key", b"value")
        return all(metric(node, UNREACHABLE) >= 5 for node in nodes)

    wait_until(keep_failing, 60, "failed connections at each node", pause=0.2)


def test_node_that_starts_empty_beside_listed_peers_says_so_until_it_has_their_map(network: Network) -> None:
    network.dns.run(hosts=network.records(0))
    old = network.node(0, {"MY_POD_IP": network.address(0)})
    assert old.put("session", b"ann") == 201
    for host in (0, 1):
        close_peer_port(network, host, "reject")
    network.dns.hosts(*network.records(0, 1))
    new = network.node(1, {"MY_POD_IP": network.address(1), "BOOTSTRAP_POLICY": "strict"})
    wait_until(new.is_ready, 60, "a node that has given up")
    assert new.get("session") is None
    assert [metric(node, "gossipcar_bootstrap_incomplete") for node in (old, new)] == [0, 1]
    assert "10.77.0.11:46747 did not give" in new.stats()["incompleteBecause"]
    network.drop(0)
    wait_until(lambda: metric(new, "gossipcar_bootstrap_incomplete") == 0, what="the end of the alert")
    assert new.get("session") == b"session=ann\n"
