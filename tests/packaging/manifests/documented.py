"""The files and commands that the README and docs/kubernetes.md print, for tests that use them unchanged."""

import re
import shutil
import subprocess
from pathlib import Path

from tests.packaging.docs.markdown import DOCS, README
from tests.packaging.manifests.manifest import KUSTOMIZE
from tests.support.nodes import ROOT

HELM = KUSTOMIZE.with_name("helm")
PAGE = (DOCS / "kubernetes.md").read_text()


def _blocks(language: str, page: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", page, re.DOTALL | re.MULTILINE)


def commands(page: str, word: str = "kubectl apply -k") -> list[str]:
    """Returns the lines of the only shell block that has this word; by default, those that install a kustomization."""
    (block,) = [block for block in _blocks("sh", page) if word in block]
    return block.splitlines()


KUSTOMIZATION, DEPLOYMENT, PATCHES, *POLICIES, HELM_TEMPLATE, HELM_VALUES, HOST_NETWORK = _blocks("yaml", PAGE)
(README_KUSTOMIZATION,) = _blocks("yaml", README.read_text())
README_COMMANDS = commands(README.read_text())


def copy_components(folder: Path) -> None:
    """Runs the documented command that copies the components, with `folder` as the application's folder."""
    _, command = commands(PAGE, "docker push")
    subprocess.run(["sh", "-c", command.replace("../shop", '"$0"'), folder], cwd=ROOT, check=True)


def write_chart(folder: Path, template: str = HELM_TEMPLATE, values: str = HELM_VALUES) -> str:
    """Writes an application's Helm chart that uses the library chart as the manual says. Returns the chart's path."""
    shutil.copytree(HELM, folder / "charts" / "gossipcar")
    (folder / "Chart.yaml").write_text("apiVersion: v2\nname: shop\nversion: 1.0.0\n")
    (folder / "values.yaml").write_text(values)
    (folder / "templates").mkdir()
    (folder / "templates" / "deployment.yaml").write_text(template)
    return str(folder)
