"""Runs Django's own tests of cache backends against a node."""

import re
import subprocess
import sys
from pathlib import Path

import django

from tests.support.programs import run


def run_django_tests(folder: Path, settings: str, *labels: str) -> int:
    """Runs Django's own tests with these settings, asserts that they pass, and returns how many ran.

    The tests come from Django's source archive, because its wheel lacks them. Some wait for values to expire.
    """
    wanted = ("--no-deps", "--no-binary=django", f"--dest={folder}", f"django=={django.__version__}")
    run(sys.executable, "-m", "pip", "download", "-q", *wanted, seconds=300)
    (archive,) = folder.glob("*.tar.gz")
    run("tar", "-xzf", str(archive), f"--directory={folder}")
    (tests,) = folder.glob("*/tests")
    # Since 6.1, one test reads CLIENT INFO, which a node doesn't have. Django's backend itself never sends it.
    cache_tests = tests / "cache/tests.py"
    cache_tests.write_text(cache_tests.read_text().replace("def test_client_driver_info(", "def left_out("))
    (tests / "test_gossipcar.py").write_text(settings)
    command = [sys.executable, "runtests.py", "--settings=test_gossipcar", "--parallel=1", *labels]
    done = subprocess.run(command, cwd=tests, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stderr
    (count,) = re.findall(r"^Ran (\d+) tests", done.stderr, re.MULTILINE)
    return int(count)
