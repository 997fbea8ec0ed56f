"""A new node turns ready only when that is safe: strict waits for DNS and for peers, and every node joins its peers."""

from pathlib import Path

import pytest

from tests.support.authority import Authority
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


@pytest.mark.parametrize("change", ["secret", "another CA"])
def test_replacements_of_evicted_pods_start_beside_a_stalled_pod(network: Network, tmp_path: Path, change: str) -> None:
    def tls(name):
        authority = Authority(tmp_path / name)
        cert, key = authority.issue()
        return {"PEER_TLS_CERT": cert, "PEER_TLS_KEY": key, "PEER_TLS_CA": authority.path("ca.crt")}

    def start(host, settings):
        return network.node(host, STRICT | {"MY_POD_IP": network.address(host)} | settings)

    def reason(node):
        return node.stats()["notReadyBecause"]

    (tmp_path / "secret").write_text("0123456789abcdef" * 4)
    before = {} if change == "secret" else tls("old")
    after = {"PEER_SECRET_FILE": str(tmp_path / "secret")} if change == "secret" else tls("new")
    network.dns.run(hosts=network.records(0, 1, 2))
    old = [start(host, before) for host in (0, 1)]
    wait_until(lambda: not any(map(reason, old)), what="a cluster")
    stalled = start(2, after)
    wait_until(lambda: "BOOTSTRAP_POLICY=strict" in reason(stalled), what="a stalled rollout")
    for node in old:
        node.kill()
    replacements = [start(host, before) for host in (0, 1)]
    wait_until(lambda: not any(map(reason, replacements)), 60, "replacements that are ready")
    wait_until(lambda: "BOOTSTRAP_POLICY=strict" in reason(stalled), what="a rollout that stalls again")


def test_stopping_node_with_the_map_blocks_a_node_that_it_refuses(network: Network, tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("0123456789abcdef" * 4)
    network.dns.run(hosts=network.records(0, 1))
    last = network.node(0, {"WAIT_FOR_SUCCESSOR": "on"})
    assert last.put("session", b"ann") == 201
    last.process.terminate()
    wait_until(lambda: "waiting for a successor" in last.log)
    new = network.node(1, STRICT | {"PEER_SECRET_FILE": str(tmp_path / "secret")})
    wait_until(lambda: "permissive (BOOTSTRAP_POLICY=strict)" in new.log, what="the reason in the log")


def test_node_that_dns_does_not_list_is_known_behind_source_nat(network: Network) -> None:
    network.dns.run(hosts=network.records(0))
    network.hide_source(0, "10.77.0.200")
    old = network.node(0, network.secret | {"MY_POD_IP": network.address(0)})
    new = network.node(1, network.secret | {"MY_POD_IP": network.address(1)})
    wait_until(new.is_ready, what="a node that is ready")
    assert old.put_everywhere("key", b"value") == 1
    assert new.get("key") == b"key=value\n"


def test_new_node_retries_a_peer_that_a_network_policy_opens_late(network: Network) -> None:
    network.dns.run(hosts=network.records(0, 1))
    old = [network.node(host, network.secret | {"MY_POD_IP": network.address(host)}) for host in (0, 1)]
    wait_until(lambda: all(node.is_ready() for node in old), what="nodes that are ready")
    network.drop(1, f"-s {network.address(2)} -p tcp --dport {PEER_PORT}")
    new = network.node(2, network.secret | {"MY_POD_IP": network.address(2), "LOG_LEVEL": "debug"})
    wait_until(lambda: f"{network.address(1)}:{PEER_PORT} is not reachable" in new.log, what="a failed connection")
    network.drop(1)
    wait_until(new.is_ready, what="a node that is ready")
    assert old[1].put_everywhere("key", b"value") == 2
