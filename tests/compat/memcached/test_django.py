"""Django's own tests of its cache backend."""

import re
import subprocess
import sys
from pathlib import Path

import django

from tests.support.nodes import RunningNode
from tests.support.programs import run

SETTINGS = """
from test_sqlite import *
CACHES = {{
    "default": {{
        "BACKEND": "django.core.cache.backends.memcached.PyMemcacheCache",
        "LOCATION": "127.0.0.1:{port}",
    }}
}}
"""


def run_django_tests(folder: Path, settings: str, *labels: str) -> int:
    """Runs Django's own tests with these settings, asserts that they pass, and returns how many ran.

    The tests come from Django's source archive, because its wheel lacks them. Some wait for values to expire.
    """
    wanted = ("--no-deps", "--no-binary=django", f"--dest={folder}", f"django=={django.__version__}")
    run(sys.executable, "-m", "pip", "download", "-q", *wanted, seconds=300)
    (archive,) = folder.glob("*.tar.gz")
    run("tar", "-xzf", str(archive), f"--directory={folder}")
    (tests,) = folder.glob("*/tests")
    (tests / "test_gossipcar.py").write_text(settings)
    command = [sys.executable, "runtests.py", "--settings=test_gossipcar", "--parallel=1", *labels]
    done = subprocess.run(command, cwd=tests, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stderr
    (count,) = re.findall(r"^Ran (\d+) tests", done.stderr, re.MULTILINE)
    return int(count)


def test_cache_tests_of_django_pass(node: RunningNode, tmp_path: Path) -> None:
    settings = SETTINGS.format(port=node.memcached_port)
    assert run_django_tests(tmp_path, settings, "cache.tests.PyMemcacheCacheTests") > 50
