"""Nodes on hosts of their own find each other through DNS, as pods do."""

import pytest

from tests.support.netns.network import DOMAIN, PEER_PORT, Network, wait_for_entries
from tests.support.nodes import wait_until

both_families = pytest.mark.parametrize("network", ["ipv4", "ipv6"], indirect=True)

SERVICES = [f"gossip-{number}.{DOMAIN}" for number in range(6)]
SEVERAL_SERVICES = {"SERVICE_DNS_NAME": "", "PEERS": ",".join(SERVICES), "CLUSTER_NAME": "large"}


@both_families
def test_three_nodes_share_all_writes(network: Network) -> None:
    network.dns.run(hosts=network.records(0, 1, 2))
    nodes = [network.node(host, {"MY_POD_IP": network.address(host)}) for host in range(3)]
    for node in nodes:
        node.put(f"key-{node.host}", b"value")
    wait_for_entries(nodes, {f"key-{host}": b"value" for host in range(3)})
    assert [node.peer_count() for node in nodes] == [2, 2, 2]
    for node in nodes:
        node.stop()


@both_families
def test_nodes_detect_their_own_address(network: Network) -> None:
    network.dns.run(hosts=network.records(0, 1, 2))
    nodes = [network.node(host) for host in range(3)]
    nodes[0].put("key", b"value")
    wait_for_entries(nodes, {"key": b"value"})
    wait_until(lambda: [node.peer_count() for node in nodes] == [2, 2, 2], 20, "two peers for each")


@both_families
def test_srv_records_are_used_for_discovery(network: Network) -> None:
    service = f"_gossip._tcp.{DOMAIN}"
    network.dns.run(
        *(f"srv-host={service},node-{host}.{DOMAIN},{PEER_PORT}" for host in range(3)),
        hosts=[f"{network.address(host)} node-{host}.{DOMAIN}" for host in range(3)],
    )
    nodes = [network.node(host, {"SERVICE_DNS_NAME": service}) for host in range(3)]
    nodes[2].put("key", b"value")
    wait_for_entries(nodes, {"key": b"value"})


def test_nodes_find_each_other_despite_a_wildcard_in_the_search_list(network: Network) -> None:
    network.dns.run("address=/company.test/10.77.0.99", hosts=[f"{network.address(host)} gossip" for host in (0, 1)])
    for host in (0, 1):
        network.configure_dns(host, search="company.test", ndots=0)  # as Docker does
    nodes = [network.node(host) for host in (0, 1)]
    nodes[0].put("key", b"value")
    wait_for_entries(nodes, {"key": b"value"})


@pytest.mark.parametrize(
    ("first_line", "search"),
    [("nameserver 127.0.0.1#53", DOMAIN), ("", f"{'long' * 16}.test {DOMAIN}")],
    ids=["nameserver with a port", "search domain with a long label"],
)
def test_line_of_resolv_conf_that_others_tolerate_does_not_hide_peers(
    network: Network, first_line: str, search: str
) -> None:
    network.dns.run(hosts=network.records(0, 1))
    network.configure_dns(0, first_line, search=search)
    nodes = [network.node(host) for host in (0, 1)]
    nodes[0].put("key", b"value")
    wait_for_entries(nodes, {"key": b"value"})


def test_log_says_when_a_peer_is_found_that_was_not_reachable(network: Network) -> None:
    network.dns.run(hosts=network.records(0, 1))
    peer, first = network.node(1), network.node(0)
    wait_until(lambda: first.put_everywhere("key", b"value") == 1, what="an ack of the peer")
    peer.kill()  # an address that has never answered gets no warning at first
    wait_until(lambda: first.last_level(1) == "warning", what="a warning")
    network.node(1)
    wait_until(lambda: first.last_level(1) == "info", what="the end of the problem")


def test_node_joins_when_its_record_appears(network: Network) -> None:
    network.dns.run(hosts=network.records(0, 1))
    cluster = {"CLUSTER_NAME": "one", **network.secret}
    nodes = [network.node(0, cluster), network.node(1, cluster)]
    nodes[0].put("before", b"1")
    wait_for_entries(nodes, {"before": b"1"})
    nodes.append(network.node(2, {**cluster, "SERVICE_DNS_NAME": ""}))  # it knows no peers
    nodes[2].put("late", b"2")
    assert nodes[2].get("before") is None
    network.dns.hosts(*network.records(0, 1, 2))
    wait_for_entries(nodes, {"before": b"1", "late": b"2"})


def test_new_node_gets_writes_before_dns_shows_it_to_the_others(network: Network) -> None:
    network.dns.run(hosts=network.records(0, 1))
    no_rounds = {"CLUSTER_NAME": "one", "GOSSIP_INTERVAL": "3600", **network.secret}
    nodes = [network.node(host, {**no_rounds, "MY_POD_IP": network.address(host)}) for host in (0, 1)]
    peers = f"{network.address(0)},{network.address(1)}"
    nodes.append(network.node(2, {**no_rounds, "SERVICE_DNS_NAME": "", "PEERS": peers}))
    wait_until(lambda: [node.put_everywhere("key", b"v") for node in nodes] == [2, 2, 2], 20, "two peers for each")
    for node in nodes:
        node.put(f"from-{node.host}", b"value")
    wait_for_entries(nodes, {f"from-{host}": b"value" for host in range(3)})


def test_client_port_is_closed_to_other_hosts(network: Network) -> None:
    network.dns.run(hosts=network.records(0))
    node = network.node(0)
    assert node.get("key") is None
    node.url, node.host = f"http://{network.address(0)}:80", 1
    with pytest.raises(OSError):
        node.get("key")


def test_six_services_of_a_thousand_pods_make_six_thousand_peers(network: Network) -> None:
    pods = [(service, number) for service in range(6) for number in range(1_000)]
    hosts = [f"10.{78 + service}.{number >> 8}.{number & 255} {SERVICES[service]}" for service, number in pods]
    network.dns.run(hosts=hosts)
    node = network.node(0, SEVERAL_SERVICES)
    wait_until(lambda: node.peer_count() == 6_000, 60, "the pods of all services")


def test_nodes_of_several_services_form_one_cluster(network: Network) -> None:
    network.dns.run(hosts=[f"{network.address(host)} {SERVICES[host]}" for host in range(3)])
    nodes = [network.node(host, SEVERAL_SERVICES) for host in range(3)]
    nodes[0].put("key", b"value")
    wait_for_entries(nodes, {"key": b"value"}, seconds=30)
