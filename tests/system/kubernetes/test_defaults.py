"""A container of one's own, with only the Service's name and a secret, starts and keeps its map."""

import json
import re
from collections.abc import Iterator

import pytest

from tests.system.kubernetes.application import Application, wait_until
from tests.system.kubernetes.images import PUBLISHED
from tests.system.kubernetes.installs import Install

pytestmark = pytest.mark.independent

EITHER_SERVICE = pytest.mark.parametrize("listed", ["all pods", "ready pods"])

STALL_SECONDS = 50
"""A node with `BOOTSTRAP_POLICY=best-effort` would turn ready after 40 s, without the map."""


def pod_template(secret="right"):
    node = {
        "name": "gossipcar",
        "image": PUBLISHED,
        "env": [
            {"name": "SERVICE_DNS_NAME", "value": "shop-peers"},
            {"name": "PEER_SECRET_FILE", "value": f"/etc/gossipcar/{secret}"},
        ],
        "volumeMounts": [{"name": "secrets", "mountPath": "/etc/gossipcar"}],
        "readinessProbe": {"httpGet": {"path": "/readyz", "port": 46747}, "periodSeconds": 1, "timeoutSeconds": 5},
    }
    spec = {
        "securityContext": {"sysctls": [{"name": "net.ipv4.ip_unprivileged_port_start", "value": "0"}]},
        "volumes": [{"name": "secrets", "secret": {"secretName": "secrets"}}],
        "containers": [node],
    }
    return {"metadata": {"labels": {"app": "shop"}}, "spec": spec}


class Shop(Install):
    """The Service `shop-peers`, the secrets `right` and `wrong`, and a workload with the default grace period."""

    def __init__(self, application, listed):
        super().__init__(application, "shop")
        self.run, self.doctor = application.run, application.doctor
        secrets = {"right": "the secret of the running pods", "wrong": "the secret of another cluster"}
        self.create("v1", "Secret", "secrets", stringData=secrets)
        service = {"clusterIP": "None", "selector": {"app": "shop"}, "ports": [{"port": 46747}]}
        self.create("v1", "Service", "shop-peers", spec=service | {"publishNotReadyAddresses": listed == "all pods"})

    def create(self, version, kind, name, **fields):
        document = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}
        self.run("apply", "-f", "-", text=json.dumps(document))

    def deploy(self, replicas, secret="right", **more):
        spec = {"replicas": replicas, "selector": {"matchLabels": {"app": "shop"}}, "template": pod_template(secret)}
        self.create("apps/v1", "Deployment", "shop", spec=spec | more)

    def wait(self):
        self.run("rollout", "status", "deployment/shop", "--timeout=110s")
        super().wait()

    def gossipcar(self, pod, *arguments):
        return self.run("exec", pod, "--", "gossipcar", *arguments)

    def log_in(self):
        """Writes a session in each pod, and waits until each pod has all of them. Returns their listing."""
        pods = self.pod_names()
        for number, pod in enumerate(pods):
            self.gossipcar(pod, "put", f"session:{number}", "ann")
        sessions = "".join(f"session:{number}=ann\n" for number in range(len(pods)))
        wait_until(lambda: self.listings(pods) == [sessions] * len(pods), 60, "each session in each pod")
        return sessions

    def listings(self, pods):
        return [self.gossipcar(pod, "keys", "--values") for pod in pods]

    def listings_after(self, *command):
        """Runs a kubectl command that replaces all pods, and returns the map of each new pod."""
        old = self.pod_names()
        self.run(*command)
        self.wait()
        new = self.pod_names()
        assert not {*old} & {*new}
        return self.listings(new)


@pytest.fixture
def shop(cluster_script: str, listed: str) -> Iterator[Shop]:
    with Application("defaults") as application:
        yield Shop(application, listed)


@EITHER_SERVICE
@pytest.mark.alone  # the new pod has 25 s to start and copy the map
def test_only_pod_starts_and_keeps_its_map_through_a_rollout_and_its_deletion(shop, is_full_run):
    shop.deploy(replicas=1)
    shop.wait()
    assert shop.log_in() == "session:0=ann\n"
    assert shop.listings_after("rollout", "restart", "deployment/shop") == ["session:0=ann\n"]

    (pod,) = shop.pod_names()
    log = shop.run("logs", pod)
    assert re.search('BOOTSTRAP_POLICY="strict, the default.* WAIT_FOR_SUCCESSOR="on, the default', log)
    report = shop.gossipcar(pod, "doctor")
    assert re.search("ok +BOOTSTRAP_POLICY: strict, the default.*\nok +WAIT_FOR_SUCCESSOR: on, the default", report)

    assert shop.listings_after("delete", "pod", pod) == ["session:0=ann\n"]
    if is_full_run:
        shop.deploy(replicas=1, strategy={"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}})
        assert shop.listings_after("rollout", "restart", "deployment/shop") == ["session:0=ann\n"]


@EITHER_SERVICE
@pytest.mark.ordinary_cases("ready pods")
def test_three_pods_start_at_once_and_keep_their_map_through_a_rollout_and_a_wrong_secret(shop):
    sessions = ["session:0=ann\nsession:1=ann\nsession:2=ann\n"] * 3
    shop.deploy(replicas=3)
    shop.wait()
    shop.log_in()
    assert shop.listings_after("rollout", "restart", "deployment/shop") == sessions

    old = shop.pod_names()
    shop.deploy(replicas=3, secret="wrong")
    wait_until(lambda: [pod["status"]["phase"] for pod in shop.running_pods()] == ["Running"] * 4, 60, "a new pod")
    (new,) = {*shop.pod_names()} - {*old}
    wait_until(lambda: "(BOOTSTRAP_POLICY=strict)" in shop.run("logs", new), 60, "the reason for the stall")

    def uptime():
        return int(re.match(r"\w+=(\d+)", shop.gossipcar(new, "stats"))[1])

    wait_until(lambda: uptime() > STALL_SECONDS, 120, "a long stall", pause=5)
    ready = {pod["metadata"]["name"]: pod["status"]["containerStatuses"][0]["ready"] for pod in shop.running_pods()}
    assert ready == {new: False, **dict.fromkeys(old, True)}
    assert shop.listings(old) == sessions
    status, problems = shop.doctor(new)
    assert (status, "PEER_SECRET_FILE" in "".join(problems)) == (1, True)


@EITHER_SERVICE
@pytest.mark.ordinary_cases("ready pods")
def test_job_starts_alone_and_ends_within_the_default_grace_period(shop):
    template = pod_template()
    (node,) = template["spec"]["containers"]
    node["startupProbe"] = node.pop("readinessProbe") | {"failureThreshold": 120}
    template["spec"] |= {
        "restartPolicy": "Never",
        "initContainers": [node | {"restartPolicy": "Always"}],
        "containers": [{"name": "report", "image": PUBLISHED, "args": ["put", "report", "done"]}],
    }
    shop.create("batch/v1", "Job", "report", spec={"template": template, "backoffLimit": 0})
    shop.run("wait", "--for=condition=Complete", "job/report", "--timeout=110s")
    (pod,) = shop.running_pods()
    (sidecar,) = pod["status"]["initContainerStatuses"]
    assert (sidecar["restartCount"], sidecar["state"]["terminated"]["exitCode"]) == (0, 0)  # 137 if it was killed
    assert "waiting for a successor" in shop.run("logs", "job/report", "-c", "gossipcar")
