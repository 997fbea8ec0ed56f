"""A rollout that changes the cluster's name stalls, beside pods of this release and of the previous one."""

from contextlib import ExitStack

import pytest
import requests

from tests.support.authority import Authority
from tests.support.cluster import cluster, peers_flag
from tests.support.gate import Gate
from tests.support.mentions import Mentions
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.releases import PREVIOUS_RELEASE, check_out


@pytest.mark.parametrize(
    ("version", "old_pods", "uses_tls"), [(None, 1, False), (None, 1, True), (PREVIOUS_RELEASE, 2, False)]
)
def test_only_a_pod_of_the_same_deployment_waits(version, old_pods, uses_tls, tmp_path, tmp_path_factory):
    def start(name, cluster_name, peers):
        addresses = peers_flag([peer.peer_port for peer in peers])
        return RunningNode(*flags, f"--my-pod-name={name}", f"--cluster-name={cluster_name}", addresses)

    def knows_names(node):
        return all(peer["name"] for peer in requests.get(f"{node.url}/peers", timeout=10).json()["peers"])

    (tmp_path / "secret").write_text("a secret that all applications share")
    flags = [f"--peer-secret-file={tmp_path}/secret", "--bootstrap-policy=strict"]
    if uses_tls:
        authority = Authority(tmp_path)
        authority.issue()
        flags += ["--health-port=0", *authority.flags()]
    pods = [[*flags, "--cluster-name=old", f"--my-pod-name=shop-7d9f8b6c54-x2k4{end}"] for end in "bc"[:old_pods]]
    with cluster(pods, root=check_out(version, tmp_path_factory) if version else ROOT) as old:
        wait_until(lambda: all(map(knows_names, old)))
        assert old[0].put("session", b"ann") == 201
        with start("blog-5f6b7c8d9-q7w8z", "new", old) as other:
            wait_until(other.is_ready)
            assert other.stats()["incompleteBecause"] == ""
            # A ready peer under the new name, such as a Helm hook, doesn't end the wait.
            with start("shop-5f6b7c8d9-q7w8z", "new", [*old, other]) as renamed:
                wait_until(lambda: renamed.is_ready() or "under another name" in renamed.log)
                assert not renamed.is_ready()
                assert renamed.stats()["notReadyBecause"] in [
                    Mentions("CLUSTER_NAME is 'new'", f"127.0.0.1:{pod.peer_port} ", "Deployment shop", "=strict)")
                    for pod in old
                ]
        with start("shop-6b7c8d9f4-q7w8z", old[0].stats()["cluster"], old) as restored:
            wait_until(lambda: restored.get("session") == b"session=ann\n")


@pytest.mark.parametrize("version", [None, PREVIOUS_RELEASE])
def test_stall_outlasts_the_drain_of_the_old_pod_and_ends_with_the_map(version, tmp_path, tmp_path_factory):
    def start(number, cluster_name, peers, root=ROOT):
        flags = [f"--peer-secret-file={tmp_path}/secret", "--bootstrap-policy=strict", "--wait-for-successor=on"]
        flags += [f"--my-pod-name=shop-{number}", f"--cluster-name={cluster_name}", peers_flag(peers)]
        return stack.enter_context(RunningNode(*flags, peer_port=ports[number], root=root))

    (tmp_path / "secret").write_text("a secret that all applications share")
    ports, old_root = free_ports(3), check_out(version, tmp_path_factory) if version else ROOT
    with ExitStack() as stack:
        gate = stack.enter_context(Gate())
        old = start(0, "old", [gate.proxy(ports[2])], old_root)
        wait_until(old.is_ready)
        assert old.put("session", b"ann") == 201
        renamed = start(1, "new", ports)
        wait_until(lambda: "under another name" in renamed.stats()["notReadyBecause"])
        with gate.closed():  # so that the renamed pod meets the successor during the copy
            successor = start(2, "old", [gate.proxy(ports[0])], old_root)
            wait_until(lambda: int(successor.stats()["nPeerFaults"]) > 2 and "another cluster" in successor.log)
        old.process.terminate()
        assert (old.process.wait(60), successor.get("session")) == (0, b"session=ann\n")
        wait_until(lambda: renamed.is_ready() or f":{ports[2]} has" in renamed.stats()["notReadyBecause"])
        assert not renamed.is_ready()
        successor.kill()
        wait_until(renamed.is_ready)
