"""No YAML snippet of the manual doubles a key or loses a setting when it is pasted into its page's install."""

import pytest
import yaml

from tests.packaging.docs.kubernetes_api import merge
from tests.packaging.docs.markdown import PAGES, text_of
from tests.packaging.manifests import documented
from tests.packaging.manifests.documented import (
    DEPLOYMENT,
    KUSTOMIZATION,
    blocks,
    copy_example_chart,
    paste_block,
    render_example,
    write_chart,
)
from tests.packaging.manifests.manifest import helm, parse
from tests.packaging.manifests.workloads import workload


def into_example_values(snippet, folder):
    return _into_values(copy_example_chart(folder), snippet, folder)


def into_values_without_flags(snippet, folder):
    chart = write_chart(folder)
    (folder / "flags.json").write_text(documented.HELM_FLAGS)
    return _into_values(chart, snippet, folder)


def _into_values(chart, snippet, folder):
    values = (folder / "values.yaml").read_text() + snippet
    parse(values)  # refuses a doubled key, of which Helm would silently take the last
    (folder / "values.yaml").write_text(values)
    return [*filter(None, parse(helm("template", "live", chart)))]


def into_kustomization(snippet, folder):
    parse(KUSTOMIZATION + snippet)
    return render_example(folder, KUSTOMIZATION + snippet).documents


def into_kustomization_of_a_daemon_set(snippet, folder):
    agent = DEPLOYMENT.partition("---")[0].replace("Deployment", "DaemonSet").replace("shop", "agent")
    agent = agent.removeprefix("# deployment.yaml\n").replace("  replicas: 3\n", "")
    return render_example(folder, KUSTOMIZATION + snippet, f"{DEPLOYMENT}---\n{agent}").documents


def into_pod_template(snippet, _folder):
    deployment, *others = paste_block(workload())
    return [{**deployment, "spec": merge(deployment["spec"], yaml.safe_load(snippet) or {})}, *others]


def into_sidecar(snippet, folder):
    sidecar = {"name": "gossipcar", **(yaml.safe_load(snippet) or {})}
    return into_pod_template(yaml.dump({"template": {"spec": {"initContainers": [sidecar]}}}), folder)


def into_env(snippet, folder):
    return into_sidecar(snippet and f"env:\n{snippet}", folder)


LARGE_MAP, SMALL_MAP, MANY_PODS = blocks("yaml", text_of("operate/sizing"))
SNIPPETS = {
    "Helm: TLS": (documented.HELM_TLS, into_example_values, {"port"}),
    "Helm: cache": (documented.HELM_PREFIXES, into_example_values, set()),
    "Helm: monitoring": (documented.HELM_LABELS, into_example_values, set()),
    "Helm: flags": (documented.HELM_SEED, into_values_without_flags, set()),
    "Kustomize: cache": (documented.KUSTOMIZE_PREFIXES, into_kustomization, set()),
    "Kustomize: host network": (
        documented.HOST_NETWORK,
        into_kustomization_of_a_daemon_set,
        {"sysctls", "CLIENT_PORT"},
    ),
    "plain: TLS": (documented.TLS_BLOCK, into_pod_template, {"port"}),
    "plain: flags": (documented.BLOCK_SEED, into_pod_template, set()),
    "plain: cache": (documented.BLOCK_PREFIXES, into_env, set()),
    "plain: large map": (LARGE_MAP, into_sidecar, {"memory"}),
    "plain: small map": (SMALL_MAP, into_sidecar, {"memory"}),
    "plain: many pods": (MANY_PODS, into_sidecar, set()),
}
"""Each snippet, the function that pastes it and returns the install's objects, and the settings that it replaces."""


def settings(value, path=()):
    """Returns each leaf value with its path. List items are keyed by `name`."""
    if isinstance(value, dict):
        return {setting for key, item in value.items() for setting in settings(item, (*path, key))}
    if isinstance(value, list):
        names = (item.get("name", "") if isinstance(item, dict) else "" for item in value)
        return {setting for name, item in zip(names, value, strict=True) for setting in settings(item, (*path, name))}
    return {(*path, value)}


@pytest.mark.parametrize(("snippet", "paste", "replaced"), SNIPPETS.values(), ids=SNIPPETS)
def test_snippet_keeps_the_earlier_settings(snippet, paste, replaced, tmp_path_factory):
    def installed(text):
        objects = paste(text, tmp_path_factory.mktemp("install"))
        return settings({(each["kind"], each["metadata"]["name"]): each for each in objects})

    assert [lost for lost in installed("") - installed(snippet) if replaced.isdisjoint(lost)] == []


def test_each_snippet_of_the_manual_is_pasted():
    found = {block for page in PAGES for block in blocks("yaml", page.read_text())}
    whole_files = {block for block in found if "apiVersion: " in block and not block.startswith(" ")}
    installs = {documented.BLOCK, KUSTOMIZATION, documented.HELM_MONITORING}
    in_test_optional_settings = {*documented.HELM_SEED_FOLDER, documented.KUSTOMIZE_SEED}
    pasted = {snippet for snippet, _, _ in SNIPPETS.values()}
    assert found - whole_files - installs - in_test_optional_settings == pasted


def test_ready_service_selects_the_pods_at_the_place_that_upgrading_names(tmp_path):
    assert "`ready-service` directly after `sidecar`" in text_of("operate/upgrading")
    component = "  - gossipcar/ready-service\n"
    upgraded = KUSTOMIZATION.replace(component, "").replace("/sidecar\n", f"/sidecar\n{component}")
    manifest = render_example(tmp_path, upgraded)
    assert manifest.ready_service["spec"]["selector"] == {"gossipcar": "shop-peers"}
    assert manifest.template["metadata"]["labels"]["gossipcar"] == "shop-peers"
