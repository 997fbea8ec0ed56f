"""Parses RESP requests. A request is a list of arguments, each with its length in front.

A request that is too long is skipped to its end by these lengths, so none of its data is taken for a command.
"""

import re
from collections.abc import Callable, Generator
from typing import NamedTuple

from gossip.command_port.cross_protocol import is_request_line
from gossip.command_port.parser import ForeignProtocol, NeedsMemory, Parser, ProtocolError, Reading
from gossip.net.limits import SMALL_BODY_BYTES
from gossip.redis.inline import split_inline
from gossip.redis.replies import length_line

MAX_ARGUMENTS = 250_000
"""Many short arguments take far more memory than their bytes."""
ARGUMENT_OVERHEAD_BYTES = 64
"""The memory that an argument takes besides its bytes."""

_MAX_LINE_BYTES = 64 * 1024
"""The longest inline command, and the longest line with a length."""
_MAX_SKIPPED_BYTES = 512 * 1024 * 1024
"""The longest value of Redis. No client sends more, so the length is wrong."""
_MAX_UNAUTHENTICATED_BYTES = 16 * 1024
"""The longest command before AUTH."""

_GET = re.compile(rb"\*2\r\n\$3\r\n(?:GET|get)\r\n\$([0-9]{1,3})\r\n([^\r]{1,999})\r\n").fullmatch
"""A lone GET, which makes up most of the traffic."""
_TLS = 0x16
"""The first byte of a TLS handshake."""
_LINES_AT_ONCE = 2000
_LINES = {b"*%d" % count: 2 * count + 1 for count in range(1, _LINES_AT_ONCE // 2)}
"""The number of a command's lines by its first line: each argument has one, and one with its length."""


class Oversized(NamedTuple):
    """A command that was skipped."""

    name: bytes
    reason: str


Request = list[bytes] | Oversized
"""A command's name and arguments."""


class RedisParser(Parser[Request]):
    def __init__(self, max_value_bytes: int, max_command_bytes: int, is_authenticated: Callable[[], bool]) -> None:
        super().__init__()
        self._max_value_bytes = max_value_bytes
        self._max_command_bytes = max_command_bytes
        self._is_authenticated = is_authenticated

    def _parse(self) -> Generator[Request | NeedsMemory | None, None, None]:
        most_lines = _LINES_AT_ONCE
        while True:
            while not self._begin_command():
                yield None
            if commands := self._split_plain(most_lines):
                self.is_within_command, most_lines = False, _LINES_AT_ONCE
                yield from commands
                del commands  # an idle connection keeps no arguments alive
                continue
            request = yield from self._read_request()
            self.is_within_command = False
            if request:
                yield request
            del request
            # The next command is probably not plain either, so splitting all that follows it would be in vain.
            first_line = self._buffer[self._position : self._position + 6].partition(b"\r")[0]
            most_lines = _LINES.get(first_line, 0) if first_line else _LINES_AT_ONCE

    def _split_plain(self, most_lines: int) -> list[list[bytes]]:
        """Consumes the next commands as long as they are complete, and no argument has a line break. The fast path."""
        unread = self._buffer[self._position :]
        if len(unread) > self._max_value_bytes:
            return []
        if (get := _GET(unread)) and len(get[2]) == int(get[1]):
            self._position = len(self._buffer)
            return [[b"GET", get[2]]]
        lines = unread.split(b"\r\n", most_lines)
        commands = []
        at, last = 0, len(lines) - 1
        while at < last and (end := at + _LINES.get(lines[at], last + 1)) <= last:
            arguments = lines[at + 2 : end : 2]
            if lines[at + 1 : end : 2] != [*map(length_line, map(len, arguments))]:
                break
            commands.append(arguments)
            at = end
        if commands:
            self._buffer, self._position = b"\r\n".join(lines[at:]), 0
        return commands

    def _read_request(self) -> Generator[NeedsMemory | None, None, Request]:
        """Reads one command in any form. An empty line or array gives an empty list."""
        if self._buffer[self._position] == _TLS:
            raise ForeignProtocol(
                "a client was disconnected, because REDIS_PORT has no TLS; use redis://, not rediss://"
            )
        line = yield from self._read_short_line()
        if line.startswith(b"*"):
            return (yield from self._read_array(_length(line, b"*", MAX_ARGUMENTS)))
        if is_request_line(line):
            raise ForeignProtocol(
                "a client was disconnected, because REDIS_PORT is not for HTTP or TLS; use CLIENT_PORT"
            )
        arguments = split_inline(line)
        too_long = (len(argument) for argument in arguments if len(argument) > self._max_value_bytes)
        return Oversized(arguments[0], self._too_long(size)) if (size := next(too_long, 0)) else arguments

    def _read_array(self, count: int) -> Generator[NeedsMemory | None, None, Request]:
        limit = self._max_command_bytes if self._is_authenticated() else _MAX_UNAUTHENTICATED_BYTES
        arguments: list[bytes] = []
        refusal, has_reserved = "", False
        for number in range(1, count + 1):
            size = _length((yield from self._read_short_line()), b"$", _MAX_SKIPPED_BYTES)
            needed = self.command_bytes + size + ARGUMENT_OVERHEAD_BYTES
            if not refusal and (size > self._max_value_bytes or needed > limit):
                is_value = size > self._max_value_bytes
                refusal = self._too_long(size) if is_value else f"the command is too long (limit {limit} bytes)"
                arguments, self.command_bytes = [name[:100] for name in arguments[:1]], 0
            if refusal:
                yield from self._skip(size)
            else:
                if needed > SMALL_BODY_BYTES and not has_reserved:
                    # Only once, because two commands that wait to grow would deadlock. So it estimates the rest.
                    has_reserved = True
                    yield NeedsMemory(max(needed, min(needed * count // number, limit // 2)))
                arguments.append((yield from self._read(size)))
                self.command_bytes = needed
            if (yield from self._read(2)) != b"\r\n":
                raise ProtocolError("Protocol error: a key or value is longer than its length says")
        return Oversized(b"".join(arguments), refusal) if refusal else arguments

    def _read_short_line(self) -> Reading[bytes]:
        line = yield from self._read_line(_MAX_LINE_BYTES)
        if line is None:
            raise ProtocolError("Protocol error: a line is too long")
        return line

    def _too_long(self, size: int) -> str:
        return f"a key or value is too long: {size} bytes (limit {self._max_value_bytes})"


def _length(line: bytes, kind: bytes, limit: int) -> int:
    """Returns the number in a line such as `$5`. A negative number of arguments counts as 0, as in Redis."""
    number = line[1:].removeprefix(b"-") if kind == b"*" else line[1:]
    if line[:1] != kind or not number.isdigit() or len(number) > 20:
        raise ProtocolError(f"Protocol error: expected '{kind.decode()}' and a length")
    if int(line[1:]) > limit:
        raise ProtocolError(f"Protocol error: a length is too large (limit {limit})")
    return max(0, int(line[1:]))
