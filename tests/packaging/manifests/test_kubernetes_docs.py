"""The manifests in docs/kubernetes.md are valid, and do what the page says."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from gossip import __version__
from tests.packaging.manifests.manifest import KUSTOMIZE, Document, Manifest, only, parse, render
from tests.packaging.manifests.network_policy import allows_ingress
from tests.packaging.manifests.rules import RULES, pods_are_restricted, resources_are_set, violations
from tests.support.nodes import ROOT

PAGE = (ROOT / "docs" / "kubernetes.md").read_text()
KUSTOMIZATION, DEPLOYMENT, PATCHES, *POLICIES, HOST_NETWORK = re.findall(
    r"^```yaml\n(.*?)^```", PAGE, re.DOTALL | re.MULTILINE
)
REPOSITORY = "https://github.com/OWNER/gossipcar//"
CONTAINERS = """\
      initContainers:
        - name: migrate
          image: shop:1
      containers:
"""


def policy(name: str) -> Document:
    (found,) = [d for text in POLICIES for d in parse(text) if d["metadata"]["name"] == name]
    return found


def render_example(folder: Path, kustomization: str = KUSTOMIZATION, deployment: str = DEPLOYMENT) -> Manifest:
    """Render the page's files with a local copy of `deploy/kustomize`, instead of the one on GitHub."""
    shutil.copytree(KUSTOMIZE, folder / "gossipcar" / "deploy" / "kustomize", dirs_exist_ok=True)
    local = re.sub(rf"{REPOSITORY}(\S+)\?ref=\S+", r"gossipcar/\1", kustomization)
    assert REPOSITORY not in local
    return render_files(folder, local, deployment)


def with_components(*names: str) -> str:
    """Return the page's kustomization with these components."""
    line = next(line for line in KUSTOMIZATION.splitlines(True) if "components/sidecar" in line)
    return KUSTOMIZATION.replace(line, "".join(line.replace("sidecar", name) for name in names))


def render_files(folder: Path, *files: str) -> Manifest:
    """Render files whose first line is their name."""
    for text in files:
        name, _, content = text.removeprefix("# ").partition("\n")
        (folder / name).write_text(content)
    return render(folder)


def test_component_comes_from_the_repository_at_the_tag_of_this_version(tmp_path: Path) -> None:
    repository = tmp_path / "repository"
    shutil.copytree(KUSTOMIZE, repository / "deploy" / "kustomize")
    for command in ("init -q", "add .", "-c user.name=a -c user.email=a@b commit -qm a", f"tag v{__version__}"):
        subprocess.run(["git", "-C", str(repository), *command.split()], check=True)
    manifest = render_files(tmp_path, KUSTOMIZATION.replace(REPOSITORY, f"file://{repository}//"), DEPLOYMENT)
    assert manifest.node["image"] == f"ghcr.io/OWNER/gossipcar:{__version__}"


def test_example_has_all_lines_that_the_page_asks_for(tmp_path: Path) -> None:
    up_to_the_user = (resources_are_set, pods_are_restricted)  # of the application's container
    rules = [rule for rule in RULES if rule not in up_to_the_user]
    assert violations(render_example(tmp_path), rules) == {}


def test_patch_changes_a_setting_of_the_sidecar(tmp_path: Path) -> None:
    assert {"name": "MEMCACHED_PORT", "value": "11211"} in render_example(tmp_path, KUSTOMIZATION + PATCHES).node["env"]


def test_example_adds_the_sidecar_and_leaves_the_rest_of_the_deployment_alone(tmp_path: Path) -> None:
    manifest = render_example(tmp_path, deployment=DEPLOYMENT.replace("      containers:\n", CONTAINERS))
    assert manifest.schema_errors() == []
    assert [container["name"] for container in manifest.containers] == ["gossipcar", "migrate", "shop"]
    assert manifest.containers[1:] == [{"name": "migrate", "image": "shop:1"}, {"name": "shop", "image": "shop:1"}]
    assert manifest.template["metadata"]["labels"] == {"app": "shop", "gossipcar": "sidecar"}
    before = only("Deployment", parse(DEPLOYMENT))["spec"]
    assert manifest.pod.keys() - before["template"]["spec"].keys() == {"initContainers", "securityContext"}
    assert manifest.pod["securityContext"].keys() == {"sysctls"}
    assert {**manifest.deployment["spec"], "template": None} == {**before, "template": None}


def test_deployment_without_the_label_gets_no_sidecar(tmp_path: Path) -> None:
    deployment = DEPLOYMENT.replace("gossipcar: sidecar", "gossipcar: none")
    assert "initContainers" not in render_example(tmp_path, deployment=deployment).pod


@pytest.mark.parametrize(("more", "name"), [("", "gossipcar-peers"), ("namePrefix: a-\n", "a-gossipcar-peers")])
def test_nodes_look_up_the_service_by_its_final_name(more: str, name: str, tmp_path: Path) -> None:
    manifest = render_example(tmp_path, KUSTOMIZATION + more)
    assert manifest.service["metadata"]["name"] == name
    assert manifest.environ["SERVICE_DNS_NAME"] == f"{name}.shop.svc"
    assert manifest.environ["CLUSTER_NAME"] == f"shop/{name}"


def test_label_separates_two_maps_in_one_namespace(tmp_path: Path) -> None:
    label = "labels:\n  - pairs:\n      map: a\n    includeSelectors: true\n"
    manifest = render_example(tmp_path, f"{KUSTOMIZATION}nameSuffix: -a\n{label}")
    assert manifest.service["spec"]["selector"] == {"gossipcar": "sidecar", "map": "a"}
    assert manifest.template["metadata"]["labels"] == {"app": "shop", "gossipcar": "sidecar", "map": "a"}


def test_other_components_follow_the_sidecar(tmp_path: Path) -> None:
    manifest = render_example(tmp_path, with_components("sidecar", "secured", "metrics"))
    assert manifest.node["volumeMounts"][0]["mountPath"] == "/etc/gossipcar"
    assert manifest.template["metadata"]["annotations"]["prometheus.io/port"] == "46747"


def test_network_policies_are_valid_and_allow_what_they_are_for() -> None:
    base = render(KUSTOMIZE / "base")
    own = base.template["metadata"]["labels"]
    metrics, egress = policy("gossipcar-metrics"), policy("gossipcar-out")
    assert Manifest([*base.documents, metrics, egress]).schema_errors() == []
    prometheus = {"app.kubernetes.io/name": "prometheus"}
    assert allows_ingress(metrics, own, 46747, prometheus, namespace="monitoring")
    assert not allows_ingress(metrics, own, 46747, prometheus, namespace="other")
    assert not allows_ingress(metrics, own, 46747, {"app": "other"}, namespace="monitoring")
    dns, peers = egress["spec"]["egress"]
    assert dns == {"ports": [{"port": 53, "protocol": "UDP"}, {"port": 53, "protocol": "TCP"}]}
    assert peers["to"][0]["podSelector"]["matchLabels"].items() <= own.items()
    assert peers["ports"] == [{"port": 46747, "protocol": "TCP"}]
