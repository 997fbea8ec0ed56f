"""Parses memcached's text protocol: command lines, and the values (data blocks) that follow storage commands.

Invariants:

- Packet independence: the reply to a line does not depend on how it was split into packets. So a line is validated only
  when it is complete, unless its first bytes already decide the outcome.
- Length first: the length of a command's value is known before anything can refuse the command. Otherwise, the lines of
  the value would run as commands.
- `noreply` first: `noreply` is parsed before the command is validated. Otherwise, an error reply would put the client's
  commands and replies out of step.
"""

import re
from collections.abc import Callable, Generator, Iterator
from functools import partial
from itertools import batched
from typing import NamedTuple, override

from gossip.frontends.connection.cross_protocol import USE_OTHER_PORT, is_request_line
from gossip.frontends.connection.parser import ForeignProtocol, NeedsMemory, Parser, ProtocolError
from gossip.frontends.memcached.arguments import BAD_FORMAT, MAX_KEY_BYTES, Command, CommandError
from gossip.frontends.memcached.commands import COMMANDS, CommandSpec
from gossip.net.limits import SMALL_BODY_BYTES
from gossip.store.entries.entry import INTERNAL

_MAX_LINE_BYTES = 2048
"""The most bytes in a command line, except for multi-key reads."""
_MAX_READ_BYTES = 32 * 1024 * 1024
"""The most bytes in the line of a multi-key read. Some libraries ask for 100,000 keys at once."""
_LONG_LINE_BYTES = 1024 * 1024
"""Bytes of memory acquired for the command line of a multi-key read once it exceeds 64 KiB. Nearly all such lines
fit."""
_MAX_LOGIN_BYTES = 1024

match_get = re.compile(rb"get ([^\x00\r\n ][^\r\n ]{0,249})\r\n").match
"""Matches a `get` of one key, and captures the key."""
_SET = re.compile(rb"set ([!-~]{1,250}) ([0-9]{1,9}) ([0-9]{1,9}) ([0-9]{1,4})\r\n").match
"""Matches the command line of a small `set`, and captures its key, flags, exptime and length."""

KEYS_PER_BATCH = 250
"""A read of more keys is run and sent in batches of this many, to bound memory and let other clients run."""
_MAX_FEW_KEYS_BYTES = KEYS_PER_BATCH * (MAX_KEY_BYTES + 1)
"""The most bytes that one batch of keys takes. A longer line has several batches, or a key that is too long."""
_SPLIT_BYTES = 4096
"""Number of bytes of a long multi-key line that are split into keys at a time."""

_MANY_KEYS = re.compile(rb"(gets?|gats? {1,9}[^ ]{1,20}) {1,9}(?=[^ ])")
_INTERNAL_KEY = b" %c" % INTERNAL
_NUMBER = re.compile(rb"[+-]?[0-9]{1,20}").fullmatch


def _find_keys(line: bytes | bytearray) -> tuple[list[bytes], int] | None:
    """For a multi-key read, returns the arguments before its keys, and the offset of the first key; otherwise None.

    Examines only the first 64 bytes of the line.
    """
    found = _MANY_KEYS.match(line, 0, 64)
    return (bytes(found[1]).split(), found.end()) if found else None


class Line(NamedTuple):
    """A command line that is split but not validated yet: enough to know whether a value follows and a reply is due."""

    args: list[bytes]
    """The command's name and arguments, without `noreply`."""
    spec: CommandSpec | None
    """The command's entry in the command table; None if the command is unknown."""
    length: int | None = None
    """Length in bytes of the value that follows the line, without its CRLF; None if no value follows."""
    is_noreply: bool = False
    """Whether the line ends with `noreply`, so that no reply must be sent, not even an error."""
    names_internal_key: bool = False
    """Whether a key begins with a zero byte, which marks an internal key."""
    batches: Callable[[], Iterator[Line]] | None = None
    """For a read of many keys, splits it into shorter commands, such as `get <some of the keys>`; otherwise None. One
    invalid key fails the whole read."""

    @property
    def is_login(self) -> bool:
        """Whether the line may be a login, which memcached clients send as a `set` of the value `<user> <token>`.

        Only the value's length is checked, because some clients send `_` for the key, flags and expiration time.
        """
        return self.args[:1] == [b"set"] and self.length is not None and self.length <= _MAX_LOGIN_BYTES

    def parse(self) -> Command:
        """Validates the line's arguments, and returns the command. Raises CommandError."""
        if self.spec is None:
            raise CommandError
        if self.names_internal_key:
            raise CommandError(BAD_FORMAT)
        return self.spec.parse(self.args)


