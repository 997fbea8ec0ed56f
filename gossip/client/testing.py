"""Private nodes for the tests of applications that use Gossipcar.

With pytest, ask for the fixture `gossipcar`, which an installation provides. Elsewhere, use `running_node`. Both give a
node with an empty map:

    with running_node() as node:
        node.client.put("colour", "blue")
        assert my_application(node.url).colour == "blue"
"""

import os
import re
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from .client import Client

_PROGRAM = Path(__file__).parents[1] / "commands" / "leash.py"
_FLAGS = ("--client-host=127.0.0.1", "--client-port=0", "--peer-host=127.0.0.1", "--peer-port=0", "--gossip-interval=1")
"""Default flags of a test node: listen on loopback only, on ports that the system picks."""
_ENVIRONMENT = ("PATH", "LD_LIBRARY_PATH", "SYSTEMROOT")
"""The only environment variables that a test node inherits: Python may need them to start. All others are dropped, so
that the test's environment cannot change the node's settings."""
_START_SECONDS = 30.0


class PrivateNode(NamedTuple):
    """A node started for a test, which only this machine can reach: its URL, and a client for it."""

    url: str
    """The base URL of the node's HTTP API, to pass to the application under test."""
    client: Client


@contextmanager
def running_node(*flags: str) -> Iterator[PrivateNode]:
    """Starts a node without peers on free ports, and kills it at the end of the `with` block.

    `flags` are settings, such as `--max-store-bytes=1000000`. Settings in the environment are ignored. Raises
    RuntimeError if the node doesn't start.
    """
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
                url = _read_url(process)
                if url is None:
                    errors.seek(0)
                    raise RuntimeError(f"the node did not start: {errors.read().decode(errors='replace').strip()}")
                with Client(url) as client:
                    yield PrivateNode(url, client)
            finally:
                process.kill()


def _read_url(process: "subprocess.Popen[bytes]") -> str | None:
    """Returns the client URL from the first line that the node prints, or None if the node exits or times out first."""
    timer = threading.Timer(_START_SECONDS, process.kill)
    timer.start()
    try:
        assert process.stdout
        match = re.search(rb"http://\S+", process.stdout.readline())
        return match[0].decode() if match else None
    finally:
        timer.cancel()


try:
    import pytest
except ImportError:
    pass
else:

    @pytest.fixture
    def gossipcar() -> Iterator[PrivateNode]:
        """The pytest fixture: a private node with an empty map, which runs until the end of the test."""
        with running_node() as node:
            yield node
