"""Helpers that find and run external programs, such as curl, which tests use as clients."""

import shutil
import subprocess

import pytest


def program(name: str) -> str:
    """Returns the path of a program. Skips the test if this machine lacks it."""
    path = shutil.which(name, path="/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin") or shutil.which(name)
    if not path:
        pytest.skip(f"unavoidable: this machine has no {name}")
    return path


def run(*command: str, given: bytes = b"", seconds: float = 60.0) -> bytes:
    """Runs a command with `given` as standard input, asserts that it succeeds, and returns its standard output."""
    done = subprocess.run(command, input=given, capture_output=True, timeout=seconds, check=False)
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout
