"""A client that shows replies as they are."""

import socket
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import BinaryIO, NamedTuple

COUNTS = {b"*": 1, b">": 1, b"~": 1, b"%": 2}


class Servers(NamedTuple):
    """The Redis port that each pod uses: that of its node, or that of one shared Redis server."""

    ports: tuple[int, ...]
    is_redis: bool


def encode(*words: bytes | str | int) -> bytes:
    """Returns the bytes of a command."""
    encoded = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in encoded)


class Client:
    """Sends one command after the other."""

    nulls: tuple[bytes, ...] = (b"$-1", b"*-1", b"_")
    """The replies that `read` returns as None."""

    def __init__(self, stream: BinaryIO) -> None:
        self.stream = stream

    def ask(self, *words: bytes | str | int) -> object:
        self.stream.write(encode(*words))
        self.stream.flush()
        return self.read()

    def pipeline(self, commands: Sequence[Sequence[bytes | str | int]]) -> list[object]:
        """Send all commands before reading, and return their replies."""
        self.send(commands)
        return [self.read() for _ in commands]

    def send(self, commands: Sequence[Sequence[bytes | str | int]]) -> None:
        self.stream.write(b"".join(encode(*words) for words in commands))
        self.stream.flush()

    def read(self) -> object:
        """Return the next reply: numbers and None, bytes for values, and text for the others, such as `+OK`."""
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
def connected(port: int) -> Iterator[Client]:
    with socket.create_connection(("127.0.0.1", port), timeout=20) as client, client.makefile("rwb") as stream:
        yield Client(stream)
