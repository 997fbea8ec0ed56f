"""The manifests in docs/kubernetes.md and the README are valid, and do what those pages say."""

import re
import shutil
from pathlib import Path

import pytest

from gossip import __version__
from tests.packaging.manifests.documented import (
    DEPLOYMENT,
    KUSTOMIZATION,
    PAGE,
    PATCHES,
    POLICIES,
    README_COMMANDS,
    README_KUSTOMIZATION,
    REPOSITORY,
    commands,
    local_repository,
)
from tests.packaging.manifests.manifest import KUSTOMIZE, Document, Manifest, only, parse, render
from tests.packaging.manifests.network_policy import allows_ingress
from tests.packaging.manifests.rules import RULES, pods_are_restricted, resources_are_set, violations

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
    """Returns the page's kustomization with the named components. It renames the Service only with `own-map`."""
    line = next(line for line in KUSTOMIZATION.splitlines(True) if "components/sidecar" in line)
    listed = "".join(line for line in KUSTOMIZATION.splitlines(True) if REPOSITORY in line)
    text = KUSTOMIZATION if "own-map" in names else KUSTOMIZATION.partition("patches:")[0]
    return text.replace(listed, "".join(line.replace("sidecar", name) for name in names))


def render_files(folder: Path, *files: str) -> Manifest:
    """Render files whose first line is their name."""
    for text in files:
        name, _, content = text.removeprefix("# ").partition("\n")
        (folder / name).write_text(content)
    return render(folder)


@pytest.mark.parametrize("kustomization", [KUSTOMIZATION, README_KUSTOMIZATION], ids=["manual", "README"])
def test_components_come_from_the_repository_at_the_tag_of_this_version(kustomization, tmp_path, monkeypatch):
    for name, value in local_repository(tmp_path / "repository", "OWNER").items():
        monkeypatch.setenv(name, value)
    manifest = render_files(tmp_path, kustomization, DEPLOYMENT)
    assert manifest.node["image"] == f"ghcr.io/OWNER/gossipcar:{__version__}"


def test_readme_gives_an_unchanged_deployment_the_install_of_the_manual_and_a_redis_url(tmp_path):
    assert len(README_KUSTOMIZATION.splitlines()) <= 22
    assert len(README_COMMANDS) == 2
    assert commands(PAGE) == README_COMMANDS
    unlabelled = DEPLOYMENT.replace("  labels:\n    gossipcar: sidecar\n", "")
    assert "gossipcar" not in unlabelled
    manifest = render_example(tmp_path, README_KUSTOMIZATION, unlabelled)
    assert manifest.app.pop("env") == [{"name": "REDIS_URL", "value": "redis://localhost:6379"}]
    assert manifest.documents == render_example(tmp_path).documents
    assert (manifest.environ["REDIS_PORT"], manifest.environ["PEER_SECRET_FILE"]) == ("6379", "/etc/gossipcar/secret")
    assert "NetworkPolicy" not in [document["kind"] for document in manifest.documents]


def test_readme_replaces_the_redis_url_of_a_deployment_that_names_its_namespace(tmp_path):
    env = "          env: [{name: REDIS_URL, valueFrom: {secretKeyRef: {name: redis, key: url}}}]\n"
    deployment = DEPLOYMENT.replace("image: shop:1\n", f"image: shop:1\n{env}")
    deployment = deployment.replace("\n  name: shop\n", "\n  name: shop\n  namespace: live\n")
    manifest = render_example(tmp_path, README_KUSTOMIZATION + "namespace: live\n", deployment)
    assert manifest.app["env"] == [{"name": "REDIS_URL", "value": "redis://localhost:6379"}]
    assert manifest.service["metadata"] == {"name": "shop-peers", "namespace": "live"}
    assert manifest.service["spec"]["selector"] == {"gossipcar": "shop-peers"}
    assert manifest.environ["MY_SERVICE_NAME"] == "shop-peers"


def test_example_has_all_lines_that_the_page_asks_for(tmp_path: Path) -> None:
    up_to_the_user = (resources_are_set, pods_are_restricted)  # of the application's container
    rules = [rule for rule in RULES if rule not in up_to_the_user]
    assert violations(render_example(tmp_path), rules) == {}


def test_patch_changes_a_setting_of_the_sidecar(tmp_path: Path) -> None:
    assert {"name": "CLIENT_PORT", "value": "8080"} in render_example(tmp_path, KUSTOMIZATION + PATCHES).node["env"]


def test_example_adds_the_sidecar_and_leaves_the_rest_of_the_deployment_alone(tmp_path: Path) -> None:
    manifest = render_example(tmp_path, deployment=DEPLOYMENT.replace("      containers:\n", CONTAINERS))
    assert manifest.schema_errors() == []
    assert [container["name"] for container in manifest.containers] == ["gossipcar", "migrate", "shop"]
    assert manifest.containers[1:] == [{"name": "migrate", "image": "shop:1"}, {"name": "shop", "image": "shop:1"}]
    assert manifest.template["metadata"]["labels"] == {
        "app": "shop",
        "gossipcar": "shop-peers",
    }
    before = only("Deployment", parse(DEPLOYMENT))["spec"]
    assert manifest.pod.keys() - before["template"]["spec"].keys() == {"initContainers", "securityContext", "volumes"}
    assert manifest.pod["securityContext"].keys() == {"sysctls"}
    assert {**manifest.deployment["spec"], "template": None} == {**before, "template": None}


