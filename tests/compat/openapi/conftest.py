"""The npm packages that the tests need, installed once."""

import shutil
from pathlib import Path

import pytest

from tests.support.programs import program, run

FOLDER = Path(__file__).parent


@pytest.fixture(scope="session")
def packages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the programs of this one, in which they find their packages."""
    folder = tmp_path_factory.mktemp("npm")
    for path in FOLDER.iterdir():
        if path.suffix in (".html", ".js", ".json", ".ts"):
            shutil.copy(path, folder)
    run(program("npm"), "install", "--silent", "--no-audit", "--no-fund", f"--prefix={folder}", seconds=300)
    return folder
