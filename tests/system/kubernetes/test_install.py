"""The documented installs are safe: closed to other namespaces, one map per application, and no rollout empties it."""

import json
import os
import subprocess
import time

import pytest
import yaml

from tests.packaging.manifests.documented import (
    BLOCK_SETUP,
    KUSTOMIZATION,
    copy_components,
    copy_example_chart,
    edit,
)
from tests.packaging.manifests.manifest import KUSTOMIZE, helm
from tests.support.nodes import ROOT
from tests.support.releases import PREVIOUS_RELEASE, write_release
from tests.system.kubernetes.application import NAME, Application, manifest, wait_until
from tests.system.kubernetes.faults import switch_dns
from tests.system.kubernetes.images import PUBLISHED, TAGS
from tests.system.kubernetes.installs import Install

pytestmark = pytest.mark.release

CREATE_SECRET, APPLY = BLOCK_SETUP[1], "kubectl apply -k ."

BEST_EFFORT_SECONDS = 40
"""Seconds after which a node with `BOOTSTRAP_POLICY=best-effort` turns ready without DNS, and so with an empty map."""

IDLE = ["python", "-c", "import signal, sys; signal.signal(15, lambda *_: sys.exit()); signal.pause()"]
"""The command of an application that only waits for SIGTERM."""

REDIS_CLIENT = """
import os, socket, sys, urllib.parse
url = urllib.parse.urlsplit(os.environ["REDIS_URL"])
with socket.create_connection((url.hostname, url.port), 10) as connection:
    connection.sendall(sys.argv[1].encode() + b"\\r\\n")
    print(connection.recv(1000).decode().split()[-1])
"""
"""A program that sends one command to `REDIS_URL`, and prints the last word of the reply."""
MISSING = "$-1"


class Namespace:
    """A namespace, and a folder for the manual's kustomizations."""

    def __init__(self, application, folder):
        self.name, self.run, self.folder = application.namespace, application.run, folder
        self._shell = application.shell

    def shell(self, command, folder=""):
        self._shell(command, self.folder / folder)

    def deploy_without_sidecar(self, name, replicas):
        """Starts a Deployment that knows nothing of Gossipcar, and saves the manual's file beside its manifest."""
        container = {"name": name, "image": "gossipcar:latest", "imagePullPolicy": "IfNotPresent", "command": IDLE}
        context = {"runAsUser": 0, "sysctls": [{"name": "net.ipv4.tcp_syncookies", "value": "1"}]}
        template = {"metadata": {"labels": {"app": name}}}
        template["spec"] = {"securityContext": context, "containers": [container]}
        spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
        deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}
        (self.folder / name).mkdir()
        copy_components(self.folder / name)
        (self.folder / name / "deployment.yaml").write_text(yaml.safe_dump(deployment))
        kustomization = KUSTOMIZATION.replace("shop", name)
        (self.folder / name / "kustomization.yaml").write_text(kustomization)
        self.shell("kubectl apply -f deployment.yaml", name)
        self.wait(name)

    def wait(self, *deployments):
        for name in deployments:
            self.run("rollout", "status", f"deployment/{name}", "--timeout=110s")

    def pods(self, deployment):
        """Returns the names of a Deployment's pods, except those that are stopping."""
        found = json.loads(self.run("get", "pods", "-l", f"app={deployment}", "-o", "json"))["items"]
        return [pod["metadata"]["name"] for pod in found if "deletionTimestamp" not in pod["metadata"]]

    def redis(self, pod, command):
        """Returns the reply to a Redis command that the application's container sends."""
        return self.run("exec", pod, "--", "python", "-c", REDIS_CLIENT, command).strip()

    def sessions(self, deployment):
        """Returns the value of the key `session` in each pod of a Deployment."""
        return [self.redis(pod, "GET session") for pod in self.pods(deployment)]


@pytest.fixture(scope="module")
def namespace(cluster_script, tmp_path_factory):
    """A namespace in which `shop`, with two pods and one session, was installed with the manual's kustomization."""
    with Application("readme") as application:
        namespace = Namespace(application, tmp_path_factory.mktemp("readme"))
        namespace.deploy_without_sidecar("shop", replicas=2)
        for command in (CREATE_SECRET, APPLY):
            namespace.shell(command, "shop")
        namespace.wait("shop")
        assert namespace.redis(namespace.pods("shop")[0], "SET session alice") == "+OK"
        yield namespace


def test_kustomization_gives_an_existing_deployment_a_working_redis_url(namespace):
    assert namespace.sessions("shop") == ["alice", "alice"]


def test_second_application_with_a_single_replica_has_its_own_map_and_service(namespace):
    namespace.deploy_without_sidecar("blog", replicas=1)
    namespace.shell(APPLY, "blog")
    namespace.wait("blog")
    assert namespace.sessions("blog") == [MISSING]
    assert namespace.redis(namespace.pods("blog")[0], "FLUSHDB") == "+OK"
    namespace.shell("kubectl delete -k .", "blog")
    namespace.run("get", "service", "shop-peers")
    assert namespace.sessions("shop") == ["alice", "alice"]


