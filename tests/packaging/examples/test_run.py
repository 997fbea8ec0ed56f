"""`examples/run.py` works without the signals and process groups that Windows lacks."""

import os
import signal
import subprocess
import sys

import pytest

from tests.support.nodes import ROOT, wait_until
from tests.support.ports import free_ports
from tests.support.programs import is_listening

TASKKILL = """#!/bin/sh
# Stands in for the program of Windows, and knows only the form that kills a process with its descendants.
[ "$1 $2 $3" = "/F /T /PID" ] || exit 1
tree() {
    echo "$1"
    for child in $(grep -ls "^PPid:.$1$" /proc/[0-9]*/status | cut -d/ -f3); do tree "$child"; done
}
kill -KILL $(tree "$4")
"""


@pytest.fixture
def environ(tmp_path):
    """The environment of an imitation of Windows, in which PORT is the first of four free ports."""
    (tmp_path / "taskkill").write_text(TASKKILL)
    (tmp_path / "taskkill").chmod(0o755)
    ports = free_ports(7)
    return {
        "PATH": f"{tmp_path}:{os.environ['PATH']}",
        "PORT": str(next(port for port in ports if {*range(port, port + 4)} <= {*ports})),
        "PYTHONPATH": str(ROOT / "tests/support/like_windows"),
        "LIKE_WINDOWS_LOG": str(tmp_path / "log"),
    }


def test_ctrl_c_ends_the_nodes_and_the_child_of_the_command(environ, tmp_path):
    port = int(environ["PORT"])
    parent = sys.executable, "-c", "import subprocess, sys; subprocess.run(sys.argv[1:])"  # like `go run`
    child = sys.executable, "-m", "http.server", "--bind=127.0.0.1", str(port)
    command = sys.executable, ROOT / "examples/run.py", *parent, *child
    with subprocess.Popen(command, cwd=tmp_path, env=environ, stdin=subprocess.PIPE) as process:
        try:
            wait_until(lambda: process.poll() is not None or is_listening(port), 120, "the child")
            assert all(map(is_listening, range(port, port + 4)))
            process.send_signal(signal.SIGINT)
            assert process.wait(60) == 0
        finally:
            process.terminate()
    wait_until(lambda: not any(map(is_listening, range(port, port + 4))), what="the end of child and nodes")
    assert "run.py" in (tmp_path / "log").read_text()  # the imitation was active


def test_exit_status_is_that_of_the_command(environ):
    command = sys.executable, ROOT / "examples/run.py", sys.executable, "-c", "raise SystemExit(7)"
    result = subprocess.run(command, env=environ, input="", capture_output=True, text=True, timeout=120)
    assert (result.returncode, result.stderr) == (7, "")
