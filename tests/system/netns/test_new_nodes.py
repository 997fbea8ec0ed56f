"""When new nodes answer reads: not before they have the map of the cluster, but soon if nobody has one."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Timer

import pytest
import requests

from tests.support.netns.network import HostNode, Network, are_writes_acked
from tests.support.nodes import wait_until


@pytest.fixture
def network(tmp_path: Path) -> Iterator[Network]:
    with Network(tmp_path, hosts=6) as network:
        yield network


def start_cluster(network: Network, size: int, environ: dict[str, str] | None = None) -> None:
    """Start a node with a value. When it is ready, DNS also lists the new ones up to this size."""
    network.dns.run(hosts=network.records(0))
    old = network.node(0, environ)
    old.put("key", b"value")
    wait_until(old.is_ready, what="a node that is ready")
    network.dns.hosts(*network.records(*range(size)))


def first_answer(node: HostNode) -> bytes:
    """Read a key as an application does at its start: until the node gives an answer."""
    with node.network.at(node.host):
        while (response := requests.get(f"{node.url}/map?k=key", timeout=10)).status_code == 503:
            pass
    return response.content


def test_three_new_nodes_are_soon_ready_beside_three_addresses_that_drop_packets(network: Network) -> None:
    network.dns.run(hosts=network.records(*range(6)))
    for host in range(3, 6):
        network.drop(host, "-i eth0")
    nodes = [network.node(host) for host in range(3)]
    # They need about 5 s. Without an answer from anybody, they would wait for 40 s.
    wait_until(lambda: all(node.is_ready() for node in nodes), 20, "nodes that are ready")
    wait_until(lambda: are_writes_acked(nodes), 5, "writes that are confirmed at once")
    assert not [node.log for node in nodes if "copying the map" in node.log], "there is none to copy"


def test_new_nodes_wait_for_the_map_until_a_network_policy_lets_them_through(network: Network) -> None:
    start_cluster(network, 5)

    def start(host: int, seconds: float, neighbours: tuple[int, ...]) -> bytes:
        """Start a node that reaches only its neighbours for this time. Return its first answer."""
        blocked = {*range(5)} - {host, *neighbours}
        network.drop(host, *(f"-p tcp -s {network.address(other)}" for other in blocked))
        node = network.node(host)
        policy = Timer(seconds, network.drop, [host])
        policy.start()
        answer = first_answer(node)
        policy.cancel()
        return answer

    with ThreadPoolExecutor() as pool:  # the last two reach each other, and must not agree on an empty map
        answers = pool.map(start, (1, 2, 3, 4), (5, 20, 35, 35), ((), (), (4,), (3,)))
        assert [*answers] == [b"key=value\n"] * 4


def test_new_node_waits_for_the_map_if_a_network_policy_refuses_connections_at_first(network: Network) -> None:
    start_cluster(network, 2)
    network.refuse(0, f"-s {network.address(1)}")
    new = network.node(1)
    policy = Timer(3, network.drop, [0])
    policy.start()
    answer = first_answer(new)
    policy.cancel()
    assert answer == b"key=value\n"


def test_new_nodes_get_the_map_from_a_node_that_only_they_cannot_call(network: Network) -> None:
    start_cluster(network, 4)
    network.drop(0, "-i eth0 -p tcp --dport 46747")
    assert [first_answer(network.node(host)) for host in (1, 2, 3)] == [b"key=value\n"] * 3


def test_two_new_nodes_have_each_others_confirmed_writes_before_dns_shows_them(network: Network) -> None:
    start_cluster(network, 1, network.secret)
    with ThreadPoolExecutor() as pool:
        new = [*pool.map(network.node, (1, 2), [network.secret] * 2)]
        assert [*pool.map(first_answer, new)] == [b"key=value\n"] * 2
    for number in range(50):
        for writer, reader in (new, reversed(new)):
            key = f"from-{writer.host}-{number}"
            assert writer.put_and_wait(key, timeout=5).enough
            assert reader.get(key) == f"{key}=value\n".encode()
