"""Private nodes for the tests of applications that use Gossipcar.

With pytest, ask for the fixture `gossipcar`, which an installation provides. Elsewhere, use `running_node`. Both give a
node with an empty map:

    with running_node() as node:
        node.client.put("colour", "blue")
        assert my_application(node.url).colour == "blue"

The fixture `gossipcar_cluster` and `running_cluster` give several nodes that share a map, like the pods of a
Deployment. Only the fixtures also redirect the clients that have no explicit URL.
"""

import os
import re
import subprocess
import sys
import tempfile
import threading
import time
import uuid
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from .client import Client
from .ports import free_ports
from .redirects import redirected

_PROGRAM = Path(__file__).parents[1] / "cli" / "leash.py"
_FLAGS = (
    "--client-host=127.0.0.1",
    "--client-port=0",
    "--peer-host=127.0.0.1",
    "--peer-port=0",
    "--redis-port=0",
    "--gossip-interval=1",
)
"""Default flags of a test node: listen on loopback only, on ports that the system picks."""
_ENVIRONMENT = ("PATH", "LD_LIBRARY_PATH", "SYSTEMROOT")
"""The only environment variables that a test node inherits: Python may need them to start. All others are dropped, so
that the test's environment cannot change the node's settings."""
_START_SECONDS = 30.0


class _UrlAndClient(NamedTuple):
    url: str
    """The base URL of the node's HTTP API, to pass to the application under test."""
    client: Client


class PrivateNode(_UrlAndClient):
    """A node started for a test, which only this machine can reach. It is the named tuple `(url, client)`."""

    # Not a field of the tuple, because tests unpack the tuple into two names.
    redis_url: str = ""
    """The URL of the node's Redis port, for the application's REDIS_URL; empty if a flag has turned the port off."""

    def __new__(cls, url: str, client: Client, *, redis_url: str = "") -> PrivateNode:
        self = super().__new__(cls, url, client)
        self.redis_url = redis_url
        return self


@contextmanager
def running_node(*flags: str) -> Iterator[PrivateNode]:
    """Starts a node without peers on free ports, and kills it at the end of the `with` block.

    `flags` are settings, such as `--max-store-bytes=1000000`. Settings in the environment are ignored. Raises
    RuntimeError if the node doesn't start.
    """
    with _running_process(*flags) as urls, Client(urls["clients"]) as client:
        yield PrivateNode(urls["clients"], client, redis_url=urls.get("redis", ""))


@contextmanager
def running_cluster(*flags: str, size: int = 3) -> Iterator[list[PrivateNode]]:
    """Starts `size` nodes that share one map, and kills them at the end of the `with` block.

    `flags` are settings for each node, such as `--redis-wait=majority`. Settings in the environment are ignored. Raises
    RuntimeError if a node doesn't start, or if the nodes don't find each other.
    """
    ports = free_ports(size)
    peers = ",".join(f"127.0.0.1:{port}" for port in ports)
    # The name is unique, so that a node of another test that gets one of these ports later cannot join.
    shared = (f"--peers={peers}", f"--cluster-name=test-{uuid.uuid4().hex}", *flags)
    with ExitStack() as stack:
        nodes = [stack.enter_context(running_node(f"--peer-port={port}", *shared)) for port in ports]
        _wait_until_in_sync(nodes)
        yield nodes


@contextmanager
def _running_process(*flags: str) -> Iterator[dict[str, str]]:
    """Runs a node's process for a `with` block. Yields its URLs by the name of the port, such as `clients`."""
    with tempfile.TemporaryFile() as errors:
        process = subprocess.Popen(  # noqa: S603
            [sys.executable, str(_PROGRAM), *_FLAGS, *flags],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=errors,
            env={name: os.environ[name] for name in _ENVIRONMENT if name in os.environ},
        )
        with process:
            try:
                urls = _read_urls(process)
                if not urls:
                    errors.seek(0)
                    raise RuntimeError(f"the node did not start: {errors.read().decode(errors='replace').strip()}")
                yield urls
            finally:
                process.kill()


def _read_urls(process: subprocess.Popen[bytes]) -> dict[str, str]:
    """Returns the URLs that a starting node prints, by the name of the port; none if it exits or times out first."""
    timer = threading.Timer(_START_SECONDS, process.kill)
    timer.start()
    try:
        assert process.stdout
        # The node prints all its URLs in one write, so one read gets them all.
        printed = os.read(process.stdout.fileno(), 65_536).decode()
        return dict(re.findall(r"(\w+) at (\w+://\S+)", printed))
    finally:
        timer.cancel()


def _wait_until_in_sync(nodes: Sequence[PrivateNode]) -> None:
    """Blocks until each node is ready and has synced with all others. Raises RuntimeError.

    Only then does `wait=all` reach all nodes: it skips a node that still copies the map, even an empty one.
    """
    deadline = time.monotonic() + _START_SECONDS
    for node in nodes:
        with Client(node.url, timeout=_START_SECONDS) as client:
            while client.stats()["notReadyBecause"] or client.peers()["agreeing"] < len(nodes) - 1:
                if time.monotonic() > deadline:
                    raise RuntimeError(f"the nodes did not find each other within {_START_SECONDS:g} s")
                time.sleep(0.02)


try:
    import pytest
except ImportError:
    pass
else:

    @pytest.fixture
    def gossipcar() -> Iterator[PrivateNode]:
        """The pytest fixture: a private node with an empty map, which runs until the end of the test.

        Meanwhile, GOSSIPCAR_URL names the node, and each client without an explicit URL reaches it. An open `follow`
        moves to the node within about 3 s, so poll for its values. Give other libraries `url` or `redis_url`.
        """
        with running_node() as node, _as_default(node):
            yield node

    @pytest.fixture
    def gossipcar_cluster() -> Iterator[list[PrivateNode]]:
        """The pytest fixture for several pods: three private nodes that share an empty map until the test ends.

        Meanwhile, GOSSIPCAR_URL names the first node, and each client without an explicit URL reaches it.
        """
        with running_cluster() as nodes, _as_default(nodes[0]):
            yield nodes

    @contextmanager
    def _as_default(node: PrivateNode) -> Iterator[None]:
        """Sends the clients without an explicit URL to a node, in this process and in new subprocesses."""
        # Not the fixture `monkeypatch`, whose changes a test may undo.
        with redirected(node.url), pytest.MonkeyPatch.context() as patch:
            patch.setenv("GOSSIPCAR_URL", node.url)
            yield

    @pytest.fixture(autouse=True)
    def _gossipcar_first(request: pytest.FixtureRequest) -> None:
        """Starts a test's private nodes before its other fixtures, whose setup and cleanup may use a client, too."""
        for name in ("gossipcar", "gossipcar_cluster"):  # with both, clients reach the cluster
            if name in request.fixturenames and _is_ours(name, request):
                request.getfixturevalue(name)

    def _is_ours(name: str, request: pytest.FixtureRequest) -> bool:
        """Returns False if the application has its own fixture of this name, which must keep its place in the order."""
        try:  # pytest has no public way to ask
            return bool(request.node._fixtureinfo.name2fixturedefs[name][-1].func.__module__ == __name__)
        except AttributeError, LookupError:
            return False
