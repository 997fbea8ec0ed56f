"""The code uses no name that Windows or macOS lack, except where it first checks that the name exists."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.nodes import ROOT

GUARDED = {
    "examples/run.py": {"SIGKILL"},  # only with `os.killpg`
    "gossip/client/async_client.py": {"poll", "POLLIN"},
    "gossip/net/limits.py": {"getrlimit", "setrlimit", "RLIMIT_NOFILE", "RLIM_INFINITY"},
    "gossip/observability/metrics.py": {"sysconf"},  # only after /proc has been read
    "tests/unit/net/test_listen.py": {"SO_REUSEPORT"},  # only if `platform.system()` is Linux
    "tests/unit/observability/test_output.py": {"set_blocking"},
}


@pytest.mark.parametrize("platform", ["win32", "darwin"])
def test_node_examples_and_quick_tests_use_only_names_that_the_platform_has(platform: str, tmp_path: Path) -> None:
    canary = tmp_path / "canary.py"  # shows that the search finds such names
    canary.write_text("import select\nselect.epoll")
    # The names in question are the standard library's. Other packages and a cache would take 40 % of the time.
    mypy = [sys.executable, "-m", "mypy", f"--platform={platform}", "--no-site-packages", f"--cache-dir={os.devnull}"]
    paths = "gossipcar.py", "gossip", "examples", "tests/conftest.py", "tests/smoke", "tests/unit", canary
    report = subprocess.run([*mypy, *paths], cwd=ROOT, capture_output=True, text=True, check=False).stdout
    lacking = re.findall(r'^(\S+):\d+: error: (?:Module(?: "\w+")?|"socket") has no attribute "(\w+)"', report, re.M)
    unguarded = {(Path(path).name, name) for path, name in lacking if name not in GUARDED.get(path, ())}
    assert unguarded == {("canary.py", "epoll")}, report[-1000:]


def test_type_check_of_make_check_passes_on_macos() -> None:
    mypy = [sys.executable, "-m", "mypy", "--platform=darwin", f"--cache-dir={os.devnull}"]
    result = subprocess.run(mypy, cwd=ROOT, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
