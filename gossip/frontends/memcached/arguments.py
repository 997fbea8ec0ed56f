"""Validates the arguments of memcached commands.

Each public function takes a command line split at spaces, with the command's name first, and returns a `Command` or
raises CommandError. An invalid line gets the error that memcached gives, even an odd one, because clients depend on it.
"""

import re
from base64 import b64decode
from binascii import Error as NotBase64
from collections.abc import Mapping
from typing import NamedTuple

from gossip.keyspace.keys import is_internal, is_valid
from gossip.store.errors import WriteRefused

MAX_KEY_BYTES = 250
"""The most bytes in a key, as in memcached. Clients rely on this limit, and hash longer keys."""

UNKNOWN = b"ERROR"
"""The reply to an unknown command, or to a command with the wrong number of arguments."""
BAD_FORMAT = b"CLIENT_ERROR bad command line format"
NOT_UTF8 = b"CLIENT_ERROR the key is not valid UTF-8"

_MAX_OPAQUE_BYTES = 32
_INTEGER = re.compile(rb"[+-]?[0-9]{1,20}")
MAX_LENGTH = 2**31 - 3
"""The greatest length, in bytes, that a command line may declare for the value that follows it."""


class CommandError(WriteRefused):
    """A command failed and changed nothing. `reply` is memcached's reply line for the failure, without CRLF."""

    def __init__(self, reply: bytes = UNKNOWN) -> None:
        super().__init__(reply)
        self.reply = reply


class Command(NamedTuple):
    """A validated command line. Each command uses only some of the fields."""

    name: bytes
    keys: tuple[bytes, ...] = ()
    """The command's keys, of which only reads have several. For `stats` and `lru_crawler`, the command's arguments."""
    flags: int = 0
    exptime: int = 0
    """memcached's expiration time: 0 for none, a TTL in seconds up to 30 days, and a Unix time above that."""
    cas: int = 0
    delta: int = 0
    options: Mapping[bytes, bytes] = {}
    """The flags of a meta command, in the order sent, as letter -> token. `T60` becomes `T` -> `60`."""
    numeric_options: Mapping[bytes, int] = {}
    """For the flags of a meta command that take a number, such as `T60`, the number by the flag's letter."""

    @property
    def is_quiet(self) -> bool:
        """Whether a meta command has the `q` flag, which suppresses the reply to a read miss or a successful write."""
        return b"q" in self.options

    @property
    def key(self) -> bytes:
        """The key of a command that has just one."""
        return self.keys[0]


def _number(arg: bytes, minimum: int, maximum: int, reply: bytes = BAD_FORMAT) -> int:
    if not _INTEGER.fullmatch(arg) or not minimum <= int(arg) <= maximum:
        raise CommandError(reply)
    return int(arg)


def _exptime(arg: bytes, reply: bytes = b"CLIENT_ERROR invalid exptime argument") -> int:
    return _number(arg, -(2**63), 2**63 - 1, reply)


def _check_key(key: bytes) -> bytes:
    if len(key) > MAX_KEY_BYTES:
        raise CommandError(BAD_FORMAT)
    return key


def _check_new_key(key: bytes) -> bytes:
    """Returns a key that may be written. Raises CommandError if it is too long, or not UTF-8 as HTTP clients need."""
    if not is_valid(_check_key(key)):  # of the checks in `is_valid`, only that for UTF-8 can still fail here
        raise CommandError(NOT_UTF8)
    return key


def _check_count(args: list[bytes], minimum: int, maximum: int) -> None:
    if not minimum <= len(args) <= maximum:
        raise CommandError


def read(args: list[bytes]) -> Command:
    """Parses `get` and `gets`: `<key>...`."""
    if len(args) < 2:
        raise CommandError
    if max(map(len, args)) > MAX_KEY_BYTES:
        raise CommandError(BAD_FORMAT)
    return Command(args[0], tuple(args[1:]))


def read_and_touch(args: list[bytes]) -> Command:
    """Parses `gat` and `gats`: `<exptime> <key>...`."""
    if len(args) < 2:
        raise CommandError
    exptime = _exptime(args[1])
    return Command(args[0], tuple(map(_check_key, args[2:])), exptime=exptime)


def write(args: list[bytes]) -> Command:
    """Parses a storage command such as `set`: `<key> <flags> <exptime> <bytes>`, and for `cas` also `<cas ID>`."""
    has_cas = args[0] == b"cas"
    required = 6 if has_cas else 5
    _check_count(args, required, required + 1)
    flags = _number(args[2], 0, 2**64 - 1) % 2**32
    exptime = _exptime(args[3], BAD_FORMAT)
    _number(args[4], 0, MAX_LENGTH)
    cas = _number(args[5], 0, 2**64 - 1) if has_cas else 0
    return Command(args[0], (_check_new_key(args[1]),), flags=flags, exptime=exptime, cas=cas)


