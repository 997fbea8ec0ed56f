"""Reads manifests, renders those of `deploy/kustomize`, and checks them against the schemas of Kubernetes."""

import json
import re
import shutil
import subprocess
from collections.abc import Hashable
from functools import cache
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest
import yaml
from kubernetes_validate.utils import all_versions, major_minor

from gossip.config.settings import Settings, load_settings
from tests.support.nodes import ROOT

KUSTOMIZE = ROOT / "deploy" / "kustomize"

FIRST_MINOR = 29
"""Kubernetes 1.29 is the first version with native sidecars by default."""
VERSIONS = list(dict.fromkeys(v for v in map(major_minor, all_versions()) if int(v.split(".")[1]) >= FIRST_MINOR))

POD_FIELDS = {"metadata.namespace": "shop", "metadata.name": "pod-1", "status.podIP": "10.0.0.1"}
"""The fields of an imaginary pod that manifests may refer to."""

Document = dict[str, Any]

# The package would parse a megabyte of definitions again for each document and version.
kubernetes_validate.utils.schema_contents = cache(kubernetes_validate.utils.schema_contents)


class _StrictLoader(yaml.CSafeLoader):
    """Rejects duplicate keys, as Kubernetes does."""

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> dict[Hashable, Any]:
        keys = [self.construct_object(key, deep=True) for key, _ in node.value]
        if len(keys) != len(set(keys)):
            raise yaml.YAMLError(f"duplicate key in {keys}, {node.start_mark}")
        return super().construct_mapping(node, deep)


def parse(text: str) -> list[Document]:
    """Return the documents of a manifest. Raises yaml.YAMLError."""
    return list(yaml.load_all(text, Loader=_StrictLoader))


@cache
def kubectl_or_skip() -> str:
    """Return the path of kubectl. Skip the test if its kustomize is too old for our components."""
    program = shutil.which("kubectl")
    if program is None:
        pytest.skip("kubectl is not installed (Debian: apt-get install kubernetes-client)")
    printed = subprocess.run([program, "version", "--client", "--output=json"], capture_output=True, timeout=30).stdout
    version = json.loads(printed).get("kustomizeVersion", "v0")
    if int(version.lstrip("v").split(".")[0]) < 5:
        pytest.skip("kubectl is older than 1.27, and has a kustomize older than 5")
    return program


def helm(*arguments: str) -> str:
    """Returns the output of a Helm command, which must succeed. Skips the test if Helm is not installed."""
    if shutil.which("helm") is None:
        pytest.skip("Helm is not installed (conda-forge: kubernetes-helm)")
    result = subprocess.run(["helm", *arguments], capture_output=True, text=True, timeout=120)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def only(kind: str, documents: list[Document]) -> Document:
    """Return the one document of this kind."""
    (found,) = [document for document in documents if document["kind"] == kind]
    return found


def schema_errors(documents: list[Document], versions: list[str] = VERSIONS) -> list[str]:
    """Validate against the schemas of these Kubernetes versions. cert-manager's objects are skipped."""
    errors = []
    for document in documents:
        if not document["apiVersion"].startswith("cert-manager.io/"):
            for version in versions:
                try:
                    assert kubernetes_validate.validate(document, version, strict=True) == version
                except kubernetes_validate.ValidationError as error:
                    errors.append(f"{version}: {'.'.join(map(str, error.path))}: {error.message}")
    return errors


class Manifest:
    """A Deployment with Gossipcar, the Service of its peers and the other objects."""

    def __init__(self, documents: list[Document]) -> None:
        self.documents = documents
        services = [d for d in documents if d["kind"] == "Service" and d["spec"]["ports"][0]["name"] == "peers"]
        (self.service,) = [service for service in services if "-ready" not in service["metadata"]["name"]]
        self.ready_service = next((service for service in services if service is not self.service), None)
        self.deployment = only("Deployment", documents)
        self.template: Document = self.deployment["spec"]["template"]
        self.pod: Document = self.template["spec"]

    @property
    def budget(self) -> Document:
        return only("PodDisruptionBudget", self.documents)

    @property
    def containers(self) -> list[Document]:
        return [*self.pod.get("initContainers", []), *self.pod["containers"]]

    @property
    def node(self) -> Document:
        """The container that runs Gossipcar."""
        (node,) = [container for container in self.containers if container["name"] == "gossipcar"]
        return node

    @property
    def app(self) -> Document:
        """The application's container."""
        app: Document
        (app,) = self.pod["containers"]
        return app

    @property
    def ports(self) -> dict[str, int]:
        """The node's ports by name."""
        return {port["name"]: port["containerPort"] for port in self.node["ports"]}

    @property
    def probes(self) -> dict[str, Document]:
        """The node's HTTP probes by name."""
        return {name: probe["httpGet"] for name, probe in self.node.items() if name.endswith("Probe")}

    def inline_service_name(self) -> Manifest:
        """Replaces the annotations through which the components pass the Services' names by these names."""
        name = self.template["metadata"]["annotations"].pop("gossipcar-service")
        self.node["env"] = [variable for variable in self.node["env"] if variable["name"] != "GOSSIPCAR_SERVICE"]
        next(variable for variable in self.node["env"] if variable["name"] == "MY_SERVICE_NAME")["value"] = name
        if name := self.template["metadata"]["annotations"].pop("gossipcar-ready-service", None):
            self.node["env"] = [each for each in self.node["env"] if each["name"] != "GOSSIPCAR_READY_SERVICE"]
            ready = next(variable for variable in self.node["env"] if variable["name"] == "READY_DNS_NAME")
            ready["value"] = ready["value"].replace("$(GOSSIPCAR_READY_SERVICE)", name)
        return self

    @property
    def environ(self) -> dict[str, str]:
        """The node's environment in a pod of the namespace `shop`. References to later variables stay as written."""
        environ: dict[str, str] = {}
        fields = POD_FIELDS | {
            f"metadata.{kind}['{name}']": value
            for kind in ("labels", "annotations")
            for name, value in self.template["metadata"].get(kind, {}).items()
        }
        for variable in self.node["env"]:
            value = variable["value"] if "value" in variable else fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            environ[variable["name"]] = re.sub(
                r"\$\(([A-Z_]+)\)", lambda reference: environ.get(reference[1], reference[0]), str(value)
            )
        return environ

    @property
    def settings(self) -> Settings:
        """The node's settings in that pod, with the variable that the kubelet adds. Raises SettingError."""
        return load_settings({}, {"KUBERNETES_SERVICE_HOST": "10.96.0.1", **self.environ})

    def schema_errors(self, versions: list[str] = VERSIONS) -> list[str]:
        return schema_errors(self.documents, versions)


def load() -> Manifest:
    """Return a new copy of the project's `k8s-deploy.yaml`, which a test may change."""
    return Manifest(parse((ROOT / "k8s-deploy.yaml").read_text()))


def render_documents(folder: Path) -> list[Document]:
    """Return what `kubectl kustomize` makes of a folder. It must not print warnings."""
    result = subprocess.run([kubectl_or_skip(), "kustomize", str(folder)], capture_output=True, text=True, timeout=30)
    assert (result.returncode, result.stderr) == (0, "")
    return parse(result.stdout)


def render(folder: Path) -> Manifest:
    return Manifest(render_documents(folder))
