"""Helpers that exchange raw bytes with a node's port, and check the node for leaked threads and file descriptors."""

import os
import re
import socket
from pathlib import Path

from tests.support.fakes import receive_all
from tests.support.nodes import RunningNode, wait_until

STATUS_LINE = re.compile(rb"HTTP/1\.1 (\d{3}) ")


def connect(port: int) -> socket.socket:
    return socket.create_connection(("127.0.0.1", port), timeout=10)


def talk(port: int, raw: bytes) -> bytes:
    """Sends `raw` on a new connection, and returns all bytes received until the node closes the connection."""
    with connect(port) as client:
        client.sendall(raw)
        return receive_all(client)


def statuses(responses: bytes) -> list[int]:
    return [int(status) for status in STATUS_LINE.findall(responses)]


class Resources:
    """Records an idle node's numbers of threads and file descriptors, as the baseline for detecting leaks."""

    def __init__(self, node: RunningNode) -> None:
        wait_until(lambda: "is up" in node.log)
        self._pid = node.process.pid
        self._before = self._count()

    def _count(self) -> tuple[int, int]:
        return len(os.listdir(f"/proc/{self._pid}/task")), len(os.listdir(f"/proc/{self._pid}/fd"))

    def wait_until_released(self) -> None:
        """Waits until the node's thread and file descriptor counts are back at the baseline.

        Idle threads exit within seconds.
        """
        wait_until(
            lambda: all(now <= before for now, before in zip(self._count(), self._before, strict=True)),
            seconds=30,
            what=f"{self._before} threads and descriptors",
        )


def sockets_to(port: int) -> int:
    """Returns how many sockets that a process still holds are connected to this loopback port, or were."""
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return len({row[9] for row in rows if row[2] == f"0100007F:{port:04X}"} - {"0"})  # a closed socket has inode 0
