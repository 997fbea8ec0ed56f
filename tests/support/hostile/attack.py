"""What attacks have in common: many clients at once, and what must hold for the attacked node."""

import re
import socket
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from types import TracebackType
from typing import TypeVar

import requests

from tests.support.hostile.ports import HTTP, PEERS, Port
from tests.support.nodes import RunningNode, wait_until
from tests.support.sockets import statuses

T = TypeVar("T")

MAX_MIB = 128
"""Memory that an attack may cost a node, besides what it stores (`docs/security.md`)."""

MAX_READ_SECONDS = 9.0
"""How long a normal client may wait for a read. Below the 10 s after which the node disconnects slow clients, so that
nobody has to wait for that. Nearly all of it is the node's work for 400 attackers on a busy machine."""

MAX_WORK_SECONDS = 1.0
"""How much processor time the node may spend on others while a normal client waits. Unlike the time on the clock, this
does not depend on what else the machine does."""

MAX_LOG_LINES = 12
"""Lines that an attack may add to the log, however long it lasts: one for each kind of fault and minute."""

PATIENCE = 120.0
"""Seconds after which a test gives up. They only pass if the node hangs, or if the machine is very busy."""

SERVED = b"served"
"""The value that the normal client reads."""


class Attack:
    """A context manager in which a node is attacked.

    A client reads at the same port meanwhile. At the end the node must still gossip, and be within the limits above.
    """

    def __init__(self, node: RunningNode, honest: RunningNode, port: Port = HTTP, max_mib: int = MAX_MIB) -> None:
        self._node, self._honest = node, honest
        self._port = HTTP if port is PEERS else port  # peers wait for each other: one message is processed at a time
        self._max_mib = max_mib
        self._over = threading.Event()
        self._reads = 0
        self._longest = self._most_work = 0.0
        self._failure: BaseException | None = None
        self._reader = threading.Thread(target=self._read, daemon=True)

    def __enter__(self) -> "Attack":
        wait_until(lambda: connections(self._node) < 30, PATIENCE, "the end of the previous attack")
        with open(f"/proc/{self._node.process.pid}/clear_refs", "w") as peak:
            peak.write("5")  # resets the peak memory
        self._mib_before = memory_mib(self._node, "VmRSS")
        self._lines_before = len(self._node.log.splitlines())
        self._reader.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is None:
            self._check_gossip()
        self._over.set()
        self._reader.join()
        if kind is None:
            self._check_limits()

    def last(self, reads: int = 20) -> None:
        """Let the attack last until the normal client has been served so many times more."""
        enough = self._reads + reads
        wait_until(lambda: self._failure or self._reads >= enough, PATIENCE, "answers to a normal client")

    def _read(self) -> None:
        request = self._port.ask([b"kept"])
        try:
            with socket.create_connection(("127.0.0.1", self._port.number(self._node)), timeout=PATIENCE) as client:
                while not self._over.is_set():
                    started, worked = time.monotonic(), processor_seconds(self._node)
                    client.sendall(request)
                    answer = b""
                    while SERVED not in answer:
                        piece = client.recv(65536)
                        answer += piece
                        assert piece, "a client was disconnected"
                        assert not self._port.refusal.search(answer), f"a client was answered {answer!r}"
                    waited = time.monotonic() - started
                    self._longest = max(self._longest, waited)
                    self._most_work = max(self._most_work, min(waited, processor_seconds(self._node) - worked))
                    self._reads += 1
                    self._over.wait(0.01)
        except BaseException as failure:
            self._failure = failure

    def _check_gossip(self) -> None:
        for source, target in ((self._honest, self._node), (self._node, self._honest)):
            key = f"written at {time.monotonic_ns()}"
            with requests.put(f"{source.url}/map", params={"k": key}, data="1", timeout=PATIENCE) as answer:
                assert answer.status_code == 201
            wait_until(partial(holds, target, key), PATIENCE, f"{key!r} at the other node")

    def _check_limits(self) -> None:
        if self._failure:
            raise self._failure
        mib = memory_mib(self._node, "VmHWM") - self._mib_before
        assert self._longest < MAX_READ_SECONDS
        assert self._most_work < MAX_WORK_SECONDS, "a client waited while the node worked for others"
        assert mib < self._max_mib
        lines = self._node.log.splitlines()[self._lines_before :]
        assert len(lines) <= MAX_LOG_LINES, lines
        assert "Traceback" not in self._node.log
        assert max(map(len, lines), default=0) < 1000
        wait_until(partial(is_alive, self._node), PATIENCE, "a healthy node")


