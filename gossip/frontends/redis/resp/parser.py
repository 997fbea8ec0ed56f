"""Parses RESP, the Redis protocol. A request is an array of length-prefixed strings, or an inline command.

Invariant: an oversized request is skipped to its end by its length prefixes, so none of its data runs as a command.
"""

import re
from collections.abc import Callable, Generator, Mapping, Sequence
from typing import NamedTuple, override

from gossip.frontends.connection.cross_protocol import USE_OTHER_PORT, is_request_line
from gossip.frontends.connection.parser import ForeignProtocol, NeedsMemory, Parser, ProtocolError, Reading
from gossip.frontends.redis.resp.inline import split_inline
from gossip.frontends.redis.resp.replies import bulk_header
from gossip.net.limits import SMALL_BODY_BYTES
from gossip.observability import near_limit
from gossip.observability.near_limit import Limit

MAX_ARGS = 250_000
"""The most arguments of one command. A byte limit is not enough: short arguments take many times their length."""
ARG_OVERHEAD_BYTES = 64
"""Bytes of memory that a parsed argument takes in addition to its length."""

_COPIES = 2
"""A large command takes this many times its size in memory: as arguments, and as a message to the peers or a reply."""
_MAX_LINE_BYTES = 64 * 1024
"""The most bytes in an inline command, or in a RESP header line such as `$5`."""
_MAX_SKIPPED_BYTES = 512 * 1024 * 1024
"""Redis' own limit for a value. No client sends more, so a greater length is a protocol error, and not skipped."""
_MAX_UNAUTHENTICATED_BYTES = 16 * 1024
"""The most bytes in a command of a client that has not authenticated yet."""

