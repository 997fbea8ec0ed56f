"""The `kubectl` commands in the docs work: nodes on this machine are the pods, and a small API server is Kubernetes."""

import base64
import json
import os
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import requests
import yaml

from gossip.client import Client
from gossip.client.testing import gossipcar  # noqa: F401
from tests.packaging.docs.kubernetes_api import KubernetesApi
from tests.packaging.docs.markdown import DOCS, Example, examples_of
from tests.packaging.manifests.documented import copy_example_chart, render_example, with_components
from tests.packaging.manifests.manifest import Document, kubectl_or_skip, load, only, parse
from tests.support.cluster import are_in_sync
from tests.support.commands import run_command
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.programs import program

OLD_SECRET = "the old secret, at random"
PODS = ("POD", "shop-2", "shop-3")
"""The docs write `POD` for the name of any pod."""

KUBECTL = """\
#!/bin/sh
# There are no containers, so `exec` runs the command here, with the environment of the first pod's node.
if [ "$1 $2" = "exec -i" ]; then
    shift 2
    set -- exec "$@"
elif [ "$1" = exec ]; then
    exec < /dev/null  # without -i, the container gets no input
fi
if [ "$1 $3 $4 $5" = "exec -c gossipcar --" ] && [ "$2" = POD -o "$2" = deployment/shop ]; then
    shift 5
    cd {root} && exec env {environ} "$@"
fi
# The API server in this test doesn't know all kinds of objects, and can't read the protobuf that `create` would send.
if [ "$*" = "apply -k ." ]; then
    exec {kubectl} kustomize .
elif [ "$1 $2 $#" = "create secret 5" ]; then
    {kubectl} "$@" --dry-run=client --output=yaml | exec {kubectl} apply -f -
else
    exec {kubectl} "$@"
fi
"""


def in_kubernetes(*pages: str) -> list[Example]:
    return [example for example in examples_of(*pages) if example.is_for_kubernetes]


def for_a_wrong_value() -> list[Example]:
    """The runbook's commands that the test of a flag runs."""
    return [example for example in in_kubernetes("runbook") if re.search("flags/beta|ORIGIN", example.command)]


def objects() -> list[Document]:
    """The Deployment of `k8s-deploy.yaml` after an update, as `shop`, and the objects around it."""
    deployment = load().deployment
    counts = dict.fromkeys(("replicas", "updatedReplicas", "readyReplicas", "availableReplicas"), len(PODS))
    deployment["metadata"] |= {"name": "shop", "uid": "1", "generation": 1}
    deployment["status"] = {"observedGeneration": 1, **counts}
    selector, template = (deployment["spec"][name] for name in ("selector", "template"))
    owner = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "shop", "uid": "1", "controller": True}
    found = [deployment]
    for revision, image in enumerate(("gossipcar:old", "gossipcar:latest"), 1):
        node = template["spec"]["initContainers"][0] | {"image": image}
        metadata = {
            "name": f"shop-{revision}",
            "labels": template["metadata"]["labels"],
            "annotations": {"deployment.kubernetes.io/revision": str(revision)},
            "ownerReferences": [owner],
        }
        pod = template | {"spec": template["spec"] | {"initContainers": [node]}}
        spec = {"replicas": 0, "selector": selector, "template": pod}
        found.append({"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": metadata, "spec": spec})
    for name in PODS:
        metadata = {"name": name, "labels": template["metadata"]["labels"]}
        found.append({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]})
    found.append({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "MACHINE"}, "spec": {}})
    secret = {"secret": base64.b64encode(OLD_SECRET.encode()).decode()}
    found.append({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "gossipcar-peers"}, "data": secret})
    found.append({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "gossipcar-peers-tls"}})
    return found


