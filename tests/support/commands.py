"""Helpers that run `gossipcar.py COMMAND` for tests, in this process or in a subprocess."""

import io
import os
import re
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from typing import NamedTuple
from unittest.mock import patch

from gossip.cli import main
from tests.support.nodes import ROOT

COMMAND = [sys.executable, str(ROOT / "gossipcar.py")]


def run(arguments: Sequence[str | bytes], environ: Mapping[str, str]) -> tuple[int, bytes, str]:
    """Runs a command in this process, which is faster than a subprocess. Returns (exit status, stdout, stderr)."""
    output, errors = io.TextIOWrapper(io.BytesIO()), io.StringIO()
    with (
        patch.dict(os.environ, environ, clear=True),
        patch("sys.argv", ["gossipcar.py", *map(os.fsdecode, arguments)]),
        redirect_stdout(output),
        redirect_stderr(errors),
    ):
        try:
            status = main.main()
        except SystemExit as ended:
            # argparse raises SystemExit after it has printed --help.
            status = int(ended.code or 0)
    return status, output.buffer.getvalue(), errors.getvalue()


def run_command(url: str, *arguments: str | bytes, stdin: bytes = b"") -> tuple[int, bytes, str]:
    """Runs a command against the node at `url`, in a subprocess only if it needs `stdin`.

    Returns (exit status, stdout, stderr).
    """
    environ = {"GOSSIPCAR_URL": url}
    if not stdin:
        return run(arguments, environ)
    process = subprocess.run([*COMMAND, *arguments], env=environ, input=stdin, capture_output=True, timeout=20)
    return process.returncode, process.stdout, process.stderr.decode()


@contextmanager
def started_command(*arguments: str) -> Iterator[subprocess.Popen[bytes]]:
    """Starts a command, and kills it at the end of the `with` block."""
    process = subprocess.Popen([*COMMAND, *arguments], stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    try:
        yield process
    finally:
        process.kill()
        process.communicate()


class DoctorReport(NamedTuple):
    """The result of `gossipcar doctor`: its exit status, the lines of its standard output, and its standard error."""

    status: int
    lines: list[str]
    errors: str

    def about(self, subject: str) -> list[str]:
        """Returns the output lines about `subject`, with runs of spaces collapsed, such as "ok names: ..."."""
        return [re.sub(" +", " ", line) for line in self.lines if line[9:].startswith(f"{subject}: ")]


def doctor(*flags: str, **environ: str) -> DoctorReport:
    """Runs the doctor, by default for a node without peers that takes any free ports."""
    status, output, errors = run(["doctor", "--client-port=0", "--peer-port=0", *flags], environ)
    return DoctorReport(status, output.decode().splitlines(), errors)


def doctor_process(command: Sequence[str], environ: Mapping[str, str]) -> DoctorReport:
    """Runs the doctor in a subprocess with the given command line and environment, and returns its report."""
    process = subprocess.run(command, env=environ, capture_output=True, text=True, timeout=30, check=False)
    return DoctorReport(process.returncode, process.stdout.splitlines(), process.stderr)
