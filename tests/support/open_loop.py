"""An open-loop load on Redis ports: requests arrive at random times, however slow the replies are.

Invariants:
- No queue in the client: a request gets an idle connection, or else a new one, so a slow reply delays no later request.
- Complete: each request has exactly one `Reply`, errors included. A missing reply raises an exception.
"""

import random
import selectors
import socket
import time
from collections import deque
from collections.abc import Sequence
from contextlib import ExitStack
from typing import NamedTuple

REPLY_TIMEOUT_SECONDS = 30
INITIAL_CONNECTIONS = 8
"""Connections to each port that are opened before the first request, so that few latencies include an accept."""


class Reply(NamedTuple):
    """The outcome of one request."""

    port: int
    line: str
    """The reply without its line end, such as `+OK` or `:7`."""
    seconds: float
    """Latency, from sending the request to receiving the whole reply."""

    @property
    def is_error(self) -> bool:
        return self.line.startswith("-")


class _Request(NamedTuple):
    """A request in flight."""

    port: int
    sent_at: float
    received: bytearray


def _arrivals(ports: Sequence[int], per_second: float, seconds: float, seed: int) -> deque[tuple[float, int]]:
    """Returns Poisson arrivals as (seconds from the start, port), in order. Each port gets as many, at least one."""
    generator = random.Random(seed)
    per_port = max(1, round(per_second * seconds / len(ports)))
    return deque(sorted((generator.uniform(0, seconds), port) for port in ports for _ in range(per_port)))


def run_open_loop(
    ports: Sequence[int], request: bytes, per_second: float, seconds: float, seed: int = 1
) -> list[Reply]:
    """Sends a request `per_second` times per second, summed over the loopback ports, and waits for all replies.

    The request's reply must be one line: an integer, a status or an error. `seed` selects the times of arrival.
    """
    arrivals = _arrivals(ports, per_second, seconds, seed)
    replies = []
    with ExitStack() as stack:

        def connect(port: int) -> socket.socket:
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", port), REPLY_TIMEOUT_SECONDS))
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return connection

        idle = {port: [connect(port) for _ in range(INITIAL_CONNECTIONS)] for port in ports}
        in_flight = stack.enter_context(selectors.DefaultSelector())
        start = time.perf_counter()
        while arrivals or in_flight.get_map():
            while arrivals and start + arrivals[0][0] <= time.perf_counter():
                _, port = arrivals.popleft()
                connection = idle[port].pop() if idle[port] else connect(port)
                in_flight.register(connection, selectors.EVENT_READ, _Request(port, time.perf_counter(), bytearray()))
                connection.sendall(request)
            events = in_flight.select(
                start + arrivals[0][0] - time.perf_counter() if arrivals else REPLY_TIMEOUT_SECONDS
            )
            if not events and not arrivals:
                raise TimeoutError(f"{len(in_flight.get_map())} requests got no reply within {REPLY_TIMEOUT_SECONDS} s")
            for key, _ in events:
                connection, (port, sent_at, received) = key.fileobj, key.data
                if not (chunk := connection.recv(4096)):
                    raise ConnectionError(f"the server at port {port} closed a connection")
                received += chunk
                if received.endswith(b"\r\n"):
                    replies.append(Reply(port, received[:-2].decode(), time.perf_counter() - sent_at))
                    in_flight.unregister(connection)
                    idle[port].append(connection)
    return replies
