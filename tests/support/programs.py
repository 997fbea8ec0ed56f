"""Helpers that find and run external programs, such as curl and Redis."""

import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.support.nodes import ROOT, wait_until
from tests.support.ports import free_ports


def program(name: str) -> str:
    """Returns the path of a program. Skips the test if this machine lacks it."""
    path = shutil.which(name) or shutil.which(name, path="/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin")
    if not path:
        pytest.skip(f"{name} is not installed")
    return path


def run(*command: str, given: bytes = b"", seconds: float = 60.0) -> bytes:
    """Runs a command with `given` as standard input, asserts that it succeeds, and returns its standard output."""
    done = subprocess.run(command, input=given, capture_output=True, timeout=seconds, check=False)
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout


def copy_web_programs(source: Path, folder: Path) -> Path:
    """Copies the web programs in `source` into `folder`, links the installed npm packages, and returns `folder`.

    Skips the test if the packages are not installed.
    """
    modules = ROOT / "tests/node_modules"
    if not modules.exists():
        pytest.skip("the npm packages are not installed: run `npm ci --prefix tests`")
    for path in source.iterdir():
        if path.suffix in (".html", ".js", ".json", ".ts"):
            shutil.copy(path, folder)
    (folder / "node_modules").symlink_to(modules)
    return folder


def is_listening(port: int) -> bool:
    """Returns whether a loopback port accepts connections."""
    with socket.socket() as probe:
        # If the kernel picks the closed port as the source port, the probe connects to itself.
        return probe.connect_ex(("127.0.0.1", port)) == 0 and probe.getsockname()[1] != port


@contextmanager
def server_process(command: list[str], port: int) -> Iterator[int]:
    """Runs a server program, and yields its process ID once it listens on the port."""
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            wait_until(lambda: is_listening(port), what=command[0])
            yield process.pid
        finally:
            process.kill()


@contextmanager
def redis_server(name: str = "redis-server") -> Iterator[int]:
    """Runs a Redis server without persistence, and yields its loopback port."""
    (port,) = free_ports(1)
    options = ["--bind", "127.0.0.1", "--port", str(port), "--save", "", "--appendonly", "no"]
    with TemporaryDirectory() as folder, server_process([program(name), *options, "--dir", folder], port):
        yield port


@contextmanager
def memcached_server() -> Iterator[int]:
    """Runs a memcached server, and yields its loopback port."""
    (port,) = free_ports(1)
    with server_process([program("memcached"), "-l", "127.0.0.1", "-p", str(port), "-u", "nobody"], port):
        yield port
