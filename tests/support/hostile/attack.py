"""Shared parts of the tests with hostile clients: concurrent senders, and the limits that the tested node must keep."""

import re
import socket
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from types import TracebackType

import requests

from tests.support.hostile.ports import HTTP, PEERS, Port
from tests.support.margins import Stopwatch, assert_below, baseline_cpu_seconds
from tests.support.nodes import RunningNode, wait_until
from tests.support.sockets import statuses

MAX_MIB = 128
"""Maximum growth of a node's peak memory in an attack, in MiB, besides its data (`docs/internals/mechanisms.md`)."""

MAX_READ_SECONDS = 9.0
"""Maximum latency of a normal client's read during an attack, by a `Stopwatch`. It is below the 10 s after which the
node disconnects slow clients, so a read must not depend on those disconnects."""

MAX_LOG_LINES = 12
"""Maximum number of log lines that an attack may cause. The node logs one line per kind of fault and minute."""

TIMEOUT_SECONDS = 120.0
"""Timeout, in seconds, for each wait in these tests. It is reached only if the node hangs or the machine is very
busy."""

SERVED = b"served"
"""The value of the key `kept`, which a well-behaved client keeps reading during an attack."""


class Attack:
    """A context manager around a test's attack on a node, which checks that the node stays healthy.

    During the block, a normal client keeps reading from the node. On exit, the node must still replicate with the
    `honest` node, and must have kept the limits on latency, CPU, memory and log lines.
    """

    def __init__(self, node: RunningNode, honest: RunningNode, port: Port = HTTP, max_mib: int = MAX_MIB) -> None:
        self._node, self._honest = node, honest
        # If the peer port is attacked, the normal client reads over HTTP: the peer port handles one message at a time,
        # so peers are expected to wait for each other.
        self._port = HTTP if port is PEERS else port
        self._max_mib = max_mib
        self._over = threading.Event()
        self._reads = 0
        self._max_latency = self._max_cpu_seconds = 0.0
        self._failure: BaseException | None = None
        self._reader = threading.Thread(target=self._read, daemon=True)

    def __enter__(self) -> Attack:
        wait_until(lambda: connections(self._node) < 30, TIMEOUT_SECONDS, "the end of the previous attack")
        with open(f"/proc/{self._node.process.pid}/clear_refs", "w") as peak:
            # Writing 5 to clear_refs resets the process's peak memory (VmHWM).
            peak.write("5")
        self._mib_before = memory_mib(self._node, "VmRSS")
        self._lines_before = len(self._node.log.splitlines())
        self._began = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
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
        """Blocks, while the attack continues, until the normal client has completed `reads` more reads."""
        enough = self._reads + reads
        wait_until(lambda: self._failure or self._reads >= enough, TIMEOUT_SECONDS, "answers to a normal client")

    def _read(self) -> None:
        request = self._port.ask([b"kept"])
        try:
            address = "127.0.0.1", self._port.number(self._node)
            with socket.create_connection(address, timeout=TIMEOUT_SECONDS) as client, Stopwatch() as watch:
                while not self._over.is_set():
                    started, ticked, worked = time.monotonic(), watch.seconds, node_cpu_seconds(self._node)
                    client.sendall(request)
                    answer = b""
                    while SERVED not in answer:
                        piece = client.recv(65536)
                        answer += piece
                        assert piece, "a client was disconnected"
                        assert not self._port.refusal.search(answer), f"a client was answered {answer!r}"
                    waited = time.monotonic() - started
                    self._max_latency = max(self._max_latency, watch.seconds - ticked)
                    self._max_cpu_seconds = max(
                        self._max_cpu_seconds, min(waited, node_cpu_seconds(self._node) - worked)
                    )
                    self._reads += 1
                    self._over.wait(0.01)
        except BaseException as failure:
            self._failure = failure

    def _check_gossip(self) -> None:
        for source, target in ((self._honest, self._node), (self._node, self._honest)):
            key = f"written at {time.monotonic_ns()}"
            with requests.put(f"{source.url}/map", params={"k": key}, data="1", timeout=TIMEOUT_SECONDS) as answer:
                assert answer.status_code == 201
            wait_until(partial(holds, target, key), TIMEOUT_SECONDS, f"{key!r} at the other node")

    def _is_earlier(self, line: str) -> bool:
        """Whether a line sums up only warnings of earlier attacks. The node writes such lines once a minute."""
        summary = re.search(r" last=(\S+)$", line)
        return summary is not None and summary[1] < self._began

    def _check_limits(self) -> None:
        if self._failure:
            raise self._failure
        mib = memory_mib(self._node, "VmHWM") - self._mib_before
        assert_below(self._max_latency, MAX_READ_SECONDS, "seconds that a read took")
        assert_below(self._max_cpu_seconds, baseline_cpu_seconds(), "CPU seconds of the node while a read waited")
        assert_below(mib, self._max_mib, "MiB of growth of the peak memory")
        lines = [line for line in self._node.log.splitlines()[self._lines_before :] if not self._is_earlier(line)]
        assert len(lines) <= MAX_LOG_LINES, lines
        assert "Traceback" not in self._node.log
        assert max(map(len, lines), default=0) < 1000
        wait_until(partial(is_alive, self._node), TIMEOUT_SECONDS, "a healthy node")