def is_alive(node: RunningNode) -> bool:
    return requests.get(f"{node.peer_url}/healthz", timeout=PATIENCE).text == "alive\n"


def holds(node: RunningNode, key: str) -> bool:
    return requests.get(f"{node.url}/map", params={"k": key}, timeout=PATIENCE).ok


def connections(node: RunningNode) -> int:
    """Returns the number of open connections at all ports."""
    metrics = requests.get(f"{node.peer_url}/metrics", timeout=PATIENCE).text
    return sum(map(int, re.findall(r"^gossipcar_connections\{.*\} (\d+)$", metrics, re.MULTILINE)))


def memory_mib(node: RunningNode, field: str) -> int:
    """Returns a field of `/proc/PID/status`: VmRSS is the current memory, VmHWM its peak."""
    with open(f"/proc/{node.process.pid}/status") as status:
        return next(int(line.split()[1]) // 1024 for line in status if line.startswith(f"{field}:"))


def processor_seconds(node: RunningNode) -> float:
    """Returns how much processor time a node has used."""
    return time.clock_gettime((~node.process.pid << 3) | 2)  # the clock that clock_getcpuclockid(3) returns


def concurrently(count: int, act: Callable[[], T], seconds: float = PATIENCE) -> list[T]:
    """Call `act` in so many threads and return the results. Raises the first exception of a thread."""
    results: list[T] = []
    failures: list[BaseException] = []

    def run() -> None:
        try:
            results.append(act())
        except BaseException as failure:
            failures.append(failure)

    threads = [threading.Thread(target=run, daemon=True) for _ in range(count)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(seconds)
        assert not thread.is_alive(), "the node neither answers nor closes"
    if failures:
        raise failures[0]
    return results


class UnreadingClient:
    """A client that sends what the node takes without waiting, and reads nothing."""

    def __init__(self, stack: ExitStack, port: int, raw: bytes) -> None:
        self.socket = stack.enter_context(socket.socket())
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2048)
        self.socket.settimeout(PATIENCE)
        self.socket.connect(("127.0.0.1", port))
        self.socket.setblocking(False)
        self._raw, self._sent = memoryview(raw), 0
        self.send(len(raw))

    def wait(self) -> None:
        """Wait until the node has begun to answer."""
        self.socket.settimeout(PATIENCE)
        assert self.socket.recv(1)

    def send(self, count: int) -> None:
        """Send up to so many bytes more."""
        with suppress(OSError):  # the node may have refused it, or may not read more now
            self._sent += self.socket.send(self._raw[self._sent : self._sent + count])


def send(port: int, raw: bytes) -> bytes:
    """Send these bytes while reading, close the sending side, and return all responses."""
    with socket.create_connection(("127.0.0.1", port), timeout=PATIENCE) as client:

        def send_all() -> None:
            with suppress(OSError):  # the node may refuse a request before all of it is sent
                client.sendall(raw)
                client.shutdown(socket.SHUT_WR)

        sender = threading.Thread(target=send_all, daemon=True)
        sender.start()
        received = bytearray()
        with suppress(ConnectionResetError):  # after a refusal, if the client goes on sending
            while piece := client.recv(65536):
                received += piece
        with suppress(OSError):
            client.shutdown(socket.SHUT_RDWR)  # ends `send_all`, if the node has refused the rest
        sender.join()
    return bytes(received)


def status_of(port: int, raw: bytes) -> int:
    """Send a request and return the status of its response."""
    return statuses(send(port, raw))[-1]