def _split_keys(line: bytes | bytearray, leading_args: list[bytes], at: int) -> Iterator[Line]:
    """Splits a read of many keys into command lines that each have one batch of keys.

    Each begins with `leading_args`, the command's name and any arguments before the keys. `at` is the byte offset of
    the first key. The line is split lazily, because short keys take 25 times their length as objects.
    """
    while at < len(line):
        latest = at + _SPLIT_BYTES + MAX_KEY_BYTES + 1
        end = line.find(b" ", at + _SPLIT_BYTES, latest)
        if end < 0:
            # No space to split at: the line ends within the searched range, or a key is too long and will be refused.
            end = min(latest, len(line))
        text = bytes(line[at - 1 : end])
        for keys in batched(filter(None, text.split(b" ")), KEYS_PER_BATCH):
            args = [*leading_args, *keys]
            yield Line(args, COMMANDS[args[0]], names_internal_key=_INTERNAL_KEY in text)
        at = end + 1


def _split(line: bytes | bytearray) -> Line:
    """Splits a command line, given without its line break, into arguments. Only spaces separate arguments."""
    has_many_args = len(line) > 2 * KEYS_PER_BATCH and line.count(b" ") > KEYS_PER_BATCH
    if (has_many_args or len(line) > _MAX_FEW_KEYS_BYTES) and (found := _find_keys(line)):
        leading_args, first_key_at = found
        batches = partial(_split_keys, line, leading_args, first_key_at)
        return Line(leading_args, COMMANDS[leading_args[0]], batches=batches)
    args = bytes(line).split(b" ")
    if b"" in args:
        args = [*filter(None, args)]
    spec = COMMANDS.get(args[0]) if args else None
    if spec is None:
        return Line(args, None)
    is_noreply = spec.accepts_noreply and len(args) > 1 and args[-1] == b"noreply"
    if is_noreply:
        args.pop()
    length = None
    if at := spec.length_index:
        length = _data_length(args, at)
        if length is None and line.startswith(args[0] + b"  "):  # two spaces after the name: the key is empty
            length = _data_length([args[0], b"", *args[1:]], at)
    return Line(args, spec, length, is_noreply, names_internal_key=_INTERNAL_KEY in line)


def _data_length(args: list[bytes], at: int) -> int | None:
    """Returns the length of the value that a storage command declares; None if there is no valid length.

    The length is `args[at]`, or a later argument if the client has sent a key with spaces.
    """
    # `args` starts with the command and the key, so this many numbers (flags, exptime) precede the length at `at`.
    before = at - 2
    places = [end for end in range(at, len(args)) if all(map(_NUMBER, args[end - before : end + 1]))]
    named = args[places[0] if places else at :][:1]
    return int(named[0]) if named and _NUMBER(named[0]) and int(named[0]) >= 0 else None


class ParsedCommand(NamedTuple):
    """A parsed memcached command, with its value."""

    line: Line
    command: Command | CommandError
    """The validated command, or the error to reply with if the command line is invalid. For a read of very many keys,
    the command's list of keys is empty, and `line.batches` yields them instead."""
    value: bytes | None = b""
    """The value after the command line, without its CRLF; None if the parser skips it, for example as too large."""


_GET_LINE, _SET_LINE = Line([b"get"], COMMANDS[b"get"]), Line([b"set"], COMMANDS[b"set"])

_BINARY_MAGIC, _TLS_HANDSHAKE = 0x80, 0x16
"""The first byte that a client of memcached's binary protocol sends, and the first byte that a TLS client sends."""
_NOT_FOR_HTTP = f"a client was disconnected, because MEMCACHED_PORT is not for HTTP or TLS; {USE_OTHER_PORT}"


def match_set(buffer: bytes, position: int, max_value_bytes: int) -> tuple[bytes, bytes, int, int, int] | None:
    """Parses a valid, complete `set` of a small value at a byte offset; returns None for any other input.

    The value must be shorter than `max_value_bytes`. Returns the key, the value, the client's flags, the expiration
    time in seconds, and the offset behind the command.
    """
    if line := _SET(buffer, position):
        key, flags, exptime, length = line.groups()
        start = line.end()
        end = start + int(length)
        if end - start < max_value_bytes and buffer.startswith(b"\r\n", end):
            return key, buffer[start:end], int(flags), int(exptime), end + len(b"\r\n")
    return None