def test_install_without_a_secret_or_a_named_map_starts_beside_the_documented_one(namespace):
    namespace.deploy_without_sidecar("wiki", replicas=1)
    path = namespace.folder / "wiki" / "kustomization.yaml"
    lines = path.read_text().splitlines(keepends=True)
    path.write_text("".join(line for line in lines if not line.endswith(("/own-map\n", "/secret\n"))))
    namespace.shell(APPLY, "wiki")
    namespace.wait("wiki")
    assert namespace.sessions("wiki") == [MISSING]
    namespace.shell("kubectl delete -k .", "wiki")


HOOK = """
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-migrate
  annotations: {helm.sh/hook: "pre-install,pre-upgrade"}
spec:
  template:
    metadata:
      labels:
        {{- include "gossipcar.podLabels" . | nindent 8 }}
    spec:
      restartPolicy: Never
      securityContext:
        sysctls:
          {{- include "gossipcar.sysctls" . | nindent 10 }}
      initContainers:
        {{- include "gossipcar.hookSidecar" . | nindent 8 }}
      containers:
        - {name: migrate, image: {{ .Values.gossipcar.image }}, args: [put, migrated, "{{ .Release.Revision }}"]}
      volumes:
        {{- include "gossipcar.volumes" . | nindent 8 }}
"""


@pytest.mark.independent
def test_two_helm_releases_with_a_hook_have_separate_maps(tmp_path):
    chart = copy_example_chart(tmp_path)
    edit(tmp_path / "values.yaml", "replicas: 3", "replicas: 2")
    (tmp_path / "templates" / "migration.yaml").write_text(HOOK)
    with Application("releases") as application:
        application.shell(CREATE_SECRET)
        for release in ("red", "blue"):
            helm("install", release, chart, "-n", application.namespace)
        red, blue = Install(application, "red-shop"), Install(application, "blue-shop")
        red.wait()
        blue.wait()
        assert red.redis("SET session bob") == ["+OK"]
        helm("upgrade", "red", chart, "-n", application.namespace)
        assert red.redis("GET migrated") == ["2"]
        sessions = [each.redis("GET session", pod=pod)[0] for each in (red, blue) for pod in each.pod_names()]
        assert sessions == ["bob", "bob", MISSING, MISSING]
        helm("uninstall", "blue", "-n", application.namespace)
        application.run("get", "service", "red-shop-peers")


@pytest.mark.independent
def test_evicting_the_old_pods_of_a_stalled_rollout_leaves_no_deadlock(tmp_path):
    with Application("stalled") as application:
        namespace = Namespace(application, tmp_path)
        namespace.deploy_without_sidecar("shop", replicas=3)
        path = tmp_path / "shop" / "kustomization.yaml"
        edit(path, 'CLIENT_PORT, value: "80"', 'WAIT_FOR_SUCCESSOR, value: "off"')
        with_secret = path.read_text()
        path.write_text(with_secret.replace("  - gossipcar/secret\n", ""))
        namespace.shell(f"{CREATE_SECRET}\n{APPLY}", "shop")
        namespace.wait("shop")
        old_pods = namespace.pods("shop")
        path.write_text(with_secret)
        namespace.shell(APPLY, "shop")
        wait_until(lambda: len(namespace.pods("shop")) == 4, 30, "a new pod")
        (stalled,) = {*namespace.pods("shop")} - {*old_pods}
        logs = ["kubectl", "-n", namespace.name, "logs", stalled, "-c", "gossipcar"]
        wait_until(lambda: b"POLICY=strict)" in subprocess.run(logs, capture_output=True).stdout, 60, "a stall")
        namespace.run("delete", "pods", *old_pods)
        ready = ["get", "deployment/shop", "-o", "jsonpath={.status.readyReplicas}"]
        wait_until(lambda: namespace.run(*ready) == "3", 120, "three pods that are ready")
        namespace.run("rollout", "undo", "deployment/shop")
        namespace.wait("shop")


