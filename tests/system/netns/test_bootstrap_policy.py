"""A new node turns ready only when that is safe: strict waits for DNS and for peers, and every node joins its peers."""

from pathlib import Path

from tests.support.netns.network import NAME, PEER_PORT, Network
from tests.support.nodes import wait_until

STRICT = {"BOOTSTRAP_POLICY": "strict"}


def test_strict_node_says_why_it_waits_and_starts_alone_once_dns_lists_it(network: Network) -> None:
    network.dns.run()
    network.dns.silence()
    node = network.node(0, STRICT | {"MY_POD_IP": network.address(0), "SERVICE_DNS_NAME": f"{NAME}."})
    assert "DNS does not answer" in node.readiness().text
    wait_until(lambda: "DNS does not answer" in node.log, what="the reason in the log")
    network.dns.resume()
    wait_until(lambda: f"{NAME}. has no addresses" in node.readiness().text, 20, "the next reason")
    network.dns.hosts(*network.records(0))
    wait_until(node.is_ready, what="a node that is ready")
    assert "may be incomplete" not in node.log


def test_strict_node_with_a_first_secret_waits_while_the_open_node_runs(network: Network, tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("0123456789abcdef" * 4)
    network.dns.run(hosts=network.records(0, 1))
    network.node(0)
    new = network.node(1, STRICT | {"PEER_SECRET_FILE": str(tmp_path / "secret")})
    wait_until(lambda: "PEER_SECRET_MODE=permissive" in new.readiness().text, what="the advice")
    assert new.readiness().status_code == 503


def test_node_that_dns_does_not_list_is_known_behind_source_nat(network: Network) -> None:
    network.dns.run(hosts=network.records(0))
    network.hide_source(0, "10.77.0.200")
    old = network.node(0, {"MY_POD_IP": network.address(0)})
    new = network.node(1, {"MY_POD_IP": network.address(1)})
    wait_until(new.is_ready, what="a node that is ready")
    assert old.put_everywhere("key", b"value") == 1
    assert new.get("key") == b"key=value\n"


def test_new_node_retries_a_peer_that_a_network_policy_opens_late(network: Network) -> None:
    network.dns.run(hosts=network.records(0, 1))
    old = [network.node(host, {"MY_POD_IP": network.address(host)}) for host in (0, 1)]
    wait_until(lambda: all(node.is_ready() for node in old), what="nodes that are ready")
    network.drop(1, f"-s {network.address(2)} -p tcp --dport {PEER_PORT}")
    new = network.node(2, {"MY_POD_IP": network.address(2), "LOG_LEVEL": "debug"})
    wait_until(lambda: f"{network.address(1)}:{PEER_PORT} is not reachable" in new.log, what="a failed connection")
    network.drop(1)
    wait_until(new.is_ready, what="a node that is ready")
    assert old[1].put_everywhere("key", b"value") == 2
