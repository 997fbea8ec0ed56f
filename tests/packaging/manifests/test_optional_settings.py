"""The lines that the installs show for CACHE_PREFIXES and SEED_FILE reach the node as they are meant."""

import pytest

from tests.packaging.docs.kubernetes_api import merge
from tests.packaging.manifests.documented import (
    BLOCK,
    BLOCK_OBJECTS,
    BLOCK_PREFIXES,
    BLOCK_SEED,
    FLAGS_PAGE,
    HELM_PREFIXES,
    HELM_VALUES,
    KUSTOMIZATION,
    KUSTOMIZE_PREFIXES,
    commands,
    copy_example_chart,
    edit,
    paste_block,
    paste_seed_folder,
    render_example,
    with_generated_flags,
    write_chart,
)
from tests.packaging.manifests.manifest import VERSIONS, Manifest, helm, parse
from tests.packaging.manifests.workloads import workload
from tests.support.nodes import ROOT

INSTALLS = {
    "block": (f"kind: Deployment\nspec:\n{BLOCK}{BLOCK_OBJECTS}", lambda text, _: environ_of(text)),
    "example": ((ROOT / "k8s-deploy.yaml").read_text(), lambda text, _: environ_of(text)),
    "Kustomize": (KUSTOMIZATION, lambda text, folder: render_example(folder, text).environ),
    "Helm": (HELM_VALUES, lambda text, folder: environ_of(helm("template", write_chart(folder, values=text)))),
    "Compose": ((ROOT / "compose.yaml").read_text(), lambda text, _: parse(text)[0]["services"]["node"]["environment"]),
}
"""The text of each install, and a function that returns the node's environment for that text, in an empty folder."""


def environ_of(text):
    manifest = Manifest(parse(text))
    manifest.pod.setdefault("containers", [])  # the block has no application
    return manifest.environ


@pytest.mark.parametrize(("text", "render"), INSTALLS.values(), ids=INSTALLS)
def test_no_install_sets_cache_prefixes(text, render, tmp_path):
    assert "CACHE_PREFIXES" not in render(text, tmp_path)


@pytest.mark.parametrize("install", ["block", "Kustomize", "Helm"])
def test_node_gets_the_prefixes_of_the_page_on_sessions(install, tmp_path):
    text, render = INSTALLS[install]
    edited = {
        "block": text.replace(" env:\n", f" env:\n{BLOCK_PREFIXES}"),
        "Kustomize": text + KUSTOMIZE_PREFIXES,
        "Helm": text + HELM_PREFIXES,
    }
    environ = render(edited[install], tmp_path)
    assert (environ["CACHE_PREFIXES"], environ["CLIENT_PORT"]) == ("db1:,cache/", "80")


def block_with_seed_folder(_folder):
    documents = paste_block(workload())
    documents[0]["spec"] = merge(documents[0]["spec"], *parse(BLOCK_SEED))
    return Manifest(documents)


def chart_with_seed_folder(folder, sidecar="gossipcar.sidecar"):
    chart = copy_example_chart(folder)
    paste_seed_folder(folder)
    parse((folder / "values.yaml").read_text())  # refuses a doubled key, of which Helm would silently take the last
    edit(folder / "templates" / "deployment.yaml", "gossipcar.sidecar", sidecar)
    return Manifest([*filter(None, parse(helm("template", "live", chart)))])


def hook_with_seed_folder(folder):
    return chart_with_seed_folder(folder, "gossipcar.hookSidecar")


def kustomization_with_seed_folder(folder):
    (folder / "flags.env").write_text("beta=true\n")
    return render_example(folder, with_generated_flags(KUSTOMIZATION))


@pytest.mark.parametrize(
    "install", [block_with_seed_folder, chart_with_seed_folder, hook_with_seed_folder, kustomization_with_seed_folder]
)
def test_config_map_of_flags_is_mounted_where_the_node_reads_it(install, tmp_path):
    manifest = install(tmp_path)
    assert manifest.schema_errors(VERSIONS[:1]) == []
    assert commands(FLAGS_PAGE, "configmap")[0].startswith("kubectl create configmap shop-flags --from-env-file=")
    settings = [manifest.environ.get(name) for name in ("SEED_FILE", "SEED_PREFIX", "MANAGED_PREFIXES", "REDIS_PORT")]
    assert settings == ["/etc/flags", "flags/", "flags/", "6379"]
    generated = [each["metadata"]["name"] for each in manifest.documents if each["kind"] == "ConfigMap"]
    (name,) = generated or ["shop-flags"]
    (volume,) = [each["name"] for each in manifest.pod["volumes"] if each.get("configMap") == {"name": name}]
    assert [each["mountPath"] for each in manifest.node["volumeMounts"] if each["name"] == volume] == ["/etc/flags"]
