"""A Docker engine for tests, with its own network namespace and all its files in one folder."""

import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from tests.packaging.image import base_image
from tests.support.nodes import ROOT, wait_until

_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
"""The distribution's client fits its engine. Another client earlier on PATH may not."""

# Files that the engine and containerd write outside the folder go to temporary file systems.
# Without /etc/docker the engine's flags are its only settings. There is no way out of its network, so it needs no NAT.
# For unknown names the engine asks a DNS server in its network, which a test may run.
_START = """
mount -t tmpfs tmpfs /run && mount -t tmpfs tmpfs /opt && mkdir /run/etc /run/work &&
mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/work overlay /etc && rm -rf /etc/docker &&
ip link set lo up && ip address add "$1/32" dev lo &&
exec dockerd --data-root "$0/data" --exec-root "$0/exec" --pidfile "$0/pid" -H "unix://$0/socket" --dns "$1" \\
    --iptables=false
"""

DNS_ADDRESS = "10.99.0.53"
"""The address of the containers' DNS server in the engine's network. A test may run one there."""


def engine_or_skip() -> None:
    """Skip the test if it cannot run a Docker engine, or lacks the Python for the base image."""
    if not all(shutil.which(program, path=_PATH) for program in ("dockerd", "docker")):
        pytest.skip("there is no Docker engine with a client (Debian: apt-get install docker.io)")
    if os.geteuid() != 0:
        pytest.skip("a Docker engine needs root")
    missing = [tool for tool in ("curl", "ip", "nsenter", "setpriv", "unshare") if not shutil.which(tool, path=_PATH)]
    if missing:
        pytest.skip(f"{' and '.join(missing)} not installed (Debian: apt-get install curl iproute2 util-linux)")
    base_image.interpreter()


class Engine:
    """A running engine. A context manager: leaving it removes all containers and files."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._log = folder / "log"
        self._environ = {"PATH": _PATH, "HOME": str(folder), "DOCKER_HOST": f"unix://{folder}/socket"}

    def __enter__(self) -> Engine:
        isolated = ["setpriv", "--pdeathsig=TERM", "unshare", "--net", "--mount"]
        with self._log.open("wb") as log:
            # Each program replaces itself by the next, so this process becomes the engine.
            self._process = subprocess.Popen(
                [*isolated, "sh", "-c", _START, str(self._folder), DNS_ADDRESS],
                env=self._environ,
                stdout=log,
                stderr=log,
            )
        try:
            wait_until(self._is_up_or_ended, 30, "start of the Docker engine")
            assert self._process.poll() is None, f"the engine ended: {self._log.read_text()}"
        except BaseException:
            self._end()
            raise
        return self

    def __exit__(self, *error: object) -> None:
        try:
            if containers := self.attempt("docker ps -aq").stdout.split():
                self.attempt(f"docker rm -f {' '.join(containers)}")
        finally:
            self._end()

    def _is_up_or_ended(self) -> bool:
        return self._process.poll() is not None or self.attempt("docker version").returncode == 0

    def _end(self) -> None:
        self._process.send_signal(signal.SIGTERM)
        try:
            self._process.wait(30)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        shutil.rmtree(self._folder)

    @property
    def inside(self) -> list[str]:
        """The words that run a command in the engine's network when put before it."""
        return ["nsenter", "--net", f"--target={self._process.pid}"]

    def attempt(self, command: str, **environ: str) -> subprocess.CompletedProcess[str]:
        """Run a shell command in the project's folder and the engine's network."""
        return subprocess.run(
            [*self.inside, "bash", "-c", command],
            cwd=ROOT,
            env={**self._environ, **environ},
            capture_output=True,
            text=True,
            timeout=300,
        )

    def run(self, command: str, **environ: str) -> str:
        """Run a shell command as `attempt` does, and return its output. It must succeed."""
        result = self.attempt(command, **environ)
        assert result.returncode == 0, f"{command}: {result.stdout}{result.stderr}"
        return result.stdout

    def import_base(self, checkout: Path = ROOT) -> None:
        """Import the replacement of the base image under the name that a checkout's Dockerfile uses."""
        tag = base_image.tag(checkout)
        command = ["docker", "import", "-c", f"ENV LD_LIBRARY_PATH={base_image.LIBRARIES}", "-", tag]
        importing = subprocess.Popen(command, env=self._environ, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
        with importing:
            assert importing.stdin
            base_image.write(importing.stdin, checkout)
        assert importing.returncode == 0
