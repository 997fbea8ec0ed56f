"""A minimal RESP (Redis protocol) client for tests, which returns replies with little conversion, errors included."""

import socket
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import BinaryIO, NamedTuple

COUNTS = {b"*": 1, b">": 1, b"~": 1, b"%": 2}
"""For each RESP aggregate type, the number of elements per counted item: a map has a key and a value."""


class Servers(NamedTuple):
    """The servers under test: the Redis port for each pod, and whether the ports belong to a real Redis or to nodes."""

    ports: tuple[int, ...]
    is_redis: bool


def encode(*words: bytes | str | int) -> bytes:
    """Encodes a command and its arguments as a RESP array of bulk strings."""
    encoded = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in encoded)


class Client:
    """A blocking RESP client on one connection, for single commands and pipelines."""

    nulls: tuple[bytes, ...] = (b"$-1", b"*-1", b"_")
    """The RESP null replies, which `read` returns as None."""

    def __init__(self, stream: BinaryIO) -> None:
        self.stream = stream

    def ask(self, *words: bytes | str | int) -> object:
        self.stream.write(encode(*words))
        self.stream.flush()
        return self.read()

    def pipeline(self, commands: Sequence[Sequence[bytes | str | int]]) -> list[object]:
        """Sends all commands before reading any reply (pipelining), and returns the replies in order."""
        self.send(commands)
        return [self.read() for _ in commands]

    def send(self, commands: Sequence[Sequence[bytes | str | int]]) -> None:
        self.stream.write(b"".join(encode(*words) for words in commands))
        self.stream.flush()

    def read(self) -> object:
        """Reads and returns one RESP reply.

        The result is an int, bytes for a bulk string, a list for an aggregate, None for null, or else the line, such as
        `+OK`.
        """
        line = self.stream.readline().removesuffix(b"\r\n")
        kind, rest = line[:1], line[1:]
        if kind == b":":
            return int(rest)
        if kind == b"$" and rest != b"-1":
            return self.stream.read(int(rest) + 2)[:-2]
        if kind in COUNTS and rest != b"-1":
            return [self.read() for _ in range(int(rest) * COUNTS[kind])]
        return None if line in self.nulls else line.decode()


@contextmanager
def connected(port: int, seconds: float = 20) -> Iterator[Client]:
    with socket.create_connection(("127.0.0.1", port), seconds) as client, client.makefile("rwb") as stream:
        yield Client(stream)
