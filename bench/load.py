"""The load generator: sends a workload's requests over TCP, checks each reply, and records each latency.

Invariants:
- Cheap: the generator shares its cores with the servers, so it uses one thread, raw sockets and prepared requests.
- Checked: a reply that is wrong or missing raises `BadReply`, so that no failure counts as a fast success. If a
  workload tolerates errors, they are counted apart from its operations.
"""

import itertools
import math
import select
import socket
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from typing import NamedTuple

REPLY_TIMEOUT_SECONDS = 30
RECEIVE_BYTES = 65_536


class BadReply(Exception):
    """A server failed a request, so the figures of the run are invalid."""


class Workload(NamedTuple):
    """An endless stream of requests of one kind, with the check for their replies."""

    protocol: str
    """Selects the server's port: `http`, `redis` or `memcached`."""
    requests: Iterator[bytes]
    is_complete: Callable[[bytes], bool]
    """Returns whether the bytes received so far are a whole reply. Raises `BadReply` if they are a wrong reply."""
    is_write: bool = False
    deletable_keys: int | None = None
    """If each request deletes a preloaded key: the number of these keys, and so the most requests in one run."""
    tolerates_errors: bool = False
    """Whether a closed loop counts Redis errors and goes on. `is_complete` must then accept errors."""


class Run(NamedTuple):
    """The timing of one run of the load generator."""

    latencies: list[float]
    """Seconds from sending each successful request to receiving its whole reply."""
    seconds: float
    """Duration of the run, up to the last reply."""
    successes_by_port: Counter[int]
    errors: int = 0
    """Number of error replies, if the workload tolerates errors."""


class Connection:
    """A client connection to a loopback port, with at most one request in flight. A context manager."""

    def __init__(self, port: int, workload: Workload) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.port = port
        self._workload = workload
        self._reply = b""
        self._sent_at = 0.0

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.close()

    def send(self) -> None:
        """Sends the workload's next request."""
        request = next(self._workload.requests)
        self._reply = b""
        self._sent_at = time.perf_counter()
        self.socket.sendall(request)

    def receive(self) -> float | None:
        """Reads one chunk of the reply. Returns the request's latency in seconds, or None if more chunks are due."""
        chunk = self.socket.recv(RECEIVE_BYTES)
        if not chunk:
            raise BadReply("the server closed the connection")
        self._reply += chunk
        return time.perf_counter() - self._sent_at if self._workload.is_complete(self._reply) else None

    def got_error(self) -> bool:
        """Returns whether the last reply is a Redis error."""
        return self._reply.startswith(b"-")

    def round_trip(self) -> float:
        """Sends the workload's next request, waits for the whole reply, and returns the latency in seconds."""
        self.send()
        return self.await_reply()

    def await_reply(self) -> float:
        """Waits for the whole reply to the last request, and returns the latency in seconds."""
        while True:
            if not select.select([self.socket], [], [], REPLY_TIMEOUT_SECONDS)[0]:
                raise BadReply(f"no reply within {REPLY_TIMEOUT_SECONDS} s")
            if (latency := self.receive()) is not None:
                return latency


def run_closed_loop(ports: Sequence[int], workload: Workload, seconds: float) -> Run:
    """Runs one client for each item of `ports`. Each sends its next request as soon as it has the previous reply."""
    latencies = []
    successes_by_port = Counter[int]()
    errors = 0
    max_requests = workload.deletable_keys or math.inf
    with ExitStack() as stack:
        connections = [stack.enter_context(Connection(port, workload)) for port in ports]
        in_flight = {connection.socket.fileno(): connection for connection in connections}
        poller = select.poll()
        start = time.perf_counter()
        for connection in connections:
            poller.register(connection.socket, select.POLLIN)
            connection.send()
        while in_flight:
            events = poller.poll(REPLY_TIMEOUT_SECONDS * 1000)
            if not events:
                raise BadReply(f"no reply within {REPLY_TIMEOUT_SECONDS} s")
            for descriptor, _ in events:
                connection = in_flight[descriptor]
                if (latency := connection.receive()) is None:
                    continue
                if workload.tolerates_errors and connection.got_error():
                    errors += 1
                else:
                    latencies.append(latency)
                    successes_by_port[connection.port] += 1
                if time.perf_counter() - start < seconds and len(latencies) + len(in_flight) <= max_requests:
                    connection.send()
                else:
                    poller.unregister(descriptor)
                    del in_flight[descriptor]
        return Run(latencies, time.perf_counter() - start, successes_by_port, errors)


def run_paced(ports: Sequence[int], workload: Workload, per_second: float, seconds: float) -> Run:
    """Sends `per_second` evenly spaced requests per second, to the ports in turn. A slow reply delays the next one."""
    latencies: list[float] = []
    successes_by_port = Counter[int]()
    with ExitStack() as stack:
        connections = itertools.cycle([stack.enter_context(Connection(port, workload)) for port in ports])
        start = time.perf_counter()
        while not latencies or time.perf_counter() - start < seconds:
            connection = next(connections)
            latencies.append(connection.round_trip())
            successes_by_port[connection.port] += 1
            next_due = start + len(latencies) / per_second
            time.sleep(max(0.0, next_due - time.perf_counter()))
        return Run(latencies, time.perf_counter() - start, successes_by_port)
