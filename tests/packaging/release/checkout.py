"""A copy of the project in which the scripts of `.ci` run, with fakes of the programs that use the network."""

import os
import shutil
import subprocess
from pathlib import Path

from tests.support.nodes import ROOT

VERSION = subprocess.run([ROOT / ".ci" / "version"], capture_output=True, text=True, check=True).stdout.strip()


class Checkout:
    """A folder with `.ci` and the files that its commands read."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder / "checkout"
        self._programs = folder / "programs"
        self._programs.mkdir()
        shutil.copytree(ROOT / ".ci", self.folder / ".ci")
        (self.folder / "gossip").mkdir()
        for name in ("gossip/__init__.py", "CHANGELOG.md", "requirements-image.txt", "k8s-deploy.yaml"):
            shutil.copy(ROOT / name, self.folder / name)

    def fake(self, program: str, script: str) -> None:
        """Replace a program by a shell script."""
        path = self._programs / program
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o755)

    def run(self, *command: str, **environ: str) -> subprocess.CompletedProcess[str]:
        environ = {"PATH": f"{self._programs}:{os.environ['PATH']}", "HOME": str(self.folder), **environ}
        return subprocess.run(command, cwd=self.folder, env=environ, capture_output=True, text=True, timeout=30)

    def commit(self, tag: str) -> None:
        """Make the folder a Git repository with one commit, and tag it."""
        author = ["-c", "user.name=somebody", "-c", "user.email=somebody@localhost"]
        for arguments in (["init", "-q"], ["add", "."], [*author, "commit", "-qm", "Commit"], ["tag", tag]):
            assert self.run("git", *arguments).returncode == 0
