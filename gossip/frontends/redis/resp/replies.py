"""Reply types, and their encoding in RESP2 and RESP3, the two versions of the Redis protocol.

Command handlers return a `Reply`, a plain Python object, and `encode_for_sending` turns it into chunks.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, cast

from gossip.atomic.errors import AtomicFailed, KeysBusy, KeysChanging, OutOfTime, TooManyKeys
from gossip.frontends.connection.output import SHARED_BYTES, Chunk, coalesce
from gossip.frontends.redis.resp.bulk_strings import StoredStrings, encode_values
from gossip.frontends.redis.resp.bulk_strings import bulk_header as bulk_header
from gossip.keyspace.executor import NotBootstrapped
from gossip.keyspace.keys import InvalidKey, KeyProblem
from gossip.pubsub.errors import PublicationTooLong, PublishBufferFull
from gossip.store.counters.pn_counter import MAX_COUNTER_KEY_BYTES
from gossip.store.entries.collection import DamagedCollection
from gossip.store.entries.sorted_set import encode_score
from gossip.store.entries.value_types import ANY_COLLECTION
from gossip.store.errors import (
    ConditionFailed,
    IsCounter,
    KindTooLarge,
    NotAnInteger,
    OutOfRange,
    StoreDraining,
    StoreFull,
    WriteRefused,
    detached,
    row_for,
)


class CommandError(WriteRefused):
    """An error reply: the command was refused, and changed nothing.

    The text is sent to the client. It begins with an upper-case code, such as ERR, that client libraries evaluate.
    """

    def __init__(self, text: str, status: int = 400, is_reported: bool = False) -> None:
        """`status` is the equivalent HTTP status, for metrics and the access log.

        `is_reported` means that real Redis would have run the command, so the refusal is logged and counted.
        """
        super().__init__(text)
        self.status = status
        self.is_reported = is_reported


class Unsupported(CommandError):
    """The error reply for a Redis feature that Gossipcar lacks.

    Its code is UNSUPPORTED, because phpredis turns the code ERR into `false` instead of throwing an exception.
    """

    def __init__(self, message: str) -> None:
        super().__init__(f"UNSUPPORTED {message}", is_reported=True)


class OverLimit(CommandError):
    """The error reply for a command, or a command's reply, that exceeds one of Gossipcar's size limits.

    Its code is OVERLIMIT, for the same reason as that of `Unsupported`.
    """

    def __init__(self, message: str) -> None:
        super().__init__(f"OVERLIMIT {message}", is_reported=True)


class ReplyTooLarge(OverLimit):
    """The error that replaces a reply which exceeds the clients' memory limits."""

    def __init__(self, limit_bytes: int) -> None:
        super().__init__(
            f"the command has run, but its reply is too large (limit {limit_bytes} bytes); read less at once"
        )


class AtomicFailure(CommandError):
    """The error reply for an atomic command that could not reserve its keys, or got too few acks.

    It is logged, but not counted as a refusal, because atomic commands have their own metric and alert.
    """

    def __init__(self, text: str) -> None:
        super().__init__(text, 503)


class MapFull(CommandError):
    """The error reply for a write that the full map has refused. It counts as a refused write, not as a command."""

    def __init__(self, text: str, key: bytes) -> None:
        super().__init__(text, 507, is_reported=True)
        self.key = key


class WrongType(CommandError):
    """The error reply for a command on a key whose value has another type, such as GET on a hash."""

    def __init__(self) -> None:
        super().__init__("WRONGTYPE Operation against a key holding the wrong kind of value")


def _invalid_key(error: InvalidKey) -> CommandError:
    if error.problem is KeyProblem.NOT_UTF8:
        # Spring's RedisTemplate writes keys in Java's serialization by default.
        return Unsupported(
            "keys must be UTF-8 here; encode binary ones, for example with base64, or in Spring, set the key "
            "serializer to StringRedisSerializer"
        )
    return Unsupported(f"keys have 1 to {MAX_COUNTER_KEY_BYTES} bytes here, and don't begin with a zero byte")


NOT_INTEGER = "ERR value is not an integer or out of range"
OVERFLOW = "ERR increment or decrement would overflow"