def is_alive(node: RunningNode) -> bool:
    return requests.get(f"{node.peer_url}/healthz", timeout=TIMEOUT_SECONDS).text == "alive\n"


def holds(node: RunningNode, key: str) -> bool:
    return requests.get(f"{node.url}/map", params={"k": key}, timeout=TIMEOUT_SECONDS).ok


def connections(node: RunningNode) -> int:
    """Returns the number of open connections at all ports."""
    metrics = requests.get(f"{node.peer_url}/metrics", timeout=TIMEOUT_SECONDS).text
    return sum(map(int, re.findall(r"^gossipcar_connections\{.*\} (\d+)$", metrics, re.MULTILINE)))


def memory_mib(node: RunningNode, field: str) -> int:
    """Returns a memory field of the node's `/proc/PID/status`, in MiB: VmRSS is the resident memory, VmHWM its peak."""
    with open(f"/proc/{node.process.pid}/status") as status:
        return next(int(line.split()[1]) // 1024 for line in status if line.startswith(f"{field}:"))


def node_cpu_seconds(node: RunningNode) -> float:
    """Returns the CPU time that the node's process has used, in seconds."""
    # Compute the ID of the process's CPU clock as clock_getcpuclockid(3) does on Linux; Python doesn't expose that
    # call.
    return time.clock_gettime((~node.process.pid << 3) | 2)


def concurrently[T](count: int, act: Callable[[], T], seconds: float = TIMEOUT_SECONDS) -> list[T]:
    """Calls `act` in `count` threads at once, and returns the results. Raises the first exception of any thread."""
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
    """A client that never drains its responses. It sends as much of `raw` as the node accepts without blocking."""

    def __init__(self, stack: ExitStack, port: int, raw: bytes) -> None:
        self.socket = stack.enter_context(socket.socket())
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2048)
        # With loopback's large segments, Linux would buffer 4 MiB for each client. The node would have less to hold,
        # and its CPU time would be mostly the kernel's page faults, whose cost depends on the machine.
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1460)
        self.socket.settimeout(TIMEOUT_SECONDS)
        self.socket.connect(("127.0.0.1", port))
        self.socket.setblocking(False)
        self._raw, self._sent = memoryview(raw), 0
        self.send(len(raw))

    def wait(self) -> None:
        """Waits until the first byte of the node's response arrives."""
        self.socket.settimeout(TIMEOUT_SECONDS)
        assert self.socket.recv(1)

    def send(self, count: int) -> None:
        """Sends up to `count` more bytes of the request, without blocking."""
        # Ignore send errors: the node may have closed the connection, or the send buffer may be full.
        with suppress(OSError):
            self._sent += self.socket.send(self._raw[self._sent : self._sent + count])


def send(port: int, raw: bytes) -> bytes:
    """Sends `raw` from a thread while reading, half-closes the connection, and returns all response bytes."""
    with socket.create_connection(("127.0.0.1", port), timeout=TIMEOUT_SECONDS) as client:

        def send_all() -> None:
            # Ignore send errors, because the node may reject a request and close before the whole request is sent.
            with suppress(OSError):
                client.sendall(raw)
                client.shutdown(socket.SHUT_WR)

        sender = threading.Thread(target=send_all, daemon=True)
        sender.start()
        received = bytearray()
        # The node resets the connection if the client keeps sending after a rejection.
        with suppress(ConnectionResetError):
            while piece := client.recv(65536):
                received += piece
        with suppress(OSError):
            # Unblock the sender thread, which is stuck if the node has stopped reading the request.
            client.shutdown(socket.SHUT_RDWR)
        sender.join()
    return bytes(received)


def status_of(port: int, raw: bytes) -> int:
    """Sends raw HTTP bytes on a new connection, and returns the status of the last response."""
    return statuses(send(port, raw))[-1]