def add(args: list[bytes]) -> Command:
    """Parses `incr` and `decr`: `<key> <delta>`."""
    _check_count(args, 3, 4)
    delta = _number(args[2], 0, 2**64 - 1, b"CLIENT_ERROR invalid numeric delta argument")
    return Command(args[0], (_check_key(args[1]),), delta=delta)


def touch(args: list[bytes]) -> Command:
    """Parses `touch`: `<key> <exptime>`."""
    _check_count(args, 3, 4)
    return Command(args[0], (_check_key(args[1]),), exptime=_exptime(args[2]))


def delete(args: list[bytes]) -> Command:
    """Parses `delete`: `<key>`."""
    if len(args) == 3 and args.pop() != b"0":  # old clients send a delay after the key; memcached accepts only 0
        raise CommandError(BAD_FORMAT + b".  Usage: delete <key> [noreply]")
    _check_count(args, 2, 2)
    return Command(args[0], (_check_key(args[1]),))


def flush(args: list[bytes]) -> Command:
    """Parses `flush_all`: `[<delay>]`."""
    _check_count(args, 1, 2)
    exptime = _exptime(args[1]) if len(args) > 1 else 0
    return Command(args[0], exptime=exptime)


def verbosity(args: list[bytes]) -> Command:
    """Parses `verbosity` and `cache_memlimit`: one number, which is validated and ignored."""
    _check_count(args, 2, 3)
    _number(args[1], 0, 2**32 - 1)
    return Command(args[0])


def other(args: list[bytes]) -> Command:
    """Parses a command whose arguments need no validation here, such as `stats`, and puts them into `Command.keys`."""
    return Command(args[0], tuple(args[1:]))


# Meta commands

_BAD_TOKEN = b"CLIENT_ERROR bad token in command line format"
_OPTIONS = b"bcCDfFhIJklLMNOPqRstTuv"
"""The flag letters that all meta commands accept. A command ignores flags that it has no use for, such as L and P,
which are for proxies."""


def meta(args: list[bytes]) -> Command:
    """Parses `mg`, `md` and `ma`: `<key> <flag>...`; and `ms`: `<key> <bytes> <flag>...`."""
    name, has_data = args[0], args[0] == b"ms"
    if len(args) < 2:
        raise CommandError
    first_flag = 3 if has_data else 2
    if len(args) < first_flag:
        raise CommandError(BAD_FORMAT)
    if has_data:
        _number(args[2], 0, MAX_LENGTH)
    options, numeric_options = _parse_options(name, args[first_flag:])
    key = _check_new_key(_decode_key(args[1]) if b"b" in options else args[1])
    return Command(name, (key,), options=options, numeric_options=numeric_options)


def _parse_options(name: bytes, args: list[bytes]) -> tuple[dict[bytes, bytes], dict[bytes, int]]:
    options: dict[bytes, bytes] = {}
    numeric_options: dict[bytes, int] = {}
    for arg in args:
        letter, token = arg[:1], arg[1:]
        is_known = letter in _OPTIONS
        if name in (b"md", b"ma") and (letter in options or not is_known):
            raise CommandError(b"CLIENT_ERROR invalid or duplicate flag")
        if letter in options:
            raise CommandError(b"CLIENT_ERROR duplicate flag")
        if not is_known:
            raise CommandError(b"CLIENT_ERROR invalid flag")
        if letter in b"TNR":
            numeric_options[letter] = _exptime(token, _BAD_TOKEN)
        elif letter in b"CDFJ":
            numeric_options[letter] = _number(token, 0, 2**64 - 1, _BAD_TOKEN)
        elif letter == b"M" and len(token) != 1:
            raise CommandError(b"CLIENT_ERROR incorrect length for M token")
        elif letter == b"O" and len(token) >= _MAX_OPAQUE_BYTES:
            raise CommandError(b"CLIENT_ERROR opaque token too long")
        options[letter] = token
    return options, numeric_options


def _decode_key(encoded: bytes) -> bytes:
    """Decodes a base64 key (meta flag `b`), which may contain spaces and control characters. Raises CommandError."""
    try:
        key = b64decode(encoded, validate=True)
    except NotBase64:
        key = b""
    if not key or is_internal(key):
        raise CommandError(b"CLIENT_ERROR error decoding key")
    return key