_FULL = (
    "OOM the map is full; check that CACHE_PREFIXES lists your cache, expire or delete keys, or raise "
    "MAX_STORE_BYTES on all nodes"
)
_DAMAGED = f"WRONGTYPE the key holds a damaged {ANY_COLLECTION}; delete it"

REFUSALS: dict[type[WriteRefused], Callable[[Any], CommandError]] = {
    CommandError: detached,
    StoreFull: lambda error: MapFull(_FULL, error.key),
    KindTooLarge: lambda error: MapFull(f"OOM {error}", error.key),
    # Only for a command within a transaction or script that has run. Otherwise the connection closes.
    StoreDraining: lambda _: CommandError("LOADING this node is stopping; try again at another one", 503),
    NotBootstrapped: lambda error: CommandError(f"LOADING {error}", 503),
    # No failed atomic command gets the code ERR, which phpredis would turn into `false`. Some clients resend a command
    # after TRYAGAIN, so that code is only for a command that has written nothing.
    AtomicFailed: lambda error: AtomicFailure(f"NOREPLICAS {error}"),
    KeysBusy: lambda error: AtomicFailure(f"TRYAGAIN {error}"),
    OutOfTime: lambda error: AtomicFailure(f"TRYAGAIN {error}"),
    KeysChanging: lambda error: AtomicFailure(f"TRYAGAIN {error}"),
    TooManyKeys: lambda error: Unsupported(str(error)),
    ConditionFailed: lambda _: CommandError("ERR the key's value doesn't meet the command's condition"),
    InvalidKey: _invalid_key,
    NotAnInteger: lambda _: CommandError(NOT_INTEGER),
    OutOfRange: lambda _: CommandError(OVERFLOW),
    IsCounter: lambda _: WrongType(),
    DamagedCollection: lambda _: CommandError(_DAMAGED, is_reported=True),
    PublicationTooLong: lambda error: OverLimit(str(error)),
    PublishBufferFull: lambda _: OverLimit("too many messages were published at once; try again in a second"),
}


def error_for(error: WriteRefused) -> CommandError:
    """Returns the error reply for an exception from the key-value map, the pub/sub broker or a command handler."""
    return row_for(error, REFUSALS)(error)


class EncodedReply(tuple[Chunk, ...]):
    """A reply that is in RESP already, as chunks that are sent unchanged."""


type Reply = (
    bytes | float | CommandError | StoredStrings | EncodedReply | Sequence["Reply"] | Mapping[bytes, "Reply"] | None
)
"""A reply before encoding: a bulk string, integer, double, error, array, map (a flat array in RESP2) or null."""


class SimpleString(bytes):
    """A RESP simple string, such as `+OK`. Plain `bytes` are encoded as a bulk string instead."""


class PairsReply(list[bytes]):
    """Alternating names and values. Encoded as an array of pairs in RESP3, and as a flat array in RESP2."""


class OneTimeList(list[bytes | None]):
    """A long array whose elements are dropped as they are encoded, so that it is never in memory twice."""


class Push(tuple[Reply, ...]):
    """A pub/sub event, such as a subscription's confirmation. Encoded as a push in RESP3, and as an array in RESP2."""


class MultiReply(tuple[Reply, ...]):
    """Consecutive replies to one command, without an array header. SUBSCRIBE sends one for each channel."""


class _NullArray(tuple[Reply, ...]):
    pass


OK = SimpleString(b"OK")

NULL_ARRAY = _NullArray()
"""The null in place of an array. RESP2 tells it from the null in place of a string, which is None."""

_NO_LINE_BREAKS = {ord("\r"): " ", ord("\n"): " "}

_VALUES_PER_BATCH = 100
"""Number of array elements that are encoded and joined at a time. A chunk for each small element would take several
times the memory."""

_ELEMENT_BYTES = 48
"""Bytes that an element of a list takes besides its string: the object, and the reference to it."""


def encode(reply: Reply, is_resp3: bool, chunks: list[bytes]) -> None:
    """Appends a reply's whole RESP encoding to `chunks`. Check its `size_of` first."""
    for chunk in encode_for_sending(reply, is_resp3):
        chunks += (chunk,) if isinstance(chunk, bytes) else chunk.slices


