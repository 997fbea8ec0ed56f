"""Parses memcached's text protocol: command lines, and the data blocks that follow some of them.

Rule 1: the answer to a line does not depend on the packets that it arrives in. So a line is checked as a whole, except
        for what its beginning already tells.
Rule 2: the size of a command's data block is known before anything can refuse the command. Otherwise, the lines of a
        value would run as commands.
Rule 3: `noreply` is parsed before the command is validated. Otherwise, an error would get the replies out of step.
"""

import re
from collections.abc import Callable, Generator, Iterator
from functools import partial
from typing import NamedTuple

from gossip.command_port.cross_protocol import is_request_line
from gossip.command_port.parser import ForeignProtocol, NeedsMemory, Parser, ProtocolError
from gossip.memcached.arguments import BAD_FORMAT, MAX_KEY_BYTES, Command, Refused
from gossip.memcached.commands import COMMANDS, CommandType
from gossip.net.limits import SMALL_BODY_BYTES
from gossip.store.pn_counter import INTERNAL

_MAX_LINE_BYTES = 2048
"""The longest line of a command with one key."""
_MAX_READ_BYTES = 32 * 1024 * 1024
"""The longest line of a command that reads many keys: some libraries ask for 100,000 at once."""
_LONG_LINE_BYTES = 1024 * 1024
"""Bytes of memory that a line over 64 KiB reserves. Nearly all are shorter."""
_MAX_LOGIN_BYTES = 1024

_GET = re.compile(rb"get ([^\x00\r\n ][^\r\n ]{0,249})\r\n").match
_SET = re.compile(rb"set ([!-~]{1,250}) ([0-9]{1,9}) ([0-9]{1,9}) ([0-9]{1,4})\r\n").match
"""The commands that make up most of the traffic, in their usual form."""

KEYS_AT_ONCE = 250
"""A command with more keys is answered in parts, so that it needs little memory and lets others run."""
_MAX_FEW_KEYS_BYTES = KEYS_AT_ONCE * (MAX_KEY_BYTES + 1)
"""A longer line has more keys, or one that is too long."""
_SPLIT_BYTES = 4096
"""How much of a long line is split into words at once."""

_MANY_KEYS = re.compile(rb"(gets?|gats? {1,9}[^ ]{1,20}) {1,9}(?=[^ ])")
_INTERNAL_KEY = b" %c" % INTERNAL
_NUMBER = re.compile(rb"[+-]?[0-9]{1,20}").fullmatch


def _find_keys(line: bytes | bytearray) -> tuple[list[bytes], int] | None:
    """Returns the words before the keys, and where these begin, if a command may name any number of keys.

    The first 64 bytes of the line are enough to tell.
    """
    found = _MANY_KEYS.match(line, 0, 64)
    return (bytes(found[1]).split(), found.end()) if found else None


class Line(NamedTuple):
    """A command line, as far as it is clear before anything can be refused."""

    words: list[bytes]
    """The name and what follows, without `noreply`."""
    type: CommandType | None
    """None if the command is unknown."""
    length: int | None = None
    """The size of the data block that follows, without its line break. None if there is none."""
    is_silent: bool = False
    """Whether the client reads no answer, not even a refusal."""
    names_internal_key: bool = False
    """Whether a key begins with the byte that marks internal ones."""
    parts: Callable[[], Iterator["Line"]] | None = None
    """If it reads many keys: yields lines that each read some of them. One invalid key fails them all."""

    @property
    def is_login(self) -> bool:
        """Whether its data may be a token. Some clients send `set _ _ _ <length>`."""
        return self.words[:1] == [b"set"] and self.length is not None and self.length <= _MAX_LOGIN_BYTES

    def parse(self) -> Command:
        """Raises Refused."""
        if self.type is None:
            raise Refused
        if self.names_internal_key:
            raise Refused(BAD_FORMAT)
        return self.type.parse(self.words)


def _split_keys(line: bytes | bytearray, first_words: list[bytes], at: int) -> Iterator[Line]:
    """Yields parts of a line that reads many keys, which begin at `at`, after the first words.

    Never has all words at once: short ones take 25 times their length.
    """
    while at < len(line):
        latest = at + _SPLIT_BYTES + MAX_KEY_BYTES + 1
        end = line.find(b" ", at + _SPLIT_BYTES, latest)
        if end < 0:
            end = min(latest, len(line))  # the end of the line, or within a key that is too long
        text = bytes(line[at - 1 : end])
        keys = [*filter(None, text.split(b" "))]
        for first in range(0, len(keys), KEYS_AT_ONCE):
            words = first_words + keys[first : first + KEYS_AT_ONCE]
            yield Line(words, COMMANDS[words[0]], names_internal_key=_INTERNAL_KEY in text)
        at = end + 1


