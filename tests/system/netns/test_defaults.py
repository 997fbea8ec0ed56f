"""With default settings, no stranger gets in, and no rollout loses the map."""

import pytest

from tests.support.netns.network import NAME, PEER_PORT, wait_for_entries
from tests.support.nodes import RunningNode, wait_until

pytestmark = pytest.mark.independent

LAPTOP = {"SERVICE_DNS_NAME": ""}
ADVICE = "listed address, or share a secret"


@pytest.fixture
def start_pod(network, tmp_path):
    """A function that starts a container with only the Service's name and a secret, as the kubelet does."""

    def start(host, secret="the secret of this deployment", **settings):
        path = tmp_path / f"secret-{host}"
        path.write_text(secret)
        pod = {"KUBERNETES_SERVICE_HOST": "10.96.0.1", "MY_POD_IP": network.address(host), "SERVICE_DNS_NAME": NAME}
        return network.node(host, pod | {"PEER_SECRET_FILE": str(path) if secret else ""} | settings)

    return start


def lines_with(text, node):
    return [line for line in node.log.splitlines() if text in line]


def test_node_on_another_machine_is_refused_and_both_say_what_to_do(network):
    node = network.node(0, LAPTOP)
    assert node.put("session", b"ann") == 201
    stranger = network.node(1, LAPTOP | {"PEERS": network.address(0)})
    stranger.put("planted", b"1")
    wait_until(lambda: int(node.stats()["nStrangerReqs"]) >= 3, what="repeated refusals")
    assert (node.get("planted"), stranger.stats()["entries"]) == (None, "1")
    assert [ADVICE in line for line in lines_with("level=warning", node)] == [True]
    assert [ADVICE in line for line in lines_with("does not admit", stranger)] == [True]


@pytest.mark.parametrize("remedy", ["PEERS", "PEER_SECRET_FILE", "PEER_ADMISSION"])
def test_node_on_another_machine_joins_with_each_remedy(network, tmp_path, remedy):
    (tmp_path / "secret").write_text("a secret of both machines")
    value = {"PEERS": network.address(1), "PEER_SECRET_FILE": str(tmp_path / "secret"), "PEER_ADMISSION": "any"}[remedy]
    assert network.node(0, LAPTOP | {remedy: value}).put("session", b"ann") == 201
    other = network.node(1, LAPTOP | {remedy: value} | {"PEERS": network.address(0)})
    wait_for_entries([other], {"session": b"ann"}, 30)


@pytest.mark.parametrize("name", ["localhost", "127.0.0.1"])
def test_second_node_on_a_laptop_joins_the_first_and_both_stop_at_once(name):
    with RunningNode() as first, RunningNode(f"--peers={name}:{first.peer_port}") as second:
        assert (first.put("a", b"1"), second.put("b", b"2")) == (201, 201)
        wait_until(lambda: first.get("a", "b") == second.get("a", "b") == b"a=1\nb=2\n")
        for node in second, first:
            node.process.terminate()
            assert (node.process.wait(30), lines_with("successor", node)) == (0, [])


def test_pods_of_one_service_share_a_map_without_a_secret(network, start_pod):
    network.dns.run(hosts=network.records(0, 1))
    pods = [start_pod(host, secret="") for host in (0, 1)]
    wait_until(lambda: all(pod.is_ready() for pod in pods))
    assert pods[0].put("session", b"ann") == 201
    wait_for_entries(pods, {"session": b"ann"}, 30)


def test_pod_with_another_secret_stays_unready_and_one_with_the_same_copies_the_map(network, start_pod):
    network.dns.run(hosts=network.records(0))
    old = start_pod(0)
    assert old.put("session", b"ann") == 201
    network.dns.hosts(*network.records(0, 1, 2))
    wrong = start_pod(1, secret="another secret, by mistake")
    wait_until(lambda: f"{network.address(0)}:{PEER_PORT} refuses this node" in wrong.readiness().text)
    wait_until(lambda: wrong.stats()["heldByPolicy"] == "yes")  # not while the old pod is still starting
    assert 'BOOTSTRAP_POLICY="strict, the default' in wrong.log
    wait_for_entries([start_pod(2)], {"session": b"ann"}, 30)


@pytest.mark.parametrize("lists_unready_pods", [True, False])
def test_only_pod_hands_the_map_to_its_successor(network, start_pod, lists_unready_pods):
    network.dns.run(hosts=network.records(0))
    old = start_pod(0, STOP_SECONDS="120")
    assert old.put("session", b"ann") == 201
    old.process.terminate()
    wait_until(lambda: "waiting for a successor" in old.log)
    network.dns.hosts(*network.records(0, 1) if lists_unready_pods else ())
    new = start_pod(1)
    wait_until(new.is_ready, 60)
    network.dns.hosts(*network.records(1))
    assert (old.process.wait(60), new.get("session")) == (0, b"session=ann\n")


def test_wait_for_a_successor_ends_within_the_default_grace_period(network, start_pod):
    network.dns.run(hosts=network.records(0))
    job = start_pod(0)
    assert job.put("result", b"1") == 201
    job.process.terminate()
    wait_until(lambda: "waiting for a successor" in job.log)
    assert 0 < int(lines_with("waiting for a successor", job)[0].rpartition("seconds=")[2]) <= 24


@pytest.mark.parametrize("secret", ["the secret of this deployment", ""], ids=["secret", "no secret"])
def test_first_pods_start_and_merge_although_the_service_lists_only_ready_pods(network, start_pod, secret):
    network.dns.run()
    pods = [start_pod(host, secret) for host in range(3)]
    wait_until(lambda: all("may be the first" in pod.log for pod in pods))

    def are_all_ready():
        ready = [pod.host for pod in pods if pod.is_ready()]
        network.dns.hosts(*network.records(*ready))
        return len(ready) == 3

    wait_until(are_all_ready, 90, "three ready pods", pause=0.2)
    assert [pod.put(f"key-{pod.host}", b"1") for pod in pods] == [201] * 3
    wait_for_entries(pods, {f"key-{host}": b"1" for host in range(3)}, 60)


@pytest.mark.parametrize("setting", [{"BOOTSTRAP_POLICY": "strict"}, {"READY_DNS_NAME": f"ready.{NAME}"}])
def test_empty_service_is_a_fault_for_a_pod_that_expects_to_be_listed(network, start_pod, setting):
    network.dns.run()
    pod = start_pod(0, **setting)
    wait_until(lambda: "has no addresses, not even this node's" in pod.readiness().text)
    assert pod.stats()["heldByPolicy"] == "yes"
