"""The code uses no name that Windows or macOS lack, except where it first checks that the name exists."""

import os
import re
import subprocess
import sys

import pytest

from tests.support.nodes import ROOT

GUARDED = {
    "gossip/client/async_client.py": {"poll", "POLLIN"},
    "gossip/net/capacity.py": {"TCP_DEFER_ACCEPT"},
    "gossip/net/limits.py": {"getrlimit", "setrlimit", "RLIMIT_NOFILE", "RLIM_INFINITY"},
    "gossip/net/polling.py": {"epoll", "EPOLLOUT"},
    "gossip/observability/metrics.py": {"sysconf"},  # only after /proc has been read
    "gossip/sync/wire/sockets.py": {"poll", "POLLIN", "POLLOUT"},
    "tests/unit/observability/test_output.py": {"set_blocking"},
}


@pytest.mark.release
@pytest.mark.parametrize("platform", ["win32", "darwin"])
def test_node_commands_and_quick_tests_use_only_names_that_the_platform_has(platform: str) -> None:
    # The names in question are the standard library's. Other packages and a cache would take 40 % of the time.
    mypy = [sys.executable, "-m", "mypy", f"--platform={platform}", "--no-site-packages", f"--cache-dir={os.devnull}"]
    paths = "gossipcar.py", "gossip", "tests/conftest.py", "tests/smoke", "tests/unit"
    report = subprocess.run([*mypy, *paths], cwd=ROOT, capture_output=True, text=True, check=False).stdout
    lacking = re.findall(r'^(\S+):\d+: error: (?:Module(?: "\w+")?|"socket") has no attribute "(\w+)"', report, re.M)
    assert ("gossip/net/polling.py", "epoll") in lacking, report[-1000:]
    assert {(path, name) for path, name in lacking if name not in GUARDED.get(path, ())} == set()