def test_node_in_another_namespace_can_neither_read_nor_write(namespace):
    """One outsider tries the kustomization, which has a secret. The other tries `k8s-deploy.yaml` alone."""

    def gossipcar(application, pod, *arguments):
        return application.run("exec", pod, "-c", "gossipcar", "--", "python", "gossipcar.py", *arguments)

    with Application("example") as example, Application("outside") as outside:
        example.run("apply", "-f", str(ROOT / "k8s-deploy.yaml"))
        example.wait()
        gossipcar(example, example.pod_names()[0], "put", "session", "carol")
        maps = {"shop-peers": namespace.name, NAME: example.namespace}
        for service, home in maps.items():
            settings = {"SERVICE_DNS_NAME": f"{service}.{home}.svc", "CLUSTER_NAME": f"{home}/{service}"}
            settings["CLIENT_PORT"] = "8080"  # this pod may not open port 80
            settings["BOOTSTRAP_POLICY"] = "best-effort"  # a strict node that is refused never turns ready
            container = {"name": "gossipcar", "image": "gossipcar:latest", "imagePullPolicy": "IfNotPresent"}
            container["env"] = [{"name": name, "value": value} for name, value in settings.items()]
            container["readinessProbe"] = {"httpGet": {"path": "/readyz", "port": 46747}, "periodSeconds": 1}
            spec = {"containers": [container], "terminationGracePeriodSeconds": 0}
            pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": service}, "spec": spec}
            outside.run("apply", "-f", "-", text=json.dumps(pod))
        outside.run("wait", "--for=condition=Ready", "pods", *maps, "--timeout=90s")
        for outsider in maps:
            write = "from gossip.client import Client; Client().put('foreign', '1')"
            outside.run("exec", outsider, "--", "python", "-c", write)
        for outsider, status in (("shop-peers", "401"), (NAME, "503")):
            assert status in outside.run("logs", outsider), "the outsider was never refused"
            assert gossipcar(outside, outsider, "keys").split() == ["foreign"]
        for pod in example.pod_names():
            assert sorted(gossipcar(example, pod, "keys").split()) == ["last-writer", "session"]
    assert [namespace.redis(pod, "GET foreign") for pod in namespace.pods("shop")] == [MISSING, MISSING]


@pytest.mark.alone
def test_rollout_stalls_while_dns_is_away_and_keeps_the_map(namespace, cluster_script):
    old_pods = set(namespace.pods("shop"))
    switch_dns(cluster_script, "off")
    try:
        namespace.run("rollout", "restart", "deployment/shop")
        wait_until(lambda: len(namespace.pods("shop")) == 3, 30, "a new pod")
        (new_pod,) = set(namespace.pods("shop")) - old_pods
        end = time.monotonic() + BEST_EFFORT_SECONDS + 15
        while time.monotonic() < end:
            assert set(namespace.pods("shop")) == {*old_pods, new_pod}
            time.sleep(2)
        log = namespace.run("logs", new_pod, "-c", "gossipcar")
        assert [line for line in log.splitlines() if "not ready" in line and "DNS" in line], log
    finally:
        switch_dns(cluster_script, "on")
    namespace.wait("shop")
    assert not old_pods & set(namespace.pods("shop"))
    assert namespace.sessions("shop") == ["alice", "alice"]


def apply_components(application, folder, kustomize, image, *components):
    """Applies the Deployment of `shop.py` with the named components of the folder `kustomize`, and waits for it."""
    deployment = list(yaml.safe_load_all((KUSTOMIZE / "base" / "example.yaml").read_text()))[-1]
    deployment["spec"]["replicas"] = 2
    (shop,) = manifest()[-1]["spec"]["template"]["spec"]["containers"]
    # Under this name, the application's image is not replaced along with the sidecar's.
    deployment["spec"]["template"]["spec"]["containers"] = [shop | {"image": PUBLISHED}]
    kustomization = {
        "resources": ["deployment.yaml"],
        "components": [os.path.relpath(kustomize / "components" / name, folder) for name in components],
        "images": [{"name": "gossipcar", "newTag": image.partition(":")[2]}],
    }
    (folder / "deployment.yaml").write_text(yaml.safe_dump(deployment))
    (folder / "kustomization.yaml").write_text(yaml.safe_dump(kustomization))
    application.run("apply", "-k", str(folder))
    application.wait()


@pytest.mark.independent
def test_previous_release_keeps_its_map_through_an_update_rollbacks_and_a_new_secret(cluster_script, tmp_path):
    write_release(PREVIOUS_RELEASE, tmp_path, "deploy/kustomize")
    with Application("update") as application:
        apply_components(application, tmp_path, tmp_path / "deploy" / "kustomize", TAGS[PREVIOUS_RELEASE], "sidecar")
        application.write_old_keys()

        apply_components(application, tmp_path, KUSTOMIZE, "gossipcar:latest", "sidecar")
        application.assert_nobody_noticed()
        application.run("rollout", "undo", f"deployment/{NAME}")
        application.wait()
        application.assert_nobody_noticed()

        application.shell(CREATE_SECRET)
        for component in ("secret-permissive", "secret"):
            apply_components(application, tmp_path, KUSTOMIZE, "gossipcar:latest", "sidecar", component)
            application.assert_nobody_noticed()

        application.run("set", "image", f"deployment/{NAME}", f"gossipcar={TAGS[PREVIOUS_RELEASE]}")
        application.wait()
        application.assert_nobody_noticed()