def test_deployment_without_the_label_gets_no_sidecar(tmp_path: Path) -> None:
    deployment = DEPLOYMENT.replace("gossipcar: sidecar", "gossipcar: none")
    assert "initContainers" not in render_example(tmp_path, deployment=deployment).pod


@pytest.mark.parametrize(("more", "name"), [("", "shop-peers"), ("namePrefix: a-\n", "a-shop-peers")])
def test_nodes_look_up_the_service_by_its_final_name(more: str, name: str, tmp_path: Path) -> None:
    manifest = render_example(tmp_path, KUSTOMIZATION + more)
    assert manifest.service["metadata"]["name"] == name
    assert manifest.environ["SERVICE_DNS_NAME"] == f"{name}.shop.svc"
    assert manifest.environ["CLUSTER_NAME"] == f"shop/{name}"
    assert manifest.service["spec"]["selector"] == {"gossipcar": name}
    assert manifest.template["metadata"]["labels"]["gossipcar"] == name


def test_two_applications_share_no_object_and_keep_their_own_names(tmp_path):
    kustomization = with_components("sidecar", "secret", "network-policy", "own-map")
    shop = render_example(tmp_path, kustomization)
    blog = render_example(tmp_path, kustomization.replace("shop", "blog"), DEPLOYMENT.replace("shop", "blog"))
    assert {document["kind"]: document["metadata"]["name"] for document in blog.documents} == {
        "Deployment": "blog",
        "PodDisruptionBudget": "blog",
        "Service": "blog-peers",
        "NetworkPolicy": "blog-peers",
    }
    shop_pod, blog_pod = (manifest.template["metadata"]["labels"] for manifest in (shop, blog))
    assert not blog.service["spec"]["selector"].items() <= shop_pod.items()
    policy = only("NetworkPolicy", blog.documents)
    assert policy["spec"]["podSelector"]["matchLabels"] == {"gossipcar": "blog-peers"}
    assert allows_ingress(policy, blog_pod, 46747, client=blog_pod)
    assert not allows_ingress(policy, blog_pod, 46747, client=shop_pod)


def test_install_without_its_own_map_selects_no_pods_of_the_documented_install(tmp_path):
    """Otherwise, its nodes would wait for foreign peers that refuse them, and `secured` would open foreign ports."""
    pod = render_example(tmp_path).template["metadata"]["labels"]
    unnamed = render_example(tmp_path, with_components("sidecar", "secured"))
    assert not unnamed.service["spec"]["selector"].items() <= pod.items()
    assert not only("NetworkPolicy", unnamed.documents)["spec"]["podSelector"]["matchLabels"].items() <= pod.items()


def test_label_separates_two_maps_in_one_namespace(tmp_path: Path) -> None:
    label = "labels:\n  - pairs:\n      map: a\n    includeSelectors: true\n"
    manifest = render_example(tmp_path, f"{with_components('sidecar')}nameSuffix: -a\n{label}")
    assert manifest.service["spec"]["selector"] == {"gossipcar": "sidecar", "map": "a"}
    assert manifest.template["metadata"]["labels"] == {"app": "shop", "gossipcar": "sidecar", "map": "a"}


def test_other_components_follow_the_sidecar(tmp_path: Path) -> None:
    manifest = render_example(tmp_path, with_components("sidecar", "secured", "metrics"))
    assert manifest.node["volumeMounts"][0]["mountPath"] == "/etc/gossipcar"
    assert manifest.template["metadata"]["annotations"]["prometheus.io/port"] == "46747"


def test_network_policies_are_valid_and_allow_what_they_are_for(tmp_path: Path) -> None:
    base = render_example(tmp_path)
    own = base.template["metadata"]["labels"]
    metrics, egress = policy("shop-peers-metrics"), policy("shop-peers-out")
    assert Manifest([*base.documents, metrics, egress]).schema_errors() == []
    prometheus = {"app.kubernetes.io/name": "prometheus"}
    assert allows_ingress(metrics, own, 46747, prometheus, namespace="monitoring")
    assert not allows_ingress(metrics, own, 46747, prometheus, namespace="other")
    assert not allows_ingress(metrics, own, 46747, {"app": "other"}, namespace="monitoring")
    dns, peers = egress["spec"]["egress"]
    assert dns == {"ports": [{"port": 53, "protocol": "UDP"}, {"port": 53, "protocol": "TCP"}]}
    assert peers["to"][0]["podSelector"]["matchLabels"].items() <= own.items()
    assert peers["ports"] == [{"port": 46747, "protocol": "TCP"}]