class Cluster:
    """Three nodes, the API server that knows them as pods, and a shell whose `kubectl` uses it."""

    def __init__(self, stack: ExitStack, folder: Path) -> None:
        self.folder = folder
        self._mounted = folder / "mounted"
        self._mounted.write_text(OLD_SECRET)
        ports = free_ports(len(PODS))
        settings = {
            "PEERS": ",".join(f"127.0.0.1:{port}" for port in ports),
            "PEER_SECRET_FILE": str(self._mounted),
        }
        self.nodes = [
            stack.enter_context(RunningNode(f"--my-pod-name=shop-{number}", peer_port=port, environ=settings))
            for number, port in enumerate(ports, 1)
        ]
        self._stack, self._settings = stack, settings
        self.api = stack.enter_context(KubernetesApi(objects(), lambda pod: self.nodes[PODS.index(pod)].log))
        node = {
            "CLIENT_PORT": str(self.nodes[0].client_port),
            "PEER_PORT": str(self.nodes[0].peer_port),
            "GOSSIPCAR_URL": self.nodes[0].url,
        }
        script = KUBECTL.format(
            root=shlex.quote(str(ROOT)),
            environ=shlex.join(f"{name}={value}" for name, value in {**settings, **node}.items()),
            kubectl=kubectl_or_skip(),
        )
        programs = folder / "bin"
        programs.mkdir()
        (programs / "kubectl").write_text(script)
        (programs / "kubectl").chmod(0o755)
        self.api.write_config(folder / "config")
        self._environ = {
            "PATH": f"{programs}:{os.path.dirname(sys.executable)}:{os.environ['PATH']}",
            "HOME": str(folder),
            "KUBECONFIG": str(folder / "config"),
            "PYTHONDONTWRITEBYTECODE": "1",
        }

    def run(self, example: Example) -> str:
        """Return what the example prints. Repeat it until it succeeds, because nodes need some time."""
        deadline = time.monotonic() + 20
        while True:
            done = subprocess.run(
                ["bash", "-c", example.command],
                cwd=self.folder, env=self._environ, capture_output=True, text=True, timeout=30, check=False,
            )  # fmt: skip
            if done.returncode == 0 and (not example.output or example.matches(done.stdout)):
                self._mount_secret()
                return done.stdout
            assert time.monotonic() < deadline, f"{example.command}\nprinted\n{done.stdout}{done.stderr}"
            time.sleep(0.2)

    def shrink_last_pod(self) -> None:
        """Restarts the last node with a map that is too small, so that it refuses its peers' large values."""
        wait_until(lambda: are_in_sync(self.nodes))
        self.nodes[-1].kill()
        wait_until(lambda: "level=warning" in self.nodes[0].log)
        flags = "--my-pod-name=shop-3", "--max-store-bytes=1Ki"
        small = RunningNode(*flags, peer_port=self.nodes[-1].peer_port, environ=self._settings)
        self.nodes[-1] = self._stack.enter_context(small)
        wait_until(small.is_ready)

    def replace_first_pod(self, name: str) -> None:
        """Kill the node of `POD`, with its log, and start another one at its ports."""
        old = self.nodes[0]
        old.kill()
        ports = {"client_port": old.client_port, "peer_port": old.peer_port}
        self.nodes[0] = self._stack.enter_context(RunningNode(f"--my-pod-name={name}", environ=self._settings, **ports))

    def _mount_secret(self) -> None:
        """Update the file of the nodes, as Kubernetes does."""
        secret = base64.b64decode(self.api.objects["Secret", "gossipcar-peers"]["data"]["secret"])
        if self._mounted.read_bytes() != secret:
            (self.folder / "next").write_bytes(secret)
            (self.folder / "next").replace(self._mounted)

    @property
    def container(self) -> Document:
        """The node's container in the Deployment."""
        container: Document = self.api.objects["Deployment", "shop"]["spec"]["template"]["spec"]["initContainers"][0]
        return container


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with ExitStack() as stack:
        yield Cluster(stack, tmp_path)


def test_runbook(cluster: Cluster) -> None:
    first_look, *page = in_kubernetes(
        "runbook", "operate/sizing", "operate/keep-the-map#drains-and-restarts", "operate/security#peer-secrets"
    )
    page = [example for example in page if example not in for_a_wrong_value()]
    cluster.run(first_look)  # while the nodes are in sync
    node = cluster.nodes[0]
    cluster.shrink_last_pod()
    assert node.put("report/1", b"x" * 3000) == 201
    assert [node.put(key, b"ann") for key in ("sess:8f3a", "sess:77c1", "5be2")] == [201] * 3
    wait_until(lambda: "entry refused, full" in cluster.nodes[-1].log, what="a node that refuses a value")
    printed = {example.command: cluster.run(example) for example in page}
    (usage,) = [output for command, output in printed.items() if "grep usage:" in command]
    assert "prefix 'report/': 3,008 bytes in 1 key" in usage
    assert "prefix 'sess:': 24 bytes in 2 keys" in usage
    (reasons,) = [output for command, output in printed.items() if 'msg="entry ' in command]
    assert 'msg="entry refused, full"' in reasons
    assert node.get("report/1") is None
    assert cluster.container["resources"]["limits"]["memory"] == "448Mi", "the next apply would undo a command's change"
    larger = yaml.safe_load((DOCS / "operate/sizing.md").read_text().split("```yaml")[1].split("```")[0])
    assert larger["resources"]["limits"] == {"memory": "832Mi"}
    assert larger["env"] == [{"name": "MAX_STORE_BYTES", "value": "128Mi"}]
    assert ("Pod", "POD") not in cluster.api.objects
    assert cluster.api.objects["Node", "MACHINE"]["spec"] == {"unschedulable": True}


