"""READY_DNS_NAME stalls a rollout beside a closed peer port, and the doctor checks that name. Nodes have a secret."""

import re

import pytest

from tests.support.commands import COMMAND, doctor_process
from tests.support.netns.network import DOMAIN, PEER_PORT
from tests.support.nodes import wait_until

READY = f"ready.{DOMAIN}"


@pytest.fixture
def settings(network, tmp_path):
    (tmp_path / "secret").write_text("the secret of this deployment\n")
    common = {"BOOTSTRAP_POLICY": "strict", "PEER_SECRET_FILE": str(tmp_path / "secret"), "READY_DNS_NAME": f"{READY}."}
    return lambda host: common | {"MY_POD_IP": network.address(host)}


def publish(network, *hosts, ready):
    network.dns.hosts(*network.records(*hosts), *(f"{network.address(host)} {READY}" for host in ready))


def start_old_pods(network, settings):
    network.dns.run("log-queries", hosts=network.records(0, 1))
    old = [network.node(host, settings(host)) for host in (0, 1)]
    wait_until(lambda: all(node.is_ready() for node in old), what="a cluster")
    assert old[0].put_everywhere("session", b"ann") == 1
    publish(network, 0, 1, 2, ready=[0, 1])
    return old


def doctor(network, settings, host):
    environ = {"PATH": "/usr/bin:/bin", "SERVICE_DNS_NAME": "gossip", "CLIENT_PORT": "80", **settings(host)}
    return doctor_process([*network.command_prefix(host), *COMMAND, "doctor"], environ)


@pytest.mark.parametrize(
    ("network", "policy"),
    [("ipv4", "drops"), pytest.param("ipv4", "rejects", marks=pytest.mark.release), ("ipv6", "drops")],
    indirect=["network"],
)
def test_rollout_stalls_until_the_port_is_open_again(network, settings, policy):
    def apply_policy(*rules):
        for host in range(3):
            if policy == "rejects" and rules:
                network.refuse(host, f"-i eth0 --dport {PEER_PORT}")
            else:
                network.drop(host, *rules, ipv6=":" in network.address(0))

    start_old_pods(network, settings)
    apply_policy(f"-i eth0 -p tcp --dport {PEER_PORT}")
    new = network.node(2, settings(2))
    reason = f"{network.address(0)}, which Kubernetes lists as ready"
    # The warning comes when a node without the list would give up.
    wait_until(
        lambda: any("level=warning" in line and reason in line for line in new.log.splitlines()),
        120,
    )
    (readiness,) = doctor(network, settings, 2).about("readiness")
    assert re.match(f"wrong .*{reason}.*no answer", readiness)
    assert new.readiness().status_code == 503
    apply_policy()
    wait_until(new.is_ready, 60, "the end of the stall")
    assert new.get("session") == b"session=ann\n"
    assert "may be incomplete" not in new.log


def test_node_starts_once_dns_has_dropped_the_dead_pods_and_then_ends_its_lookups(network, settings):
    for node in start_old_pods(network, settings):
        node.kill()
    new = network.node(2, settings(2))
    wait_until(lambda: int(new.stats()["upTimeSecs"]) > 12, what="more than the wait for dead addresses")
    assert not new.is_ready()
    publish(network, 0, 1, 2, ready=[])
    wait_until(new.is_ready, what="an empty start")

    def lookups_after(seconds):
        until = int(new.stats()["upTimeSecs"]) + seconds
        wait_until(lambda: int(new.stats()["upTimeSecs"]) >= until)
        return network.dns.questions(READY, network.address(2))

    assert 0 < lookups_after(3) == lookups_after(3)


def test_doctor_says_what_a_closed_port_puts_at_stake(network, settings):
    start_old_pods(network, settings)
    publish(network, 0, 1, ready=[0, 1])
    first, second = network.address(0), network.address(1)
    report = doctor(network, settings, 0)
    assert report.about(f"name {READY}.") == [f"ok name {READY}.: lists these pods as ready: {first}, {second}"]
    assert report.lines[-1] == "nothing is wrong"
    network.drop(1, f"-p tcp --dport {PEER_PORT}")
    (line,) = doctor(network, settings, 0).about(f"peer {second}:46747")
    assert re.match("wrong .*nothing answers .*no sidecar.*keep the pod.*allow port 46747.*rollout stalls", line)


def test_doctor_tells_another_applications_pod_from_one_that_has_just_gone(network, settings):
    start_old_pods(network, settings)
    publish(network, 0, 1, ready=[0, 1, 2])
    (line,) = doctor(network, settings, 0).about(f"name {READY}.")
    assert line.startswith(f"warning name {READY}.: lists {network.address(2)}, but SERVICE_DNS_NAME")
    network.drop(2, "-p tcp")
    assert doctor(network, settings, 0).lines[-1] == "nothing is wrong"
