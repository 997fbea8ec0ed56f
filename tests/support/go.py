"""Runs Go with the same flags in all tests, so that they reuse each other's compiled packages."""

import fcntl
import os
import subprocess
from pathlib import Path

from tests.support.programs import program

GO_VARIABLES = {"CGO_ENABLED": "0", "GOFLAGS": os.environ.get("GOFLAGS", "") + " '-gcflags=all=-N -l -dwarf=false'"}
"""Without optimizations and debug information, a build takes half of the CPU time."""

_TIMEOUT_SECONDS = 900
"""The first build downloads the libraries."""


def run_go(*arguments: str, folder: Path | None = None) -> None:
    """Runs `go` in the folder, and asserts that it succeeds."""
    command, environ = [program("go"), *arguments], os.environ | GO_VARIABLES
    with Path(__file__).open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # builds that run at once would each compile the packages that they share
        done = subprocess.run(
            command, cwd=folder, env=environ, capture_output=True, text=True, timeout=_TIMEOUT_SECONDS
        )
    assert done.returncode == 0, done.stdout + done.stderr
