"""The demo's nodes: processes on loopback ports that never outlive the demo.

The demo kills its nodes when it exits. If the demo itself is killed, `leash.py` stops the nodes.
"""

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import IO

from gossip.client import Client, GossipcarError
from gossip.client.ports import free_ports

STARTING, UP, KILLED, ENDED = "starting", "up", "killed", "ended"
"""States of a demo node. KILLED means killed by the demo; ENDED means that the process exited."""

GREETING = "greeting"
"""The key that the demo invites the user to write, and whose value it shows for each node."""

_LOOPBACK = "127.0.0.1"

_TIMEOUT_SECONDS = 1.0
"""Timeout, in seconds, of the demo's requests to a node. A node that takes longer is shown as "silent"."""

_PEERS_SECONDS = 1.0
"""Seconds between two requests for a node's `/peers` report. It changes about that often, and is long in a large
demo."""

_WITHOUT_CREDENTIALS = [
    f"--{name}="
    for name in ("client-token-file", "peer-secret-file", "peer-tls-cert", "peer-tls-key", "peer-tls-ca", "health-port")
]
"""Empty flags that turn off tokens, secrets and TLS, even if the environment sets them. The demo's nodes listen on
loopback only, and the demo has no credentials."""

_PROGRAM = Path(__file__).parents[1] / "leash.py"


def _anonymous_file() -> IO[bytes]:
    """Returns an empty file without a name, also in a read-only container, where only shared memory is writable."""
    try:
        return tempfile.TemporaryFile(buffering=0)
    except FileNotFoundError:
        return tempfile.TemporaryFile(buffering=0, dir="/dev/shm")


class DemoNode:
    """A node that can be killed and started again. It keeps its ports, so that its peers find it."""

    def __init__(self, number: int, ports: Sequence[int], peers: str, cluster: str) -> None:
        """Prepares a demo node without starting it. `number` identifies it to the user.

        `ports` are its HTTP, memcached, Redis and peer ports, in that order. `peers` lists the peer addresses, and
        `cluster` is the cluster's name.
        """
        client_port, self.memcached_port, self.redis_port, peer_port = ports
        self.number = number
        self.url = f"http://{_LOOPBACK}:{client_port}"
        self.redis_url = f"redis://{_LOOPBACK}:{self.redis_port}"
        self.client = Client(self.url, timeout=_TIMEOUT_SECONDS)
        self.state = KILLED
        self.stats: dict[str, str] | None = None
        """The node's statistics when the demo last polled it, or None if it didn't respond."""
        self.greeting: str | None = None
        """The node's value for the demo key `greeting` at the last poll, escaped and shortened; None if absent."""
        self.peer_states: set[str] = set()
        """The values of `syncState` in the node's `/peers` report."""
        self._peers_due = 0.0
        self._command = [
            *(sys.executable, str(_PROGRAM), f"--cluster-name={cluster}", f"--peers={peers}"),
            *(f"--client-host={_LOOPBACK}", f"--client-port={client_port}"),
            *(f"--memcached-port={self.memcached_port}", f"--redis-port={self.redis_port}"),
            *(f"--peer-host={_LOOPBACK}", f"--peer-port={peer_port}", "--service-dns-name=", "--my-pod-ip="),
            f"--my-pod-name=node-{number}",
            *_WITHOUT_CREDENTIALS,
        ]
        self._log = _anonymous_file()
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Starts the node's process, without waiting for the node to be ready."""
        self._process = subprocess.Popen(  # noqa: S603
            self._command,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=self._log,
            # Run the node in its own session, so that Ctrl-C at the terminal reaches only the demo.
            start_new_session=True,
        )
        self.state, self.peer_states = STARTING, set()

    def kill(self) -> None:
        """Kills the process with SIGKILL, like a crash: the node cannot tell its peers that it is leaving."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            if self._process.stdin:
                self._process.stdin.close()
        self._process, self.stats, self.state = None, None, KILLED

    def refresh(self) -> None:
        """Polls the node, to update its process state, statistics, peers, and value for the demo key `greeting`."""
        self.stats = self.greeting = None
        if self._process is None:
            return
        if self._process.poll() is not None:
            self.state = ENDED
            return
        try:
            value = self.client.get(GREETING)
            if value is not None:
                # `ascii` escapes control characters; [1:-1] removes the quotes that it adds.
                self.greeting = ascii(value.decode(errors="replace"))[1:-1][:20]
            if time.monotonic() >= self._peers_due:
                self.peer_states = {peer["syncState"] for peer in self.client.peers()["peers"]}
                self._peers_due = time.monotonic() + _PEERS_SECONDS
            self.stats = self.client.stats()
            self.state = UP
        except GossipcarError:
            pass

    @property
    def last_log_line(self) -> str:
        """The last line that the node wrote to standard error, to explain why the node stopped."""
        # The node shares the file's position, so read to the end, where its next start goes on writing.
        self._log.seek(max(0, os.fstat(self._log.fileno()).st_size - 1000))
        lines = self._log.read().decode(errors="replace").splitlines()
        return lines[-1] if lines else "it said nothing"


@contextmanager
def running_nodes(count: int) -> Iterator[list[DemoNode]]:
    """Starts a cluster of nodes, and kills them at the end of the `with` block."""
    ports = free_ports(4 * count)
    own_ports = [ports[number::count] for number in range(count)]
    peers = ",".join(f"{_LOOPBACK}:{peer_port}" for *_, peer_port in own_ports)
    # The cluster name is unique, so that a node of another demo that later gets one of these ports cannot join.
    cluster = f"demo-{os.getpid()}"
    nodes = [DemoNode(number, node_ports, peers, cluster) for number, node_ports in enumerate(own_ports, 1)]
    try:
        for node in nodes:
            node.start()
        yield nodes
    finally:
        for node in nodes:
            node.kill()
