"""The files and commands that the README and docs/kubernetes.md print, for tests that use them unchanged."""

import re
import shutil
import subprocess
from pathlib import Path

from gossip import __version__
from tests.packaging.docs.markdown import DOCS, README
from tests.packaging.manifests.manifest import KUSTOMIZE

REPOSITORY = "https://github.com/OWNER/gossipcar//"
HELM = KUSTOMIZE.with_name("helm")
PAGE = (DOCS / "kubernetes.md").read_text()


def _blocks(language: str, page: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", page, re.DOTALL | re.MULTILINE)


def commands(page: str) -> list[str]:
    """Returns the commands with which a page installs its kustomization."""
    (block,) = [block for block in _blocks("sh", page) if "kubectl apply -k" in block]
    return block.splitlines()


KUSTOMIZATION, DEPLOYMENT, PATCHES, *POLICIES, HELM_TEMPLATE, HELM_VALUES, HOST_NETWORK = _blocks("yaml", PAGE)
(README_KUSTOMIZATION,) = _blocks("yaml", README.read_text())
README_COMMANDS = commands(README.read_text())


def local_repository(folder: Path, owner: str) -> dict[str, str]:
    """Creates a git repository with `deploy/kustomize` at this version's tag.

    Returns the environment variables that make git fetch from that repository instead of the owner's on GitHub.
    """
    shutil.copytree(KUSTOMIZE, folder / "deploy" / "kustomize")
    for command in ("init -q", "add .", "-c user.name=a -c user.email=a@b commit -qm a", f"tag v{__version__}"):
        subprocess.run(["git", "-C", str(folder), *command.split()], check=True)
    return {
        "GIT_ALLOW_PROTOCOL": "file",
        "GIT_CONFIG_COUNT": "1",
        "GIT_CONFIG_KEY_0": f"url.file://{folder}.insteadOf",
        "GIT_CONFIG_VALUE_0": f"https://github.com/{owner}/gossipcar",
    }


def write_chart(folder: Path, template: str = HELM_TEMPLATE, values: str = HELM_VALUES) -> str:
    """Writes an application's Helm chart that uses the library chart as the manual says. Returns the chart's path."""
    shutil.copytree(HELM, folder / "charts" / "gossipcar")
    (folder / "Chart.yaml").write_text("apiVersion: v2\nname: shop\nversion: 1.0.0\n")
    (folder / "values.yaml").write_text(values)
    (folder / "templates").mkdir()
    (folder / "templates" / "deployment.yaml").write_text(template)
    return str(folder)
