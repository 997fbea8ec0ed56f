"""The wheel has the package and nothing else, and works once it is installed."""

import os
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from tests.packaging.docs.markdown import examples
from tests.packaging.release.checkout import VERSION
from tests.support.nodes import ROOT, RunningNode

APPLICATION_TEST = """
def test_application(gossipcar) -> None:
    gossipcar.client.put("colour", "blue")
    assert gossipcar.client.get("colour") == b"blue"
"""


@pytest.fixture(scope="module")
def packages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("packages")
    subprocess.run([ROOT / ".ci" / "package", folder], check=True, timeout=300)
    return folder


def test_wheel_has_the_files_of_the_package_only(packages: Path) -> None:
    assert (packages / f"gossipcar-{VERSION}.tar.gz").exists()
    with zipfile.ZipFile(packages / f"gossipcar-{VERSION}-py3-none-any.whl") as wheel:
        names = [name for name in wheel.namelist() if ".dist-info/" not in name]
    tracked = subprocess.run(["git", "ls-files", "gossip"], cwd=ROOT, capture_output=True, text=True, check=True)
    assert sorted(names) == sorted(tracked.stdout.split())


def test_installed_package_has_the_command_and_the_fixture(packages: Path, tmp_path: Path) -> None:
    # Installing pip itself, and compiling all packages, would take longer than the rest of the test.
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path / "venv"], check=True)
    python = tmp_path / "venv" / "bin" / "python"
    wheel = packages / f"gossipcar-{VERSION}-py3-none-any.whl"
    install = [sys.executable, "-m", "pip", "--python", python, "install", "-q", "--no-compile"]
    subprocess.run([*install, f"{wheel}[dns]", "pytest"], check=True, timeout=300)
    command = python.with_name("gossipcar")
    assert subprocess.check_output([command, "--version"], text=True) == f"gossipcar {VERSION}\n"
    demo = subprocess.run([command, "demo", "--nodes=2", "--seconds=3"], cwd=tmp_path, capture_output=True, text=True)
    assert (demo.returncode, demo.stderr) == (0, "")
    (tmp_path / "test_application.py").write_text(APPLICATION_TEST)
    tests = subprocess.run([python, "-m", "pytest", "-q"], cwd=tmp_path, capture_output=True, text=True)
    assert "1 passed" in tests.stdout, tests.stdout


def test_readme_installs_the_command_the_client_and_lupa(tmp_path: Path) -> None:
    subprocess.run(["git", "clone", "-q", ROOT, tmp_path], check=True)
    steps = [example for example in examples() if ".venv/" in example.command and "pytest" not in example.command]
    assert len(steps) == 3
    with RunningNode() as node:
        assert [node.put("a", b"1"), node.put("b", b"2")] == [201, 201]
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        environ = {**os.environ, "PATH": path, "GOSSIPCAR_URL": node.url}
        for step in steps:
            printed = subprocess.check_output(["bash", "-c", step.command], cwd=tmp_path, env=environ, text=True)
            assert step.matches(printed), printed
    run_lua = "from lupa.lua51 import LuaRuntime; print(LuaRuntime().eval('1 + 1'))"
    assert subprocess.check_output([tmp_path / ".venv/bin/python", "-c", run_lua], text=True) == "2\n"
