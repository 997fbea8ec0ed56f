"""The files and commands that the manual prints for Kubernetes, for tests that use them unchanged."""

import copy
import re
import shutil
import subprocess
from pathlib import Path

import yaml

from tests.packaging.docs.kubernetes_api import merge
from tests.packaging.docs.markdown import EXAMPLES, README, text_of
from tests.packaging.manifests.manifest import KUSTOMIZE, Document, Manifest, parse, render
from tests.support.nodes import ROOT

HELM, EXAMPLE_CHART = KUSTOMIZE.with_name("helm"), ROOT / "examples" / "helm"
INSTALL_PAGE, KUSTOMIZE_PAGE, HELM_PAGE = (text_of(f"install/{name}") for name in ("kubernetes", "kustomize", "helm"))
FLAGS_PAGE = text_of("use/flags")
_TLS = text_of("operate/security#tls-between-pods")


def blocks(language: str, page: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", page, re.DOTALL | re.MULTILINE)


def commands(page: str, word: str) -> list[str]:
    """Returns the lines of the only shell block that has this word."""
    (block,) = [block for block in blocks("sh", page) if word in block]
    return block.splitlines()


BLOCK, BLOCK_OBJECTS = blocks("yaml", text_of("install/kubernetes#install"))
BLOCK_SETUP, BLOCK_PROOF = (commands(INSTALL_PAGE, word) for word in ("docker push", "port-forward"))
KUSTOMIZATION, DEPLOYMENT = blocks("yaml", KUSTOMIZE_PAGE)
HELM_SETUP, HELM_PROOF = (commands(HELM_PAGE, word) for word in ("helm install", "doctor"))
HELM_LIBRARY_UPDATE = commands(HELM_PAGE, "rm -rf")
HELM_MONITORING, HELM_LABELS = blocks("yaml", HELM_PAGE)
HELM_SEED, *HELM_SEED_FOLDER = blocks("yaml", text_of("use/flags#with-helm"))
BLOCK_SEED, KUSTOMIZE_SEED = blocks("yaml", text_of("use/flags#without-helm"))
(HELM_FLAGS,) = blocks("json", FLAGS_PAGE)
BLOCK_PREFIXES, KUSTOMIZE_PREFIXES, HELM_PREFIXES = blocks("yaml", text_of("use/sessions-and-cache"))
POLICIES = blocks("yaml", text_of("install/platforms#network-policies"))
(HOST_NETWORK,) = blocks("yaml", text_of("install/platforms#platforms"))
TLS_BLOCK, HELM_TLS = blocks("yaml", _TLS)
TLS_VALUES = f"gossipcar:\n{HELM_TLS}"
_CERTIFICATES, _SECRET = (
    "\n".join(re.findall(r"^\$ (?!python3 )(.*)", text, re.MULTILINE)) for text in blocks("console", _TLS)
)
TLS_SETUP = f"{_CERTIFICATES}\n{_SECRET}"
(POD_MONITOR,) = blocks("yaml", text_of("operate/monitoring"))
(AUTOSCALER,) = blocks("yaml", text_of("operate/keep-the-map"))
EXAMPLE = commands(README.read_text(), "k8s-deploy.yaml")
GREETER = commands(EXAMPLES.read_text(), "greeter.yaml")

HELM_TEMPLATE = "---\n".join(
    (EXAMPLE_CHART / "templates" / name).read_text() for name in ("deployment.yaml", "gossipcar.yaml")
)
"""The example chart's templates, without the application's Service."""

_SESSION_VALUES = (EXAMPLE_CHART / "values.yaml").read_text().replace(" 4Mi", " 64Mi").replace("# REDIS_", "REDIS_")
HELM_VALUES = re.sub(r"  (seed|managed).*\n", "", _SESSION_VALUES)
"""The example chart's values, changed for sessions as their comments say, and without flags."""


def paste_block(workload: Document, name: str = "shop") -> list[Document]:
    """Returns a workload with the documented block merged into its pod template, and the block's three objects.

    Follows the comment on the budget's selector. `name` is the application's name.
    """
    (block,) = parse(BLOCK.replace("shop", name))
    *services, budget = parse(BLOCK_OBJECTS.replace("shop", name))
    workload = copy.deepcopy(workload)
    _merge(block, workload["spec"].get("jobTemplate", workload)["spec"])
    budget["spec"]["selector"] = copy.deepcopy(workload["spec"].get("selector", budget["spec"]["selector"]))
    return [workload, *services, budget]


def paste_tls(workload: Document) -> None:
    """Merges the documented lines for TLS into a workload that has the block."""
    (lines,) = parse(TLS_BLOCK)
    workload["spec"] = merge(workload["spec"], lines)


def _merge(pasted: Document, own: Document) -> None:
    for key, value in pasted.items():
        if isinstance(value, dict):
            _merge(value, own.setdefault(key, {}))
        else:
            own[key] = value + own[key] if key in own else value


def copy_components(folder: Path) -> None:
    """Runs the documented command that copies the components, with `folder` as the application's folder."""
    (command,) = commands(KUSTOMIZE_PAGE, "cp -R")
    subprocess.run(["sh", "-c", command.replace("../shop", '"$0"'), folder], cwd=ROOT, check=True)


def edit(path: Path, old: str, new: str) -> None:
    """Replaces a text that the file must have."""
    assert old in path.read_text(), f"{path} lacks {old!r}"
    path.write_text(path.read_text().replace(old, new))


def copy_example_chart(folder: Path, name: str = "shop") -> str:
    """Copies the whole example chart, with the library, the values for sessions and a new name. Returns its path."""
    _start_chart(folder, name, _SESSION_VALUES)
    shutil.copytree(EXAMPLE_CHART / "templates", folder / "templates")
    shutil.copy(EXAMPLE_CHART / "flags.json", folder)
    return str(folder)


def paste_seed_folder(chart: Path) -> None:
    """Changes a copy of the example chart as Flags says for a ConfigMap with one key for each flag."""
    values, variable, volume = HELM_SEED_FOLDER
    path, volumes = chart / "values.yaml", '{{- include "gossipcar.volumes" . | nindent 8 }}\n'
    path.write_text(re.sub(r"  seedFile: .*\n  managedPrefixes: .*\n", values, path.read_text()) + variable)
    edit(chart / "templates" / "deployment.yaml", volumes, volumes + volume)


def with_generated_flags(kustomization: str) -> str:
    """Returns the page's kustomization, changed as Flags says for a generated ConfigMap."""
    document = yaml.safe_load(kustomization)
    patch = document["patches"][-1]
    deployment = yaml.safe_load(patch["patch"])
    patch["patch"] = yaml.safe_dump({**deployment, "spec": merge(deployment["spec"], *parse(BLOCK_SEED))})
    return f"# kustomization.yaml\n{yaml.safe_dump(document)}{KUSTOMIZE_SEED}"


def write_chart(folder: Path, template: str = HELM_TEMPLATE, values: str = HELM_VALUES, name: str = "shop") -> str:
    """Writes a chart with the library, the example's helpers and a single template. Returns the chart's path."""
    _start_chart(folder, name, values)
    (folder / "templates").mkdir()
    shutil.copy(EXAMPLE_CHART / "templates" / "_helpers.tpl", folder / "templates")
    (folder / "templates" / "deployment.yaml").write_text(template)
    return str(folder)


def _start_chart(folder: Path, name: str, values: str) -> None:
    shutil.copytree(HELM, folder / "charts" / "gossipcar")
    shutil.copy(EXAMPLE_CHART / "Chart.yaml", folder)
    edit(folder / "Chart.yaml", "name: greeter", f"name: {name}")
    (folder / "values.yaml").write_text(values)


def render_example(folder: Path, kustomization: str = KUSTOMIZATION, deployment: str = DEPLOYMENT) -> Manifest:
    """Render the page's files beside a copy of the components."""
    if not (folder / "gossipcar").exists():
        copy_components(folder)
    return render_files(folder, kustomization, deployment)


def with_components(*names: str) -> str:
    """Returns the page's kustomization with `all-workloads` and the named components.

    It has the patches, which rename the Service, only with `own-map`.
    """
    text = KUSTOMIZATION if "own-map" in names else KUSTOMIZATION.partition("patches:")[0]
    listed = "".join(f"  - gossipcar/{name}\n" for name in ("all-workloads", *names))
    return re.sub(r"(  - gossipcar/.*\n)+", listed, text)


def render_files(folder: Path, *files: str) -> Manifest:
    """Render files whose first line is their name."""
    for text in files:
        name, _, content = text.removeprefix("# ").partition("\n")
        (folder / name).write_text(content)
    return render(folder)
