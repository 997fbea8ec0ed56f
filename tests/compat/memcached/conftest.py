"""Fixtures: a node with a memcached port, a real memcached server, and the npm packages that the tests need."""

import shutil
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from gossip.client.ports import free_ports
from tests.support.nodes import RunningNode, wait_until
from tests.support.programs import program, run


@pytest.fixture(scope="module")
def node() -> Iterator[RunningNode]:
    with RunningNode("--memcached-port=0") as running:
        yield running
        assert "Traceback" not in running.log


@pytest.fixture(scope="module")
def memcached_port() -> Iterator[int]:
    (port,) = free_ports(1)
    server = subprocess.Popen([program("memcached"), "-l", "127.0.0.1", "-p", str(port), "-u", "nobody"])
    try:
        wait_until(lambda: not socket.socket().connect_ex(("127.0.0.1", port)), what="memcached")
        yield port
    finally:
        server.terminate()
        server.wait()


@pytest.fixture(scope="session")
def packages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder in which Node.js programs find the npm packages."""
    folder = tmp_path_factory.mktemp("npm")
    shutil.copy(Path(__file__).with_name("package.json"), folder)
    run(program("npm"), "install", "--silent", "--no-audit", "--no-fund", f"--prefix={folder}", seconds=300)
    return folder
