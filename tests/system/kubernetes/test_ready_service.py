"""The ready Service stalls a rollout beside a closed peer port, and delays neither a first install nor a recovery."""

import json
import re
import time
from contextlib import ExitStack

import pytest

from tests.packaging.manifests.documented import BLOCK_SETUP
from tests.support.nodes import ROOT
from tests.system.kubernetes.application import Application, kubectl, wait_until
from tests.system.kubernetes.faults import partition, switch
from tests.system.kubernetes.images import PUBLISHED
from tests.system.kubernetes.installs import Block, Chart

pytestmark = [pytest.mark.release, pytest.mark.independent]

MACHINES = ("m1", "m2", "m3")


def sidecar_of(pod):
    return next(iter(pod["status"].get("initContainerStatuses", ())), {"ready": False, "state": {}})


def wait_for_ready_list(application, install):
    program = f"import socket; print(len(socket.gethostbyname_ex('{install.map}-ready')[2]))"
    lookup = f"try:\n {program}\nexcept OSError: pass"
    wait_until(lambda: application.in_pod(install.pod_names()[0], lookup).strip() == "3", 90, "three listed pods")


def wait_until_silent_peers_are_noticed(application, pods):
    """Waits until each pod has made a whole write. Until then, a lock waits 0.75 s for a newly silent peer, and fails
    if the other peer turns silent meanwhile ("Atomic commands" in Guarantees)."""
    before = {pod: application.writes(pod) for pod in pods}
    wait_until(lambda: all(application.writes(pod) >= before[pod] + 2 for pod in pods), 60, "two writes in each pod")


@pytest.mark.parametrize("kind", ["block", "chart"])
def test_rollout_stalls_while_the_peer_port_is_closed_and_then_keeps_each_session(kind, cluster_script, tmp_path):
    with Application("policy", has_dns_cache=True) as application:
        application.shell(BLOCK_SETUP[1])
        install = Block(application, "shop") if kind == "block" else Chart(application, "shop", tmp_path)
        install.apply()
        install.wait()
        old = install.pod_names()
        application.write_old_keys(old)
        wait_for_ready_list(application, install)
        assert application.doctor(old[0]) == (0, ["nothing is wrong"])
        with ExitStack() as policy:
            for pod in install.running_pods():
                policy.enter_context(partition(cluster_script, pod))
                wait_until_silent_peers_are_noticed(application, old)
            application.run("rollout", "restart", f"deployment/{install.name}")
            wait_until(lambda: sum("running" in sidecar_of(pod)["state"] for pod in install.running_pods()) == 4, 90)
            (new,) = {*install.pod_names()} - {*old}
            stats = "exec", new, "-c", "gossipcar", "--", "gossipcar", "stats"
            wait_until(
                lambda: int(application.run(*stats).split()[0].partition("=")[2]) > 70, 120, "a long stall", pause=5
            )
            assert {*install.pod_names()} == {new, *old}
            log = application.run("logs", new, "-c", "gossipcar").splitlines()
            assert any("level=warning" in line and "which Kubernetes lists as ready" in line for line in log)
            for pod in (new, old[0]):
                status, problems = application.doctor(pod)
                assert (status, "keep the pod, and allow port 46747" in "".join(problems)) == (1, True)
        opened = time.monotonic()
        install.wait()
        print(f"the rollout ended {time.monotonic() - opened:.0f} s after the repair")
        assert not {*old} & {*install.pod_names()}
        application.assert_no_request_failed()
        application.assert_confirmed_writes_are_in(install.pod_names())


def test_pod_without_a_sidecar_is_named_and_the_runbook_brings_the_application_back():
    (remedy,) = re.findall(r"kubectl set env .*READY_DNS_NAME-", (ROOT / "docs/runbook.md").read_text())
    with Application("label", has_dns_cache=True) as application:
        application.shell(BLOCK_SETUP[1])
        program = "python", "-c", "import signal; signal.pause()"
        application.run(
            "run", "other", f"--image={PUBLISHED}", "--labels=gossipcar=shop-peers", "--command", "--", *program
        )
        application.run("wait", "--for=condition=Ready", "pod/other")
        install = Block(application, "shop")
        install.apply()
        wait_until(lambda: sum("running" in sidecar_of(pod)["state"] for pod in install.running_pods()) == 3, 90)
        pod = install.pod_names()[0]
        wait_until(lambda: "if it has no sidecar" in application.run("logs", pod, "-c", "gossipcar"), 90, pause=2)
        wait_until(lambda: "if it has no sidecar" in "".join(application.doctor(pod)[1]), 120, pause=10)
        application.shell(remedy)
        began = time.monotonic()
        wait_until(lambda: any(sidecar_of(pod)["ready"] for pod in install.running_pods()), 120, pause=1)
        print(f"a sidecar is ready {time.monotonic() - began:.0f} s after the remedy")
        install.wait()
        assert install.redis("SET session ann") == ["+OK"]


def test_first_rollout_with_the_sidecar_does_not_wait_for_the_pods_without_it():
    def remove_sidecar(deployment):
        template = deployment["spec"]["template"]
        del template["metadata"]["labels"]["gossipcar"], template["spec"]["initContainers"]
        template["spec"]["containers"][0]["command"] = ["python", "-c", "import signal; signal.pause()"]
        template["spec"]["terminationGracePeriodSeconds"] = 1

    with Application("first", has_dns_cache=True) as application:
        application.apply(change=remove_sidecar)
        application.wait()
        application.apply()
        application.wait()
        for pod in application.pod_names():
            assert "READY_DNS_NAME lists" not in (log := application.run("logs", pod, "-c", "gossipcar"))
            assert "lists as ready" not in log


@pytest.mark.alone
def test_machine_that_returns_alone_after_a_power_cut_serves_within_two_minutes(cluster_script):
    with Application("power", has_dns_cache=True) as application:
        application.shell(BLOCK_SETUP[1])
        install = Block(application, "shop")
        install.apply()
        install.wait()
        wait_for_ready_list(application, install)
        pods = {pod["spec"]["nodeName"]: pod for pod in install.running_pods()}
        assert len(pods) > 1, "the scheduler has put all pods on one machine"
        returning, before = next(iter(pods.items()))
        began = sidecar_of(before)["state"]["running"]["startedAt"]

        def serves():
            pod = json.loads(application.run("get", "pod", before["metadata"]["name"], "-o", "json"))
            is_new = sidecar_of(pod)["state"].get("running", {}).get("startedAt", "") > began
            return is_new and sidecar_of(pod)["ready"] and pod["status"]["containerStatuses"][0]["ready"]

        for machine in MACHINES:
            switch(cluster_script, "off", machine)
        cut = time.monotonic()
        try:
            switch(cluster_script, "on", returning)
            wait_until(serves, 120, "a pod that serves")
            print(f"it serves {time.monotonic() - cut:.0f} s after the power cut")
            assert install.redis("SET session ann", pod=before["metadata"]["name"]) == ["+OK"]
        finally:
            for machine in {*MACHINES} - {returning}:
                switch(cluster_script, "on", machine)
            kubectl("wait", "--for=condition=Ready", "node", "--all", "--timeout=110s")