_GET = re.compile(rb"\*2\r\n\$3\r\n(?:GET|get)\r\n\$([0-9]{1,3})\r\n([^\r]{1,999})\r\n").fullmatch
"""Matches a whole GET command, and captures the key's declared length and the key."""
_TLS_HANDSHAKE = 0x16
"""The first byte that a TLS client sends."""
_MAX_SPLIT_LINES = 2000
"""The most lines that `_split_commands` splits off the input at a time."""
_MAX_SPLIT_BYTES = 16 * 1024
"""The most bytes that `_split_args` splits at a time."""
_LINE_COUNTS = {b"*%d" % count: 2 * count + 1 for count in range(1, _MAX_SPLIT_LINES // 2)}
"""The number of lines in a RESP command, by its array header such as `*3`: the header, and two for each string."""


class OversizedCommand(NamedTuple):
    """A command that the parser skipped because it exceeds a size limit. `reason` is the client's error message."""

    name: bytes
    reason: str
    args: Sequence[bytes | None] = ()
    """The arguments, with None for each that is too long. Empty if the command as a whole is too long."""


type Request = list[bytes] | OversizedCommand
"""A parsed command, as its name followed by its arguments, or a command that was skipped for its size."""


def too_long_reason(size: int, limit: int) -> str:
    """Returns the error message for an argument of `size` bytes, which exceeds MAX_VALUE_BYTES, `limit`."""
    return f"a key or value is too long: {size} bytes (limit {limit}); write a shorter one, or raise MAX_VALUE_BYTES"


def parse_get(packet: bytes) -> bytes | None:
    """Returns the key if a packet is exactly one GET command; otherwise None."""
    if get := _GET(packet):
        length, key = get.groups()
        if len(key) == int(length):
            return key
    return None


def parse_one(packet: bytes) -> list[bytes] | None:
    """Returns the name and arguments if a packet is exactly one short command without CRLF in an argument, or None."""
    count = _LINE_COUNTS.get(packet[:2], 0)
    *lines, rest = packet.split(b"\r\n", count)
    if rest or len(lines) != count or not count or len(lines[0]) != 2:
        return None
    words = lines[2::2]
    return words if lines[1::2] == [*map(bulk_header, map(len, words))] else None


class RedisParser(Parser[Request]):
    """Turns the bytes of one Redis connection into requests."""

    def __init__(self, max_value_bytes: int, max_command_bytes: int, is_authenticated: Callable[[], bool]) -> None:
        super().__init__()
        self._max_value_bytes = max_value_bytes
        self._max_command_bytes = max_command_bytes
        self._is_authenticated = is_authenticated

    @override
    def _parse(self) -> Generator[Request | NeedsMemory | None]:
        max_lines = _MAX_SPLIT_LINES
        while True:
            while not self._begin_command():
                yield None
            if commands := self._split_commands(max_lines):
                self.is_within_command, max_lines = False, _MAX_SPLIT_LINES
                yield from commands
                del commands  # so that an idle connection does not keep its last arguments in memory
                continue
            request = yield from self._read_request()
            self.is_within_command = False
            if request:
                yield request
            del request
            # The fast `_split_commands` could not parse the last command, and may fail again. To waste little work, let
            # it split off only the next command's lines. Their number follows from the array header, such as `*3`,
            # which is looked for in the next 6 bytes.
            first_line = self._buffer[self._position : self._position + 6].partition(b"\r")[0]
            max_lines = _LINE_COUNTS.get(first_line, 0) if first_line else _MAX_SPLIT_LINES

    def _split_commands(self, max_lines: int) -> list[list[bytes]]:
        """Splits the input at CRLF, which is fast, and consumes and returns the leading complete commands.

        Stops at a command that is incomplete, inline, or has CRLF within an argument; `_read_request` parses that one.
        """
        unread = self._buffer[self._position :]
        if len(unread) > self._max_value_bytes:
            return []
        lines = unread.split(b"\r\n", max_lines)
        commands = []
        at, last = 0, len(lines) - 1
        while at < last and (line_count := _LINE_COUNTS.get(lines[at])) and (end := at + line_count) <= last:
            headers, args = lines[at + 1 : end : 2], lines[at + 2 : end : 2]
            if headers != [*map(bulk_header, map(len, args))]:  # an argument contains CRLF, or a header is malformed
                break
            commands.append(args)
            at = end
        if commands:
            self._buffer, self._position = b"\r\n".join(lines[at:]), 0
        return commands

    def _read_request(self) -> Generator[NeedsMemory | None, None, Request]:
        """Parses one command, a RESP array or an inline command. An empty line or array gives an empty list."""
        if self._buffer[self._position] == _TLS_HANDSHAKE:
            raise ForeignProtocol(
                "a client was disconnected, because REDIS_PORT has no TLS; use redis://, not rediss://, or in PEERS, "
                "use PEER_PORT"
            )
        line = yield from self._read_short_line()
        if line.startswith(b"*"):
            return (yield from self._read_array(_length(line, b"*", MAX_ARGS)))
        if is_request_line(line):
            raise ForeignProtocol(
                f"a client was disconnected, because REDIS_PORT is not for HTTP or TLS; {USE_OTHER_PORT}"
            )
        args = split_inline(line)
        too_long = {index: len(arg) for index, arg in enumerate(args) if len(arg) > self._max_value_bytes}
        return self._with_long_args(args, too_long) if too_long else args

    def _read_array(self, count: int) -> Generator[NeedsMemory | None, None, Request]:
        limit = self._max_command_bytes if self._is_authenticated() else _MAX_UNAUTHENTICATED_BYTES
        args: list[bytes] = []
        too_long: dict[int, int] = {}
        refusal, has_memory, may_split = "", False, True
        number = 0
        while number < count:
            if has_memory and may_split and not refusal:
                split = self._split_args(count - number, limit - self.command_bytes)
                may_split = split is not None  # a failed try takes long, and the next one would probably fail, too
                if split:
                    args += split
                    number += len(split)
                    continue
            number += 1
            size = _length((yield from self._read_short_line()), b"$", _MAX_SKIPPED_BYTES)
            is_too_long = size > self._max_value_bytes
            needed = self.command_bytes + (0 if is_too_long else size) + ARG_OVERHEAD_BYTES
            if not refusal and needed > limit:
                refusal = f"the command is too long (limit {limit} bytes)"
                args, self.command_bytes = [name[:100] for name in args[:1]], 0
            if refusal:
                yield from self._skip(size)
            elif is_too_long:
                yield from self._skip(size)
                too_long[len(args)] = size
                args.append(b"")
            else:
                if needed > SMALL_BODY_BYTES and not has_memory:
                    # A command acquires memory only once, for an estimate of its whole size: two commands that
                    # each hold some and wait for more could deadlock.
                    has_memory = True
                    estimate = needed * (count - 1) // max(1, number - 1)  # the command's name is no typical argument
                    yield NeedsMemory(max(needed, min(estimate, limit), min(_COPIES * estimate, limit // 2)))
                args.append((yield from self._read(size)))
            if (yield from self._read(2)) != b"\r\n":
                raise ProtocolError("Protocol error: a key or value is longer than its length says")
            self.command_bytes = 0 if refusal else needed
        if refusal:
            return OversizedCommand(b"".join(args), refusal)
        if has_memory:
            near_limit.note(Limit.COMMAND_SIZE, self.command_bytes, limit)
            near_limit.note(Limit.COMMAND_SIZE, count, MAX_ARGS)
        return self._with_long_args(args, too_long) if too_long else args

    def _split_args(self, max_count: int, max_bytes: int) -> list[bytes] | None:
        """Splits the input at CRLF, which is fast, and consumes and returns the next arguments of a long command.

        Returns up to `max_count` arguments that have arrived completely. Returns None, and consumes nothing, if one of
        them has CRLF or a malformed header, or if they would take more than `max_bytes` of memory.
        """
        unread = self._buffer[self._position : self._position + min(_MAX_SPLIT_BYTES, self._max_value_bytes)]
        lines = unread.split(b"\r\n", 2 * max_count)[:-1]
        args = lines[1::2]
        headers = lines[: 2 * len(args) : 2]
        size = sum(map(len, args))
        memory = size + len(args) * ARG_OVERHEAD_BYTES
        if memory > max_bytes or headers != [*map(bulk_header, map(len, args))]:
            return None
        self._position += sum(map(len, headers)) + size + 2 * len(args) * len(b"\r\n")
        self.command_bytes += memory
        return args

    def _read_short_line(self) -> Reading[bytes]:
        line = yield from self._read_line(_MAX_LINE_BYTES)
        if line is None:
            raise ProtocolError("Protocol error: a line is too long")
        return line

    def _with_long_args(self, args: Sequence[bytes], sizes: Mapping[int, int]) -> OversizedCommand:
        """Returns the refusal of a command. `sizes` has the bytes of each too long one of `args`, by its index."""
        kept = [None if index in sizes else arg for index, arg in enumerate(args)]
        return OversizedCommand(args[0][:100], too_long_reason(max(sizes.values()), self._max_value_bytes), kept[1:])


def _length(line: bytes, kind: bytes, limit: int) -> int:
    """Returns the length in a RESP header such as `$5`, whose first byte must be `kind`.

    Raises ProtocolError if the header is malformed or the length exceeds `limit`. A negative array length counts as 0,
    as in Redis.
    """
    number = line[1:].removeprefix(b"-") if kind == b"*" else line[1:]
    if line[:1] != kind or not number.isdigit() or len(number) > 20:
        raise ProtocolError(f"Protocol error: expected '{kind.decode()}' and a length")
    if int(line[1:]) > limit:
        raise ProtocolError(f"Protocol error: a length is too large (limit {limit})")
    return max(0, int(line[1:]))
