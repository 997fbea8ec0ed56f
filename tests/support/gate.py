"""A gate that holds back the traffic between nodes on loopback, so that writes are concurrent on any machine."""

import math
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from tests.support.fakes import Acceptor


class Gate:
    """TCP proxies that forward nothing while the gate is closed. That loses no byte. A context manager."""

    def __init__(self) -> None:
        self.max_bytes = math.inf
        """A connection stalls at the first larger burst of bytes, as behind a wrong MTU."""
        self._is_open = threading.Event()
        self._is_open.set()
        self._acceptors: list[Acceptor] = []

    def __enter__(self) -> Gate:
        return self

    def __exit__(self, *error: object) -> None:
        for acceptor in self._acceptors:
            acceptor.close()

    def proxy(self, port: int) -> int:
        """Returns a new loopback port that leads through the gate to this one."""
        acceptor = Acceptor(lambda caller: _start(self._connect, caller, port))
        self._acceptors.append(acceptor)
        acceptor.start()
        return acceptor.port

    @contextmanager
    def closed(self) -> Iterator[None]:
        """Delays everything that is sent during the `with` block, in either direction, until the end of the block."""
        self._is_open.clear()
        try:
            yield
        finally:
            self._is_open.set()

    def _connect(self, caller: socket.socket, port: int) -> None:
        with caller, suppress(OSError), socket.create_connection(("127.0.0.1", port)) as node:
            responses = _start(self._forward, node, caller)
            self._forward(caller, node)
            responses.join()

    def _forward(self, source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
            is_stalled = False
            while data := source.recv(2**16):
                self._is_open.wait()
                is_stalled |= len(data) > self.max_bytes
                if not is_stalled:
                    target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_WR)


def _start(function: Callable[..., None], *args: object) -> threading.Thread:
    thread = threading.Thread(target=function, args=args, daemon=True)
    thread.start()
    return thread
