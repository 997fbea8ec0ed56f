"""While DNS gives no answer, or a wrong one, nodes keep their peers, and no client, round or shutdown waits for it."""

import time
from itertools import pairwise

import requests

from tests.support.margins import Stopwatch
from tests.support.netns.network import NAME, HostNode, Network, wait_for_entries
from tests.support.nodes import wait_until

NO_WAIT_SECONDS = 1.5
"""Less than a DNS query's timeout of 2 s."""

DNS_SECONDS = 5.0
"""How long a lookup waits for a silent server. A node that waited for it would take longer to start."""


def write_and_read_without_waiting(node: HostNode, count: int = 1) -> None:
    with node.network.at(node.host):  # a new node answers no reads while it may have peers that DNS doesn't tell it
        wait_until(lambda: requests.get(f"{node.peer_url}/readyz", timeout=5).ok, 60, "a node that is ready")
    for number in range(count):
        with Stopwatch() as watch:
            assert node.put(f"key-{node.host}-{number}", b"value") == 201
            assert node.get(f"key-{node.host}-{number}") == b"key-%d-%d=value\n" % (node.host, number)
        assert watch.seconds < NO_WAIT_SECONDS


def wait_for_failed_lookup(node: HostNode) -> None:
    wait_until(lambda: 'msg="DNS fails" asked="gossip' in node.log, what="a failed lookup")


def test_cluster_keeps_its_peers_when_dns_falls_silent(network: Network) -> None:
    network.dns.run(hosts=network.records(0, 1, 2))
    nodes = [network.node(host, {"MY_POD_IP": network.address(host)}) for host in range(3)]
    wait_until(lambda: [node.peer_count() for node in nodes] == [2, 2, 2], 20, "two peers for each")
    network.dns.silence()
    for node in nodes:
        wait_for_failed_lookup(node)
        write_and_read_without_waiting(node)
    wait_for_entries(nodes, {f"key-{host}-0": b"value" for host in range(3)}, seconds=10)
    assert [node.peer_count() for node in nodes] == [2, 2, 2]
    with network.at(0), Stopwatch() as watch:
        assert requests.get(f"{nodes[0].peer_url}/healthz", timeout=30).status_code == 200
    assert watch.seconds < NO_WAIT_SECONDS
    nodes[2].put("last", b"words")
    nodes[2].stop()
    wait_for_entries(nodes[:2], {"last": b"words"}, seconds=5)
    for node in nodes[:2]:
        node.stop()
    assert [node.log.count("DNS fails") for node in nodes] == [1, 1, 1]
    assert not [node.log for node in nodes if "Traceback" in node.log]


def test_nodes_start_serve_and_stop_without_dns(network: Network) -> None:
    network.dns.run(hosts=network.records(0, 1))
    network.dns.silence()
    nodes, started = [], [time.monotonic()]
    for host in range(3):
        nodes.append(network.node(host))
        started.append(time.monotonic())
    fastest = min(later - earlier for earlier, later in pairwise(started))  # the machine may be busy
    assert fastest < DNS_SECONDS
    write_and_read_without_waiting(nodes[0], 20)
    nodes[2].stop()
    wait_for_failed_lookup(nodes[0])
    nodes[0].put("key", b"value")
    nodes[1].stop()
    assert "Traceback" not in nodes[1].log
    nodes[1] = network.node(1)
    network.dns.resume()
    wait_for_entries(nodes[:2], {"key": b"value"})


def test_static_peers_given_by_name_delay_neither_clients_nor_gossip(network: Network) -> None:
    network.dns.run(hosts=network.records(0))
    network.dns.silence()
    network.node(1, network.secret | {"SERVICE_DNS_NAME": ""})
    node = network.node(0, network.secret | {"SERVICE_DNS_NAME": "", "PEERS": f"gossip,{network.address(1)}"})
    write_and_read_without_waiting(node, 20)
    wait_until(lambda: int(node.stats()["nOutSyncs"]) >= 6, what="six exchanges with the other peer")
    node.stop()


def test_nodes_stay_together_while_dns_does_not_know_them(network: Network) -> None:
    network.dns.run(hosts=network.records(0, 1, 2))
    nodes = [network.node(host) for host in range(3)]
    wait_until(lambda: [node.put_everywhere("key", b"v") for node in nodes] == [2, 2, 2], 20, "two peers for each")
    no_such_name, no_addresses = (), (f"txt-record={NAME},text",)
    for config in (no_such_name, no_addresses):
        network.dns.run("log-queries", *config)
        for node in nodes:  # when a node asks again, it has seen the answer before
            address = network.address(node.host)
            wait_until(lambda: network.dns.questions(NAME, address) >= 3, what="three questions")  # noqa: B023
        assert [node.put_everywhere("key", b"v") for node in nodes] == [2, 2, 2]


def test_new_node_copies_the_map_from_one_of_the_addresses_in_a_truncated_answer(network: Network) -> None:
    addresses = [f"10.77.0.{number}" for number in range(101, 141)]  # a datagram has room for 28 to 30 of them
    for address in addresses:
        network.add_address(0, address, 24)
    network.dns.run(hosts=[f"{address} {NAME}" for address in addresses])
    old = network.node(0, network.secret | {"SERVICE_DNS_NAME": "", "CLUSTER_NAME": "gossip"})
    old.put("key", b"value")
    network.drop(1, "-p tcp --sport 53")
    new = network.node(1, network.secret)
    wait_until(new.is_ready, 60, "a node that is ready")
    assert new.get("key") == b"key=value\n"
