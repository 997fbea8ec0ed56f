"""The code of earlier releases, for tests of upgrades and downgrades."""

import importlib.util
import re
import shutil
import subprocess
import sys
from itertools import takewhile
from pathlib import Path
from types import ModuleType

import pytest

from tests.support.nodes import ROOT

RELEASES = {
    "0.2.0": "a989af45a558e35d37eaeacb27469d2c28a20997",
    "0.3.0-early": "94bb45eefc01426a0ddc7aceeeffa00b3215f333",
    "0.3.0": "d72afa135f86441daf2cec26b5fd97e693e45169",
    "0.4.0": "68b2d8b2e8b90016275ee4db0223fe9a20ebaf1e",
    "0.5.0": "ab8c14e1ec938df4a2a84ccf71e65af3930e791c",
    "0.6.0": "15c9269460689165c2e84ddc1ec204930b7f22dc",
    "0.7.0": "fbffb82b3220bac9a0bf8357ed99eeb42e15c87a",
    "0.8.0": "2d1a1a431eb58f0dfe35931e13e0aebc8f1e37ac",
    "0.9.0": "677105d248a61ad4ef5030807cb5ed3bd206a917",
    "0.10.0": "b9656e9bf2c8f7f54276813847a24999da5e543a",
    "0.11.0": "bc602b453005a0322306682ac0652647a53e951c",
    "0.12.0": "c2dd937b9aa51265a34da0357ea63d2021777447",
    "0.13.0": "4a35babd589e3a7495e6148ba8786fd4f428b3e8",
    "0.14.0": "033089d454d4c20504e486f84eac9df54b60393b",
}
"""The git commit of each earlier release, by version. Two different builds of 0.3.0 are in use, so both are listed."""


def releases_before(version: str | None) -> list[str]:
    """Returns the releases that are older than a version, oldest first; all for None. Text would put 0.10 first."""
    return [*takewhile(lambda release: release != version, RELEASES)]


def releases_to_test(config: pytest.Config, before: str | None = None) -> list[str]:
    """Returns the earlier releases, or those before a version: all with `--full`, and otherwise only the newest."""
    versions = releases_before(before)
    return versions if config.getoption("--full") else versions[-1:]


def write_release(version: str, folder: Path, *paths: str) -> None:
    """Extracts `paths` (by default all files) of a release from git into `folder`.

    Skips the test if that is impossible.
    """
    if not shutil.which("git") or not shutil.which("tar"):
        pytest.skip("an earlier release's code needs git and tar")
    command = ["git", "-C", str(ROOT), "archive", RELEASES[version], *paths]
    archive = subprocess.run(command, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip("this copy's history does not reach back to that release")
    subprocess.run(["tar", "-x", "-C", str(folder)], input=archive.stdout, check=True)


def check_out(version: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Returns a temporary folder with the source code of a release. Skips the test if git cannot provide it."""
    # All tests and workers of a run share the folder, so that the code is compiled only once.
    base = tmp_path_factory.getbasetemp()
    is_worker = base.name.startswith("popen-")  # not PYTEST_XDIST_WORKER, which a nested run inherits
    folder = (base.parent if is_worker else base) / f"release-{version}"
    if not folder.exists():
        draft = tmp_path_factory.mktemp("checkout")
        write_release(version, draft, "gossipcar.py", "gossip")
        try:
            draft.rename(folder)
        except OSError:  # another worker may have created the folder meanwhile
            if not folder.exists():
                raise
    return folder


def import_client(checkout: Path) -> ModuleType:
    """Returns the package `gossip.client` of another checkout, imported under a name of its own."""
    name = "client_of_" + re.sub(r"\W", "_", str(checkout))
    if name not in sys.modules:
        spec = importlib.util.spec_from_file_location(name, checkout / "gossip" / "client" / "__init__.py")
        sys.modules[name] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(sys.modules[name])
    return sys.modules[name]
