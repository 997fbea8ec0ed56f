"""A stand-in for a node that gives prepared responses and records the requests."""

import socket
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from tests.support.fakes import TinyServer


class ScriptedNode:
    """A fake node's URL, and its record of the connections and requests that it has received."""

    def __init__(self) -> None:
        self.url = ""
        self.connections = 0
        self.closed_connections = 0
        self.lines: list[str] = []
        """The method and target of each request."""
        self.headers: list[dict[str, str]] = []
        """The headers of each request, with names in lower case."""
        self.bodies: list[bytes] = []

    def _receive(self, connection: socket.socket) -> None:
        with connection.makefile("rb") as stream:
            line = stream.readline()
            if not line:
                raise ConnectionError("the client closed the connection")
            self.lines.append(line.decode().partition(" HTTP/")[0])
            headers = {}
            while line := stream.readline().strip():
                name, _, value = line.decode("latin-1").partition(": ")
                headers[name.lower()] = value
            self.headers.append(headers)
            self.bodies.append(stream.read(int(headers.get("content-length", 0))))


def response(status: int, body: bytes = b"", *headers: str) -> bytes:
    lines = [f"HTTP/1.1 {status} Whatever", f"Content-Length: {len(body)}", *headers]
    return "".join(f"{line}\r\n" for line in lines).encode() + b"\r\n" + body


@contextmanager
def scripted_node(*connections: Sequence[bytes]) -> Iterator[ScriptedNode]:
    """Runs a fake node. Each argument lists the responses for one connection, which closes after the last one."""
    node, scripts = ScriptedNode(), iter(connections)

    def serve(connection: socket.socket) -> None:
        node.connections += 1
        for prepared in next(scripts, ()):
            node._receive(connection)
            connection.sendall(prepared)
        connection.shutdown(socket.SHUT_WR)  # macOS refuses SHUT_RDWR if the client has closed first
        node.closed_connections += 1

    with TinyServer(serve) as server:
        node.url = f"http://{server.address}"
        yield node
