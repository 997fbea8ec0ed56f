"""Replies in Redis's protocol, in its versions 2 and 3.

A reply is a Python object: bytes, a number, None, a list, a dict (a flat list in version 2), or one of the types below.
"""

from collections.abc import Sequence
from typing import Any

from gossip.bounded import BoundedDict
from gossip.http.client_connection import COPIED_BYTES
from gossip.store.errors import WriteRefused

Reply = Any
"""What `encode` takes. A precise type would have to contain itself."""


class Refused(WriteRefused):
    """A command changed nothing. The text is the reply: a code in capitals that clients look at, and a sentence."""

    def __init__(self, text: str, status: int = 400) -> None:
        """`status` is the one that HTTP would have for this."""
        super().__init__(text)
        self.status = status


class Status(bytes):
    """A short reply such as OK."""


class Push(tuple[Any, ...]):
    """A message that is no answer to a command. Clients of version 3 tell both apart."""


class Several(tuple[Any, ...]):
    """Several replies to one command."""


OK = Status(b"OK")

_NO_LINE_BREAKS = {ord("\r"): " ", ord("\n"): " "}

_LARGE_BYTES = 1024
"""Values from this size on are not copied next to their headers."""
_VALUES_AT_ONCE = 100
"""Small values are joined, so many at a time: a piece for each would take several times the memory."""


class _LengthLines(BoundedDict[int, bytes]):
    """What stands before a value, by the length of that. A hit costs no Python call."""

    def __missing__(self, length: int) -> bytes:
        line = self[length] = b"$%d" % length
        return line


length_line = _LengthLines(4096).__getitem__


def encode(reply: Reply, is_v3: bool, pieces: list[bytes]) -> None:
    """Appends the bytes of a reply, in pieces."""
    if isinstance(reply, Status):
        pieces.append(b"+%b\r\n" % reply)
    elif isinstance(reply, bytes):
        if len(reply) < _LARGE_BYTES:
            pieces.append(b"$%d\r\n%b\r\n" % (len(reply), reply))
        else:
            pieces += (b"$%d\r\n" % len(reply), reply, b"\r\n")
    elif isinstance(reply, int):
        pieces.append(b":%d\r\n" % reply)
    elif reply is None:
        pieces.append(b"_\r\n" if is_v3 else b"$-1\r\n")
    elif isinstance(reply, Refused):
        line = str(reply).translate(_NO_LINE_BREAKS)  # it may quote the client
        pieces.append(b"-%b\r\n" % line.encode())
    elif isinstance(reply, dict):
        pieces.append(b"%%%d\r\n" % len(reply) if is_v3 else b"*%d\r\n" % (2 * len(reply)))
        for pair in reply.items():
            for part in pair:
                encode(part, is_v3, pieces)
    elif isinstance(reply, Several):
        for part in reply:
            encode(part, is_v3, pieces)
    else:
        pieces.append((b">%d\r\n" if is_v3 and isinstance(reply, Push) else b"*%d\r\n") % len(reply))
        if {*map(type, reply)} == {bytes}:  # the values of MGET, in columns, because a call for each would take longer
            for start in range(0, len(reply), _VALUES_AT_ONCE):
                pieces += _encode_values(reply[start : start + _VALUES_AT_ONCE])
            return
        for part in reply:
            encode(part, is_v3, pieces)


def _encode_values(values: Sequence[bytes]) -> Sequence[bytes]:
    sizes = [*map(len, values)]
    pieces = [b"\r\n"] * (4 * len(values))
    pieces[::4] = map(length_line, sizes)
    pieces[2::4] = values
    return pieces if sum(sizes) > COPIED_BYTES else (b"".join(pieces),)
