"""Replies in Redis's protocol, in its versions 2 and 3.

A reply is a Python object: bytes, a number, None, a list, a dict (a flat list in version 2), or one of the types below.
"""

from collections.abc import Sequence
from typing import Any

from gossip.bounded import BoundedDict
from gossip.command_port.output import SHARED_BYTES, coalesce
from gossip.net.connection import COPIED_BYTES
from gossip.pubsub.errors import MessageTooLong, TooManyMessages
from gossip.service.keys import InvalidKey, KeyProblem
from gossip.store.errors import StoreDraining, WriteRefused
from gossip.store.pn_counter import MAX_NAME_BYTES

Reply = Any
"""What `encode` takes. A precise type would have to contain itself."""


class Refused(WriteRefused):
    """A command changed nothing. The text is the reply: a code in capitals that clients look at, and a sentence."""

    def __init__(self, text: str, status: int = 400, is_reported: bool = False) -> None:
        """`status` is the one that HTTP would have for this. `is_reported` says that Redis would have run the command,
        so that the refusal belongs in the log and the metrics."""
        super().__init__(text)
        self.status = status
        self.is_reported = is_reported


class Unsupported(Refused):
    """Gossipcar lacks what a command needs. It has a code of its own, because phpredis turns ERR into `false`."""

    def __init__(self, sentence: str) -> None:
        super().__init__(f"UNSUPPORTED {sentence}", is_reported=True)


class OverLimit(Refused):
    """A command or its reply is larger than Gossipcar allows."""

    def __init__(self, sentence: str) -> None:
        super().__init__(f"ERR {sentence}", is_reported=True)


def error_for(error: WriteRefused) -> Refused:
    """Returns the reply to a command that the keyspace, the broker or the command itself has refused."""
    if isinstance(error, Refused):
        return error.with_traceback(None)  # breaks a reference cycle
    if isinstance(error, InvalidKey):
        if error.problem is KeyProblem.NOT_UTF8:
            return Unsupported("keys must be UTF-8 here; encode binary ones, for example with base64")
        return Unsupported(f"keys have 1 to {MAX_NAME_BYTES} bytes here, and don't begin with a zero byte")
    if isinstance(error, StoreDraining):
        return Refused("LOADING this node is stopping; try again at another one", 503)
    if isinstance(error, MessageTooLong):
        return OverLimit("the message is too long")
    if isinstance(error, TooManyMessages):
        return OverLimit("too many messages were published at once; try again in a second")
    return Refused("OOM the map is full; delete keys, or raise MAX_STORE_BYTES on all nodes", 507, is_reported=True)


class Status(bytes):
    """A short reply such as OK."""


class Push(tuple[Any, ...]):
    """A message that is no answer to a command. Clients of version 3 tell both apart."""


class Several(tuple[Any, ...]):
    """Several replies to one command."""


class Encoded(tuple[bytes, ...]):
    """A reply that is encoded already, in pieces."""


OK = Status(b"OK")

_NO_LINE_BREAKS = {ord("\r"): " ", ord("\n"): " "}

_VALUES_AT_ONCE = 100
"""Small values are joined, so many at a time: a piece for each would take several times the memory."""


class _LengthLines(BoundedDict[int, bytes]):
    """Cache of RESP bulk headers, `$<length>`. A hit costs no Python call."""

    def __missing__(self, length: int) -> bytes:
        line = self[length] = b"$%d" % length
        return line


length_line = _LengthLines(4096).__getitem__


def encode(reply: Reply, is_resp3: bool, pieces: list[bytes]) -> None:
    """Appends the bytes of a reply, in pieces."""
    if isinstance(reply, Status):
        pieces.append(b"+%b\r\n" % reply)
    elif isinstance(reply, bytes):
        if len(reply) < SHARED_BYTES:
            pieces.append(b"$%d\r\n%b\r\n" % (len(reply), reply))
        else:
            pieces += (b"$%d\r\n" % len(reply), reply, b"\r\n")
    elif isinstance(reply, int):
        pieces.append(b":%d\r\n" % reply)
    elif reply is None:
        pieces.append(b"_\r\n" if is_resp3 else b"$-1\r\n")
    elif isinstance(reply, Refused):
        line = str(reply).translate(_NO_LINE_BREAKS)  # it may quote the client
        pieces.append(b"-%b\r\n" % line.encode())
    elif isinstance(reply, dict):
        pieces.append(b"%%%d\r\n" % len(reply) if is_resp3 else b"*%d\r\n" % (2 * len(reply)))
        for pair in reply.items():
            for part in pair:
                encode(part, is_resp3, pieces)
    elif isinstance(reply, Encoded):
        pieces += reply
    elif isinstance(reply, Several):
        _encode_all(reply, is_resp3, pieces)
    else:
        pieces.append((b">%d\r\n" if is_resp3 and isinstance(reply, Push) else b"*%d\r\n") % len(reply))
        _encode_all(reply, is_resp3, pieces)


def _encode_all(replies: Sequence[Reply], is_resp3: bool, pieces: list[bytes]) -> None:
    for start in range(0, len(replies), _VALUES_AT_ONCE):
        some = replies[start : start + _VALUES_AT_ONCE]
        if {*map(type, some)} == {bytes}:
            pieces += _encode_values(some)
        else:
            encoded: list[bytes] = []
            for reply in some:
                encode(reply, is_resp3, encoded)
            pieces += coalesce(encoded)


def _encode_values(values: Sequence[bytes]) -> Sequence[bytes]:
    """Encodes the values of MGET in columns, because a call for each would take longer."""
    sizes = [*map(len, values)]
    pieces = [b"\r\n"] * (4 * len(values))
    pieces[::4] = map(length_line, sizes)
    pieces[2::4] = values
    return coalesce(pieces) if sum(sizes) > COPIED_BYTES else (b"".join(pieces),)


def encode_messages(messages: Sequence[tuple[bytes, bytes]], pattern: bytes | None, is_resp3: bool) -> list[bytes]:
    """Encodes pub/sub messages, each a channel and its data, for a subscriber of the channel or of a pattern."""
    start = b">" if is_resp3 else b"*"
    if pattern is None:
        start += b"3\r\n$7\r\nmessage"
    else:
        start += b"4\r\n$8\r\npmessage\r\n$%d\r\n%b" % (len(pattern), pattern)
    pieces: list[bytes] = []
    for channel, data in messages:
        pieces += (b"%b\r\n$%d\r\n%b\r\n$%d\r\n" % (start, len(channel), channel, len(data)), data, b"\r\n")
    return pieces


def size_of(reply: Reply) -> int:
    """Returns how many bytes the values in a reply have."""
    if isinstance(reply, list):
        return sum(len(part) if type(part) is bytes else size_of(part) for part in reply)
    return len(reply) if isinstance(reply, bytes) else 0
