"""The code of earlier releases, for tests of upgrades and downgrades."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.nodes import ROOT

RELEASES = {
    "0.2.0": "a989af45a558e35d37eaeacb27469d2c28a20997",
    "0.3.0-early": "94bb45eefc01426a0ddc7aceeeffa00b3215f333",
    "0.3.0": "d72afa135f86441daf2cec26b5fd97e693e45169",
    "0.4.0": "68b2d8b2e8b90016275ee4db0223fe9a20ebaf1e",
    "0.5.0": "ab8c14e1ec938df4a2a84ccf71e65af3930e791c",
}
"""The commits of earlier releases. People run two builds of 0.3.0."""


def releases_to_test(config: pytest.Config) -> list[str]:
    """Return all earlier releases for the full run, and otherwise the oldest and the newest."""
    oldest, *_, newest = RELEASES
    return [*RELEASES] if config.getoption("--full") else [oldest, newest]


def write_release(version: str, folder: Path, *paths: str) -> None:
    """Write the files of a release to a folder, by default all. Skip the test if that is impossible."""
    if not shutil.which("git") or not shutil.which("tar"):
        pytest.skip("unavoidable: an earlier release's code needs git and tar")
    command = ["git", "-C", str(ROOT), "archive", RELEASES[version], *paths]
    archive = subprocess.run(command, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip("unavoidable: this copy's history does not reach back to that release")
    subprocess.run(["tar", "-x", "-C", str(folder)], input=archive.stdout, check=True)


def check_out(version: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with the program of a release. Skip the test if that is impossible."""
    folder = tmp_path_factory.mktemp("release")
    write_release(version, folder, "gossipcar.py", "gossip")
    return folder
