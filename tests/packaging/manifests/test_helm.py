"""The library chart in `deploy/helm`, used as docs/kubernetes.md shows, renders the same sidecar as Kustomize."""

import pytest
import yaml

from gossip import __version__
from tests.packaging.manifests.documented import HELM, write_chart
from tests.packaging.manifests.manifest import Manifest, helm, parse
from tests.packaging.manifests.test_kubernetes_docs import render_example


@pytest.fixture(scope="module")
def chart(tmp_path_factory):
    return write_chart(tmp_path_factory.mktemp("chart"))


def render_release(chart, release, *options):
    return Manifest(parse(helm("template", release, chart, *options)))


def test_chart_passes_lint_and_has_this_version():
    helm("lint", "--strict", str(HELM))
    assert yaml.safe_load((HELM / "Chart.yaml").read_text())["version"] == __version__


def test_sidecar_and_service_equal_those_of_kustomize(chart, tmp_path):
    release, kustomized = render_release(chart, "shop"), render_example(tmp_path)
    assert release.schema_errors() == []
    assert sorted(document["kind"] for document in release.documents) == ["Deployment", "Service"]
    assert release.service == kustomized.service
    assert release.template["metadata"] == kustomized.template["metadata"]
    assert release.environ == kustomized.environ
    for manifest in (release, kustomized):
        manifest.node["env"].sort(key=lambda variable: variable["name"])
    assert release.pod == {name: kustomized.pod[name] for name in release.pod}
    assert release.pod.keys() == {"securityContext", "initContainers", "containers", "volumes"}


@pytest.mark.parametrize(
    ("release", "options", "name"),
    [("blog", [], "blog-peers"), ("blog.v2", [], "blog-v2-peers"), ("blog", ["--set=gossipcar.serviceName=a"], "a")],
)
def test_map_and_service_are_named_after_the_release(chart, release, options, name):
    manifest = render_release(chart, release, *options)
    assert manifest.service["metadata"]["name"] == name
    assert manifest.service["spec"]["selector"] == {"gossipcar": name}
    assert manifest.environ["CLUSTER_NAME"] == f"shop/{name}"


def test_values_replace_and_remove_settings(chart, tmp_path):
    values = tmp_path / "values.yaml"
    values.write_text("""
gossipcar:
  secretName: ""
  resources: {limits: {memory: 1Gi}}
  env: {MAX_STORE_BYTES: 134217728, GOSSIP_INTERVAL: 0.5, REDIS_WAIT: 0, CLUSTER_NAME: "a: b", PEER_ADMISSION: null}
""")
    manifest = render_release(chart, "shop", f"--values={values}")
    assert manifest.schema_errors() == []
    expected = {"MAX_STORE_BYTES": "134217728", "GOSSIP_INTERVAL": "0.5", "REDIS_WAIT": "0", "CLUSTER_NAME": "a: b"}
    assert expected.items() <= manifest.environ.items()
    assert len(manifest.node["env"]) == len(manifest.environ), "a variable is set twice"
    assert not {"PEER_ADMISSION", "PEER_SECRET_FILE"} & manifest.environ.keys()
    assert (manifest.pod["volumes"], manifest.node.get("volumeMounts")) == (None, None)
    assert manifest.node["resources"] == {"requests": {"cpu": "50m", "memory": "128Mi"}, "limits": {"memory": "1Gi"}}