class MemcachedParser(Parser[ParsedCommand]):
    """Turns the bytes of one memcached connection into requests."""

    def __init__(self, max_value_bytes: int, is_authenticated: Callable[[], bool]) -> None:
        """Values must be shorter than `max_value_bytes`. `is_authenticated` tells whether the client has logged in."""
        super().__init__()
        self._max_value_bytes = max_value_bytes
        self._is_authenticated = is_authenticated

    @override
    def _parse(self) -> Generator[ParsedCommand | NeedsMemory | None]:
        while True:
            while not self._begin_command():
                yield None
            if request := self._match_get_or_set():
                self.is_within_command = False
                yield request
            else:
                yield from self._read_request()
            del request  # so that an idle connection does not keep its last value in memory

    def _match_get_or_set(self) -> ParsedCommand | None:
        """Consumes and returns a single-key `get` or a complete small `set`, the most common commands; or else None."""
        if get := match_get(self._buffer, self._position):
            self._position = get.end()
            return ParsedCommand(_GET_LINE, Command(b"get", (get[1],)))
        if (found := match_set(self._buffer, self._position, self._max_value_bytes)) and self._is_authenticated():
            key, value, flags, exptime, self._position = found
            return ParsedCommand(_SET_LINE, Command(b"set", (key,), flags=flags, exptime=exptime), value)
        return None

    def _read_request(self) -> Generator[ParsedCommand | NeedsMemory | None]:
        """Parses and yields one request. A refused write is yielded before its data block, which is then discarded."""
        line = _split((yield from self._read_command_line()))
        command = _parse_line(line)
        value: bytes | None = b""
        if line.length is not None:
            if self._is_authenticated():
                is_wanted = isinstance(command, Command) and line.length < self._max_value_bytes
            else:
                is_wanted = line.is_login
            value = None
            if is_wanted:
                if line.length > SMALL_BODY_BYTES:
                    yield NeedsMemory(line.length)
                value = yield from self._read(line.length)
                if (yield from self._read(2)) != b"\r\n":
                    command = CommandError(b"CLIENT_ERROR bad data chunk")
        self.is_within_command = False
        yield ParsedCommand(line, command, value)
        if value is None and line.length is not None:
            yield from self._skip(line.length + len(b"\r\n"))

    def _read_command_line(self) -> Generator[NeedsMemory | None, None, bytes | bytearray]:
        if self._buffer[self._position] == _BINARY_MAGIC:
            raise ForeignProtocol(
                "a client was disconnected, because it speaks memcached's binary protocol; switch it to the text "
                "protocol, for example with OPT_BINARY_PROTOCOL=false, binary=False, or protocol: :meta in dalli 3.2+"
            )
        if self._buffer[self._position] == _TLS_HANDSHAKE:
            # Answer the TLS handshake with plain text, so that the client reports that the server lacks TLS. If the
            # connection were just closed, the client would report a network failure.
            raise ForeignProtocol(_NOT_FOR_HTTP, b"ERROR\r\n")
        line: bytes | bytearray | None = yield from self._read_line(_MAX_LINE_BYTES)
        if line is None:
            if not _find_keys(self._buffer[self._position : self._position + 64]):
                raise _too_long(_MAX_LINE_BYTES)
            line = yield from self._read_long_line(_MAX_READ_BYTES if self._is_authenticated() else SMALL_BODY_BYTES)
        if is_request_line(line):
            raise ForeignProtocol(_NOT_FOR_HTTP)
        return line

    def _read_long_line(self, limit: int) -> Generator[NeedsMemory | None, None, bytearray]:
        """Returns the line of a multi-key read, of up to `limit` bytes, as a bytearray to avoid a large copy."""
        line, has_memory = bytearray(), False
        while True:
            end = self._buffer.find(b"\n", self._position)
            line += self._take(self.unread_bytes if end < 0 else end - self._position)
            self.command_bytes = len(line)
            length = len(line) - 1 if line.endswith(b"\r") else len(line)
            if length > limit:
                raise _too_long(limit)
            if end >= 0:
                self._position += 1
                del line[length:]
                return line
            if len(line) > SMALL_BODY_BYTES and not has_memory:
                has_memory = True
                yield NeedsMemory(_LONG_LINE_BYTES)
            else:
                yield None


def _parse_line(line: Line) -> Command | CommandError:
    try:
        return Command(line.args[0]) if line.batches else line.parse()
    except CommandError as error:
        return CommandError(error.reply)  # a copy, because the original's traceback forms a reference cycle


def _too_long(limit: int) -> ProtocolError:
    return ProtocolError(f"the line is too long (limit {limit} bytes)", 413)