def _split(line: bytes | bytearray) -> Line:
    """Splits a line, which has no line break any more. Only spaces separate words."""
    has_many_words = len(line) > 2 * KEYS_AT_ONCE and line.count(b" ") > KEYS_AT_ONCE
    if (has_many_words or len(line) > _MAX_FEW_KEYS_BYTES) and (found := _find_keys(line)):
        return Line(found[0], COMMANDS[found[0][0]], parts=partial(_split_keys, line, *found))
    words = bytes(line).split(b" ")
    if b"" in words:
        words = [*filter(None, words)]
    command_type = COMMANDS.get(words[0]) if words else None
    if command_type is None:
        return Line(words, None)
    is_silent = command_type.may_be_silent and len(words) > 1 and words[-1] == b"noreply"
    if is_silent:
        words.pop()
    length = None
    if at := command_type.length_at:
        length = _data_length(words, at)
        if length is None and line.startswith(words[0] + b"  "):  # the key is empty
            length = _data_length([words[0], b"", *words[1:]], at)
    return Line(words, command_type, length, is_silent, _INTERNAL_KEY in line)


def _data_length(words: list[bytes], at: int) -> int | None:
    """Returns the number that is the word `at`, or one further behind if the key has spaces."""
    before = at - 2  # flags and expiry are numbers, too
    places = [end for end in range(at, len(words)) if all(map(_NUMBER, words[end - before : end + 1]))]
    named = words[places[0] if places else at :][:1]
    return int(named[0]) if named and _NUMBER(named[0]) and int(named[0]) >= 0 else None


class Request(NamedTuple):
    line: Line
    command: Command | Refused
    """The arguments, or what is wrong with them. A line with `parts` has no keys here."""
    value: bytes | None = b""
    """The data block without its line break; None if it is skipped, as a value that is too large is."""


_GET_LINE, _SET_LINE = Line([b"get"], COMMANDS[b"get"]), Line([b"set"], COMMANDS[b"set"])

_BINARY, _TLS = 0x80, 0x16
"""The first byte in memcached's binary protocol, and in TLS."""
_NOT_FOR_HTTP = "a client was disconnected, because MEMCACHED_PORT is not for HTTP or TLS; use CLIENT_PORT"


class MemcachedParser(Parser[Request]):
    def __init__(self, max_value_bytes: int, is_authenticated: Callable[[], bool]) -> None:
        """Values must be shorter than `max_value_bytes`."""
        super().__init__()
        self._max_value_bytes = max_value_bytes
        self._is_authenticated = is_authenticated

    def _parse(self) -> Generator[Request | NeedsMemory | None, None, None]:
        while True:
            while not self._begin_command():
                yield None
            if request := self._match_usual():
                self.is_within_command = False
                yield request
            else:
                yield from self._read_request()
            del request  # an idle connection keeps no value alive

    def _match_usual(self) -> Request | None:
        """Consumes a `get` of one key, or a small `set` that has arrived whole. The fast path."""
        buffer = self._buffer
        if get := _GET(buffer, self._position):
            self._position = get.end()
            return Request(_GET_LINE, Command(b"get", (get[1],)))
        if (line := _SET(buffer, self._position)) and self._is_authenticated():
            key, flags, expiry, length = line.groups()
            end = line.end() + int(length)
            if int(length) < self._max_value_bytes and buffer.startswith(b"\r\n", end):
                self._position = end + 2
                return Request(_SET_LINE, Command(b"set", (key,), int(flags), int(expiry)), buffer[line.end() : end])
        return None

    def _read_request(self) -> Generator[Request | NeedsMemory | None, None, None]:
        """Yields one request in any form. A refused one comes before its data, which is skipped afterwards."""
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
                    command = Refused(b"CLIENT_ERROR bad data chunk")
        self.is_within_command = False
        yield Request(line, command, value)
        if value is None and line.length is not None:
            yield from self._skip(line.length + len(b"\r\n"))

    def _read_command_line(self) -> Generator[NeedsMemory | None, None, bytes | bytearray]:
        if self._buffer[self._position] == _BINARY:
            raise ForeignProtocol(
                "a client was disconnected, because it speaks memcached's binary protocol; switch it to the text "
                "protocol, for example with OPT_BINARY_PROTOCOL=false or binary=False"
            )
        if self._buffer[self._position] == _TLS:
            # to an answer, a TLS client reports that the server speaks no TLS, and not that the network failed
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
        """Returns a line that reads many keys. It is not copied, because it may be large."""
        line, has_reserved = bytearray(), False
        while True:
            end = self._buffer.find(b"\n", self._position)
            line += self._take(self.unread_bytes if end < 0 else end - self._position)
            self.command_bytes = len(line)
            if len(line) - line.endswith(b"\r") > limit:
                raise _too_long(limit)
            if end >= 0:
                self._position += 1
                del line[len(line) - line.endswith(b"\r") :]
                return line
            if len(line) > SMALL_BODY_BYTES and not has_reserved:
                has_reserved = True
                yield NeedsMemory(_LONG_LINE_BYTES)
            else:
                yield None


def _parse_line(line: Line) -> Command | Refused:
    try:
        return Command(line.words[0]) if line.parts else line.parse()
    except Refused as error:
        return Refused(error.answer)  # without the traceback, which would form a reference cycle


def _too_long(limit: int) -> ProtocolError:
    return ProtocolError(f"the line is too long (limit {limit} bytes)", 413)