def test_flag_is_tested_shipped_changed_and_traced(gossipcar, cluster: Cluster) -> None:  # noqa: F811
    def beta_at(*nodes):
        urls = [f"{node.url}/ofrep/v1/evaluate/flags/beta" for node in nodes]
        return [requests.post(url, json={}, timeout=10).json().get("value") for url in urls]

    (ship,) = in_kubernetes("use/flags")
    ask, search_logs, repair = for_a_wrong_value()
    nodes = cluster.nodes
    wait_until(lambda: all(node.is_ready() for node in nodes) and are_in_sync(nodes))

    # Test it.
    with Client() as client:
        client.put("flags/beta", "on")
    assert beta_at(gossipcar, *nodes) == [True, None, None, None]

    # Ship it.
    flags = (DOCS / "use/flags.md").read_text().split("```json")[1].split("```")[0]
    (cluster.folder / "flags.json").write_text(flags)
    cluster.run(ship)
    assert beta_at(*nodes) == [True] * 3

    # Change it, by mistake to a string.
    cluster.run(repair._replace(command=repair.command.replace("false", "no")))
    assert beta_at(*nodes) == ["no"] * 3

    # Find who changed it, also after that pod has gone.
    written = json.loads(cluster.run(ask))
    assert written["writtenBy"] == "shop-1"
    wait_until(lambda: json.loads(run_command(nodes[1].url, "get", "flags/beta", "--json")[1]) == written)
    identity = f"origin={written['origin']} pod=shop-1"
    assert f'msg="node is up" {identity}' in nodes[0].log
    cluster.replace_first_pod("shop-4")
    assert json.loads(cluster.run(ask._replace(output=""))) == written | {"writtenBy": None}
    found = cluster.run(search_logs._replace(command=search_logs.command.replace("ORIGIN", written["origin"])))
    assert found.endswith(f"{identity}\n")
    assert nodes[1].log.count(identity) == 1

    cluster.run(repair)
    assert beta_at(*nodes) == [False] * 3
    assert "the flag" not in nodes[1].stats()["warnings"]


def test_upgrade_and_rollback(cluster: Cluster) -> None:
    page = examples_of("operate/upgrading")
    (upgrade,) = [at for at, example in enumerate(page) if "set image" in example.command]
    (undo,) = [at for at, example in enumerate(page) if "rollout undo" in example.command]
    for example in page[upgrade:undo]:
        cluster.run(example)
    assert cluster.container["image"] == "IMAGE"
    cluster.run(page[undo])
    assert cluster.container["image"] == "gossipcar:old"
    for example in page[undo + 1 :]:
        cluster.run(example)


def test_copy_a_map(cluster: Cluster) -> None:
    assert cluster.nodes[0].put("session", b"ann") == 201
    for example in in_kubernetes("operate/keep-the-map#backup"):
        if "gossipcar.py import" in example.command:
            with Client(cluster.nodes[0].url, timeout=10) as client:
                assert client.delete("session", wait="all", wait_timeout=10)
        cluster.run(example)
    assert [node.get("session") for node in cluster.nodes] == [b"session=ann\n"] * 3
    assert (cluster.folder / "map.jsonl").exists(), "the file may be a backup"


def test_security(cluster: Cluster) -> None:
    """Nodes can use the secret and the certificate that the page creates, and pods get the secret."""
    render_example(cluster.folder, with_components("sidecar", "secret"))
    shown = examples_of("operate/security#lock-it-down", "operate/security#tls-between-pods")
    commands = [example for example in shown if not example.runs_nodes]
    secret = cluster.api.objects["Secret", "gossipcar-peers"]
    cluster.run(commands[0])
    assert cluster.api.objects.pop(("Secret", "gossipcar-peers")) is secret, "the command keeps an existing secret"
    printed = {example.command: cluster.run(example) for example in commands}
    assert cluster.api.objects["Deployment", "shop"]["spec"]["replicas"] == 3
    assert cluster.api.objects["Secret", "gossipcar-peers-tls"]["data"].keys() == {"tls.crt", "tls.key", "ca.crt"}
    locked = parse(printed["kubectl apply -k ."])
    assert "NetworkPolicy" not in {document["kind"] for document in locked}, "a policy could open other ports"
    assert only("Deployment", locked)["spec"]["template"]["spec"]["volumes"][0]["secret"] == {
        "secretName": "gossipcar-peers"
    }
    wait_until(lambda: all("changed files reloaded" in node.log for node in cluster.nodes), what="the new secret")
    files = {"PEER_TLS_CERT": "tls.crt", "PEER_TLS_KEY": "tls.key", "PEER_TLS_CA": "ca.crt"}
    environ = {name: str(cluster.folder / file) for name, file in files.items()}
    with RunningNode("--health-port=0", environ=environ) as node:
        wait_until(lambda: "node is up" in node.log, what="a node with TLS")


@pytest.mark.parametrize(("page", "write_files"), [("kustomize", render_example), ("helm", copy_example_chart)])
def test_files_of_the_page_render_as_it_shows(page, write_files, tmp_path: Path) -> None:
    (example,) = examples_of(f"install/{page}")
    program(example.program)
    write_files(tmp_path)
    printed = subprocess.check_output(["bash", "-c", example.command], cwd=tmp_path, text=True)
    assert example.matches(printed), printed