def encode_for_sending(reply: Reply, is_resp3: bool) -> list[Chunk]:
    """Returns a reply in RESP. A large value or collection becomes a chunk of its own, without a copy."""
    chunks: list[Chunk] = []
    _encode(reply, is_resp3, chunks)
    return chunks


def _encode(reply: Reply, is_resp3: bool, chunks: list[Chunk]) -> None:
    if isinstance(reply, SimpleString):
        chunks.append(b"+%b\r\n" % reply)
    elif isinstance(reply, bytes):
        if len(reply) < SHARED_BYTES:
            chunks.append(b"$%d\r\n%b\r\n" % (len(reply), reply))
        else:
            chunks += (b"$%d\r\n" % len(reply), reply, b"\r\n")
    elif isinstance(reply, int):
        chunks.append(b":%d\r\n" % reply)
    elif reply is None:
        chunks.append(b"_\r\n" if is_resp3 else b"$-1\r\n")
    elif reply is NULL_ARRAY:
        chunks.append(b"_\r\n" if is_resp3 else b"*-1\r\n")
    elif isinstance(reply, float):
        text = encode_score(reply)
        chunks.append(b",%b\r\n" % text if is_resp3 else b"$%d\r\n%b\r\n" % (len(text), text))
    elif isinstance(reply, CommandError):
        line = str(reply).translate(_NO_LINE_BREAKS)  # an error may quote a client's input, with line breaks
        chunks.append(b"-%b\r\n" % line.encode())
    elif isinstance(reply, StoredStrings):
        chunks += reply.encode(is_resp3)
    elif isinstance(reply, Mapping):
        chunks.append(b"%%%d\r\n" % len(reply) if is_resp3 else b"*%d\r\n" % (2 * len(reply)))
        for key, value in reply.items():
            _encode(key, is_resp3, chunks)
            _encode(value, is_resp3, chunks)
    elif isinstance(reply, EncodedReply):
        chunks += reply
    elif isinstance(reply, MultiReply):
        _encode_all(reply, is_resp3, chunks)
    elif is_resp3 and isinstance(reply, PairsReply):
        _encode([*zip(reply[::2], reply[1::2], strict=True)], is_resp3, chunks)
    else:
        chunks.append(b"%b%d\r\n" % (b">" if is_resp3 and isinstance(reply, Push) else b"*", len(reply)))
        _encode_all(reply, is_resp3, chunks)


def _encode_all(replies: Sequence[Reply], is_resp3: bool, chunks: list[Chunk]) -> None:
    for start in range(0, len(replies), _VALUES_PER_BATCH):
        batch = replies[start : start + _VALUES_PER_BATCH]
        if isinstance(replies, OneTimeList):
            replies[start : start + len(batch)] = [None] * len(batch)
        if {*map(type, batch)} == {bytes}:
            chunks += encode_values(cast("Sequence[bytes]", batch))
        else:
            encoded: list[Chunk] = []
            for reply in batch:
                _encode(reply, is_resp3, encoded)
            chunks += coalesce(encoded)


def encode_messages(messages: Sequence[tuple[bytes, bytes]], pattern: bytes | None, is_resp3: bool) -> list[bytes]:
    """Encodes pub/sub messages, each (channel, data), as `message` events; with a `pattern`, as `pmessage` events."""
    start = b">" if is_resp3 else b"*"
    if pattern is None:
        start += b"3\r\n$7\r\nmessage"
    else:
        start += b"4\r\n$8\r\npmessage\r\n$%d\r\n%b" % (len(pattern), pattern)
    chunks: list[bytes] = []
    for channel, data in messages:
        chunks += (b"%b\r\n$%d\r\n%b\r\n$%d\r\n" % (start, len(channel), channel, len(data)), data, b"\r\n")
    return chunks


def size_of(reply: Reply) -> int:
    """Returns about how many bytes a reply takes, encoded or as a list, whichever is more."""
    if isinstance(reply, list):
        strings = sum(len(part) if type(part) is bytes else size_of(part) for part in reply)
        return strings + _ELEMENT_BYTES * len(reply)
    if isinstance(reply, StoredStrings):
        return reply.length
    return len(reply) if isinstance(reply, bytes) else 0
