"""The chart in `examples/helm`, as docs/install/helm.md installs and copies it."""

import shutil
import subprocess

import pytest

from gossip import __version__
from tests.packaging.manifests.documented import (
    EXAMPLE_CHART,
    HELM,
    HELM_LIBRARY_UPDATE,
    HELM_PROOF,
    HELM_SETUP,
    edit,
)
from tests.packaging.manifests.manifest import helm, only, parse, schema_errors
from tests.support.commands import run
from tests.support.releases import PREVIOUS_RELEASE, write_release


@pytest.fixture(scope="module")
def copy(tmp_path_factory):
    """The chart outside the clone, after an install has fetched its dependency."""
    clone = tmp_path_factory.mktemp("clone")
    shutil.copytree(HELM, clone / "deploy" / "helm")
    chart = shutil.copytree(EXAMPLE_CHART, clone / "examples" / "helm")
    helm("template", str(chart), "--dependency-update")
    return str(shutil.move(chart, tmp_path_factory.mktemp("repository")))


def pod_of(kind, documents):
    return only(kind, documents)["spec"]["template"]["spec"]


def test_copy_is_valid_and_uses_the_images_and_the_secret_of_the_six_commands(copy):
    helm("lint", "--strict", copy)
    documents = parse(helm("template", "live", copy))
    assert schema_errors(documents) == []
    pod = pod_of("Deployment", documents)
    (sidecar,), (greeter,) = pod["initContainers"], pod["containers"]
    build_sidecar, build_greeter, create_secret, _, _, _ = map(str.split, HELM_SETUP + HELM_PROOF)
    assert sidecar["image"] == build_sidecar[4] == f"registry.example.com/gossipcar:{__version__}"
    assert greeter["image"] == build_greeter[4]
    assert pod["volumes"][0]["secret"] == {"secretName": create_secret[4]}
    environ = {variable["name"]: variable.get("value") for variable in sidecar["env"]}
    assert (environ["MAX_STORE_BYTES"], environ.get("UNKNOWN_CHART_VALUES")) == ("4194304", None)
    assert environ["MANAGED_PREFIXES"] == "config/,flags/"
    assert "Job" not in [document["kind"] for document in documents]


def test_values_reach_the_application(copy):
    values = "replicas=0,env.WORKERS=4,imagePullSecrets[0].name=registry,gossipcar.env.CLIENT_PORT=8080"
    documents = parse(helm("template", "live.v2", copy, f"--set={values}"))
    deployment, pod = only("Deployment", documents), pod_of("Deployment", documents)
    assert (deployment["metadata"]["name"], deployment["spec"]["replicas"]) == ("live-v2-greeter", 0)
    assert pod["imagePullSecrets"] == [{"name": "registry"}]
    environ = {variable["name"]: variable["value"] for variable in pod["containers"][0]["env"]}
    assert (environ["GOSSIPCAR_URL"], environ["WORKERS"]) == ("http://localhost:8080", "4")


def test_flags_are_a_valid_seed_file():
    assert run(["import", "--check", f"{EXAMPLE_CHART}/flags.json", "--prune=flags/"], {})[0] == 0


def test_chart_has_the_usual_labels_and_probes_over_http_and_names_its_kubernetes(copy):
    deployment = only("Deployment", parse(helm("template", "live", copy, "--kube-version=1.29.1-gke.100")))
    assert deployment["metadata"]["labels"] == {
        "app.kubernetes.io/name": "greeter",
        "app.kubernetes.io/instance": "live",
        "app.kubernetes.io/managed-by": "Helm",
        "helm.sh/chart": "greeter-1.0.0",
    }
    assert deployment["spec"]["selector"] == {"matchLabels": {"app": "live-greeter"}}
    assert pod_of("Deployment", [deployment])["containers"][0]["readinessProbe"]["httpGet"]["path"] == "/online"
    with pytest.raises(AssertionError, match="kubeVersion"):
        helm("template", "live", copy, "--kube-version=1.28.9")


def test_changed_flags_in_a_new_version_of_the_chart_restart_no_pod(copy, tmp_path):
    """Flux ships a changed file only with a new version."""
    changed = shutil.copytree(copy, tmp_path / "changed")
    edit(changed / "Chart.yaml", "version: 1.0.0", "version: 1.0.1")
    (changed / "flags.json").write_text('{"flags/new": true}')
    before, after = (parse(helm("template", "live", str(chart))) for chart in (copy, changed))
    assert only("ConfigMap", after) != only("ConfigMap", before)
    assert only("Deployment", after)["spec"] == only("Deployment", before)["spec"]


@pytest.mark.parametrize("earlier_library", ["folder", "archive", "both"])
def test_steps_of_the_manual_leave_one_library(tmp_path, earlier_library):
    """A chart may hold the library as an unpacked folder, as an archive, or as both."""
    helm("version")
    write_release(PREVIOUS_RELEASE, tmp_path, "deploy/helm")
    chart = shutil.copytree(EXAMPLE_CHART, tmp_path / "shop")
    if earlier_library != "archive":
        shutil.copytree(tmp_path / "deploy" / "helm", chart / "charts" / "gossipcar")
    if earlier_library != "folder":
        helm("package", str(tmp_path / "deploy" / "helm"), f"--destination={chart}/charts")
    edit(chart / "Chart.yaml", "file://../../deploy/helm", f"file://{HELM}")
    subprocess.run(["sh", "-ec", "\n".join(HELM_LIBRARY_UPDATE)], cwd=chart, check=True, capture_output=True)
    assert [path.name for path in (chart / "charts").iterdir()] == [f"gossipcar-{__version__}.tgz"]
    assert "READY_DNS_NAME" in helm("template", "live", str(chart))
