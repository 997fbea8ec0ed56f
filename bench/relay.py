"""TCP relays that add latency to connections on loopback.

They need neither root nor `tc netem`, which not every kernel has. `tests/support/netns/distance.py` is no substitute:
it handles each packet in two threads, which is too slow for a round trip of 0.3 ms between two hosts that both use it.
"""

import argparse
import multiprocessing
import select
import socket
import time
from collections import deque
from collections.abc import Callable
from contextlib import ExitStack, suppress
from statistics import median

from bench.common import milliseconds

_PROCESSES = multiprocessing.get_context("fork")


class Relays:
    """A relay process for each server, all with the same delay. A context manager: leaving it kills the processes."""

    def __init__(self) -> None:
        self._delay_seconds = _PROCESSES.RawValue("d", 0.0)
        self._cleanup = ExitStack()

    def __enter__(self) -> Relays:
        return self

    def __exit__(self, *_: object) -> None:
        self._cleanup.close()

    def set_delay(self, seconds: float) -> None:
        """Sets how long all relays hold data, in each direction."""
        self._delay_seconds.value = seconds

    def start(self, port: int) -> int:
        """Starts a relay to a loopback port, and returns the relay's own port."""
        with socket.create_server(("127.0.0.1", 0)) as listener:
            process = _PROCESSES.Process(target=self._forward, args=(listener, port))
            process.start()
            self._cleanup.callback(process.join)
            self._cleanup.callback(process.kill)
            return listener.getsockname()[1]

    def _forward(self, listener: socket.socket, port: int) -> None:
        targets: dict[socket.socket, socket.socket] = {}
        held: deque[tuple[float, socket.socket, bytes]] = deque()
        while True:
            # `select` has timeouts of microseconds, whereas `poll` and `epoll` round them up to milliseconds.
            timeout = max(0.0, held[0][0] - time.monotonic()) if held else None
            for source in select.select([listener, *targets], [], [], timeout)[0]:
                if source is listener:
                    targets |= _accept(listener, port)
                    continue
                due, data = time.monotonic() + self._delay_seconds.value, b""
                with suppress(OSError):
                    data = source.recv(2**16)
                held.append((due, targets[source] if data else targets.pop(source), data))
            while held and held[0][0] <= time.monotonic():
                _deliver(*held.popleft()[1:])


class Link:
    """The relays' latency, as a bare `PING` through one of them shows it."""

    def __init__(self, relays: Relays, ping: Callable[[], object]) -> None:
        self._relays = relays
        self._ping = ping

    def round_trip_ms(self, delay_seconds: float, pings: int) -> float:
        """Sets the relays' delay, and returns the median round trip with it."""
        self._relays.set_delay(delay_seconds)
        return median(milliseconds(self._ping) for _ in range(pings))

    def find_delay(self, round_trip_ms: float) -> float:
        """Returns the delay in seconds that gives about this round trip, of which the relay itself takes a part."""
        low, high = 0.0, round_trip_ms / 2000
        for _ in range(7):
            middle = (low + high) / 2
            low, high = (middle, high) if self.round_trip_ms(middle, 200) < round_trip_ms else (low, middle)
        return (low + high) / 2


def add_round_trips_option(parser: argparse.ArgumentParser, default: list[float]) -> None:
    """Adds the option `--round-trips` to a parser."""

    def round_trip(text: str) -> float:
        if not 0 < float(text) <= 20:
            raise argparse.ArgumentTypeError("each must be above 0 and at most 20 ms")
        return float(text)

    summary = f"in ms; default {' '.join(map(str, default))}"
    parser.add_argument("--round-trips", type=round_trip, nargs="+", default=default, help=summary)


def _accept(listener: socket.socket, port: int) -> dict[socket.socket, socket.socket]:
    """Connects a new client to the port. Returns each of the two sockets' target, or nothing if the port is closed."""
    client, _ = listener.accept()
    try:
        server = socket.create_connection(("127.0.0.1", port))
    except OSError:
        client.close()
        return {}
    for end in (client, server):
        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
    return {client: server, server: client}


def _deliver(target: socket.socket, data: bytes) -> None:
    """Sends data to a socket. Empty data stands for the end of the stream."""
    with suppress(OSError):
        if data:
            target.sendall(data)
        else:
            target.shutdown(socket.SHUT_WR)
