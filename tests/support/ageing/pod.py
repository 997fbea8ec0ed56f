"""A node of an ageing cluster, with a client for each of its protocols."""

import http.client
import os
import socket
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path

from tests.support.inspector import PYTHON_FLAGS, SIZE_SIGNAL
from tests.support.nodes import RunningNode
from tests.support.resp import connected


class Pod:
    """A running node. `close` kills it."""

    def __init__(self, name: str, root: Path, peer_port: int, environ: Mapping[str, str]) -> None:
        self.name = name
        self._stack = stack = ExitStack()
        flags = "--redis-port=0", "--memcached-port=0"
        node = RunningNode(*flags, environ=environ, python_flags=PYTHON_FLAGS, peer_port=peer_port, root=root)
        self.node = stack.enter_context(node)
        self.pid = node.process.pid
        self.redis = stack.enter_context(connected(node.redis_port, seconds=60))
        self.probes = stack.enter_context(connected(node.redis_port, seconds=60))
        """A client of database 1, whose keys outlast a workload's FLUSHDB."""
        self.probes.ask("SELECT", 1)
        memcached = stack.enter_context(socket.create_connection(("127.0.0.1", node.memcached_port), 60))
        self._memcached = stack.enter_context(memcached.makefile("rwb"))

    def close(self) -> None:
        self._stack.close()

    def http(self, requests: Sequence[tuple[str, str, bytes | None]]) -> set[int]:
        """Sends each (method, target, body) on one new connection, and returns the statuses."""
        statuses, connection = set(), http.client.HTTPConnection("127.0.0.1", self.node.client_port, timeout=60)
        for request in requests:
            connection.request(*request)
            response = connection.getresponse()
            response.read()
            statuses.add(response.status)
        connection.close()
        return statuses

    def memcached(self, commands: Sequence[bytes]) -> list[bytes]:
        """Sends memcached commands whose replies have one line each, and returns these lines."""
        self._memcached.write(b"".join(command + b"\r\n" for command in commands))
        self._memcached.flush()
        return [self._memcached.readline().rstrip() for _ in commands]

    def heap_bytes(self) -> int:
        """Returns the bytes of the node's Python objects."""
        self.node.process.send_signal(SIZE_SIGNAL)
        assert self.node.process.stdout
        return int(self.node.process.stdout.readline())

    def cpu_seconds(self) -> float:
        """Returns the CPU time of the node's running threads, which is more exact than that of the process."""
        return (
            sum(int(file.read_text().split()[0]) for file in Path(f"/proc/{self.pid}").glob("task/*/schedstat")) / 1e9
        )

    def handles(self) -> int:
        """Returns the number of the node's file descriptors and threads."""
        return len(os.listdir(f"/proc/{self.pid}/fd")) + len(os.listdir(f"/proc/{self.pid}/task"))
