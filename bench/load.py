"""The load generator: sends a workload's requests over TCP, checks each reply, and records each latency.

Invariants:
- Cheap: the generator shares its cores with the servers, so it uses one thread, raw sockets and prepared requests.
- Checked: a reply that is wrong or missing raises `BadReply`, so that no failure counts as a fast success. If a
  workload tolerates errors, they are counted apart from its operations.
"""

import itertools
import select
import socket
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import NamedTuple

REPLY_TIMEOUT_SECONDS = 30
RECEIVE_BYTES = 65_536


class BadReply(Exception):
    """A server failed a request, so the figures of the run are invalid."""


type Check = Callable[[bytes], bool]
"""Returns whether the bytes received so far are a whole reply. Raises `BadReply` if they are a wrong reply."""


class Exchange(NamedTuple):
    """One request, with the check for its reply."""

    request: bytes
    is_complete: Check


class Subscriber(NamedTuple):
    """A second client, which gets a message for each operation."""

    subscription: Exchange
    is_delivered: Check


class Workload(NamedTuple):
    """An endless stream of requests of one kind, with the check for their replies."""

    protocol: str
    """Selects the server's port: `http`, `redis` or `memcached`."""
    requests: Iterator[bytes]
    is_complete: Check
    is_write: bool = False
    """Whether the peers may still have work after the reply, which a measurement of CPU must wait for."""
    setup: Sequence[Exchange] = ()
    """Writes the keys that the requests need. It uses their protocol, because each stores different attributes."""
    setup_of_each_node: Sequence[Exchange] = ()
    steps: int = 1
    """Number of requests that make one operation, such as a page view. Only `operations` knows of it."""
    max_operations: int | None = None
    """The most operations in a turn, if each needs its own key: deletes, and renewals, which a node would merge."""
    subscriber: Subscriber | None = None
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
        self._is_complete = workload.is_complete
        self._reply = b""
        self._sent_at = 0.0

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.close()

    def send(self) -> None:
        """Sends the workload's next request."""
        self._start(next(self._workload.requests), self._workload.is_complete)

    def _start(self, request: bytes, is_complete: Check) -> None:
        self._is_complete, self._reply = is_complete, b""
        self._sent_at = time.perf_counter()
        self.socket.sendall(request)

    def receive(self) -> float | None:
        """Reads one chunk of the reply. Returns the request's latency in seconds, or None if more chunks are due."""
        chunk = self.socket.recv(RECEIVE_BYTES)
        if not chunk:
            raise BadReply("the server closed the connection")
        latency = time.perf_counter() - self._sent_at
        self._reply += chunk
        return latency if self._is_complete(self._reply) else None

    def got_error(self) -> bool:
        """Returns whether the last reply is a Redis error."""
        return self._reply.startswith(b"-")

    def round_trip(self) -> float:
        """Sends the workload's next request, waits for the whole reply, and returns the latency in seconds."""
        self.send()
        return self.await_reply()

    def exchange(self, exchange: Exchange) -> float:
        """Sends a request that is not the workload's, waits for the whole reply, and returns the latency in seconds."""
        self._start(*exchange)
        return self.await_reply()

    def await_reply(self) -> float:
        """Waits for the whole reply to the last request, and returns the latency in seconds."""
        while True:
            if not select.select([self.socket], [], [], REPLY_TIMEOUT_SECONDS)[0]:
                raise BadReply(f"no reply within {REPLY_TIMEOUT_SECONDS} s")
            if (latency := self.receive()) is not None:
                return latency


@contextmanager
def operations(ports: Sequence[int], workload: Workload, subscriber_port: int = 0) -> Iterator[Callable[[], float]]:
    """Yields a function that runs the next operation at the next port, and returns its latency in seconds.

    With a subscriber, the operation ends when the subscriber has its message, too.
    """
    with ExitStack() as stack:
        connections = itertools.cycle([stack.enter_context(Connection(port, workload)) for port in ports])
        if subscriber := workload.subscriber:
            listener = stack.enter_context(Connection(subscriber_port, workload))
            listener.exchange(subscriber.subscription)

        def operate() -> float:
            connection = next(connections)
            latency = sum(connection.round_trip() for _ in range(workload.steps))
            return latency + (listener.exchange(Exchange(b"", subscriber.is_delivered)) if subscriber else 0)

        yield operate


def run_closed_loop(ports: Sequence[int], workload: Workload, seconds: float) -> Run:
    """Runs one client for each item of `ports`. Each sends its next request as soon as it has the previous reply."""
    latencies = []
    successes_by_port = Counter[int]()
    errors = 0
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
                if time.perf_counter() - start < seconds:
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
