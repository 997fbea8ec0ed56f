"""The arguments of memcached's commands: from the words of a line to a `Command`.

A wrong line gets the same answer as from memcached, also where that is odd, because clients depend on it.
"""

import re
from base64 import b64decode
from binascii import Error as NotBase64
from collections.abc import Mapping
from typing import NamedTuple

from gossip.service.keys import is_internal, is_valid
from gossip.store.errors import WriteRefused

MAX_KEY_BYTES = 250
"""The longest key. Clients count on this limit, and hash longer keys."""

UNKNOWN = b"ERROR"
"""The answer to an unknown command, or to one with the wrong number of words."""
BAD_FORMAT = b"CLIENT_ERROR bad command line format"
NOT_UTF8 = b"CLIENT_ERROR the key is not valid UTF-8"

_MAX_OPAQUE_BYTES = 32
_INTEGER = re.compile(rb"[+-]?[0-9]{1,20}")
MAX_LENGTH = 2**31 - 3
"""The longest data block that a line may name."""


class Refused(WriteRefused):
    """A command changed nothing. `answer` is what memcached answers then."""

    def __init__(self, answer: bytes = UNKNOWN) -> None:
        super().__init__(answer)
        self.answer = answer


class Command(NamedTuple):
    """A valid command line. Each command uses only some of the fields."""

    name: bytes
    keys: tuple[bytes, ...] = ()
    """One key, or several for `get` and its like. For `stats`, the names of what to show."""
    flags: int = 0
    expiry: int = 0
    """In seconds, as memcached counts them: see `Items`."""
    cas: int = 0
    delta: int = 0
    options: Mapping[bytes, bytes] = {}
    """The flags of a meta command by their letter, in order, each with its token."""
    arguments: Mapping[bytes, int] = {}
    """The tokens that are numbers, also by letter."""

    @property
    def is_quiet(self) -> bool:
        """Whether a meta command answers only what the client does not expect."""
        return b"q" in self.options

    @property
    def key(self) -> bytes:
        """The key of a command that has just one."""
        return self.keys[0]


def _number(word: bytes, least: int, most: int, answer: bytes = BAD_FORMAT) -> int:
    if not _INTEGER.fullmatch(word) or not least <= int(word) <= most:
        raise Refused(answer)
    return int(word)


def _expiry(word: bytes, answer: bytes = b"CLIENT_ERROR invalid exptime argument") -> int:
    return _number(word, -(2**63), 2**63 - 1, answer)


def _check_key(key: bytes) -> bytes:
    if len(key) > MAX_KEY_BYTES:
        raise Refused(BAD_FORMAT)
    return key


def _check_new_key(key: bytes) -> bytes:
    """Checks the key of a value to write, which others may read over HTTP."""
    if not is_valid(_check_key(key)):  # the other rules are those of the line's syntax
        raise Refused(NOT_UTF8)
    return key


def _check_count(words: list[bytes], least: int, most: int) -> None:
    if not least <= len(words) <= most:
        raise Refused


def read(words: list[bytes]) -> Command:
    if len(words) < 2:
        raise Refused
    if max(map(len, words)) > MAX_KEY_BYTES:
        raise Refused(BAD_FORMAT)
    return Command(words[0], tuple(words[1:]))


def read_and_touch(words: list[bytes]) -> Command:
    if len(words) < 2:
        raise Refused
    expiry = _expiry(words[1])
    return Command(words[0], tuple(map(_check_key, words[2:])), expiry=expiry)


def write(words: list[bytes]) -> Command:
    has_cas = words[0] == b"cas"
    _check_count(words, 5 + has_cas, 6 + has_cas)
    flags = _number(words[2], 0, 2**64 - 1) % 2**32
    expiry = _expiry(words[3], BAD_FORMAT)
    _number(words[4], 0, MAX_LENGTH)
    cas = _number(words[5], 0, 2**64 - 1) if has_cas else 0
    return Command(words[0], (_check_new_key(words[1]),), flags, expiry, cas)


def add(words: list[bytes]) -> Command:
    _check_count(words, 3, 4)
    delta = _number(words[2], 0, 2**64 - 1, b"CLIENT_ERROR invalid numeric delta argument")
    return Command(words[0], (_check_key(words[1]),), delta=delta)


def touch(words: list[bytes]) -> Command:
    _check_count(words, 3, 4)
    return Command(words[0], (_check_key(words[1]),), expiry=_expiry(words[2]))


def delete(words: list[bytes]) -> Command:
    if len(words) == 3 and words.pop() != b"0":  # old clients name a time
        raise Refused(BAD_FORMAT + b".  Usage: delete <key> [noreply]")
    _check_count(words, 2, 2)
    return Command(words[0], (_check_key(words[1]),))


def flush(words: list[bytes]) -> Command:
    _check_count(words, 1, 2)
    expiry = _expiry(words[1]) if len(words) > 1 else 0
    return Command(words[0], expiry=expiry)


def verbosity(words: list[bytes]) -> Command:
    _check_count(words, 2, 3)
    _number(words[1], 0, 2**32 - 1)
    return Command(words[0])


def other(words: list[bytes]) -> Command:
    return Command(words[0], tuple(words[1:]))


# Meta commands

_BAD_TOKEN = b"CLIENT_ERROR bad token in command line format"
_OPTIONS = b"bcCDfFhIJklLMNOPqRstTuv"
"""The flags that each meta command accepts. It ignores those that mean nothing to it, such as L and P for proxies."""


def meta(words: list[bytes]) -> Command:
    name, has_data = words[0], words[0] == b"ms"
    if len(words) < 2:
        raise Refused
    if len(words) < 2 + has_data:
        raise Refused(BAD_FORMAT)
    if has_data:
        _number(words[2], 0, MAX_LENGTH)
    options, arguments = _parse_options(name, words[2 + has_data :])
    key = _check_new_key(_decode_key(words[1]) if b"b" in options else words[1])
    return Command(name, (key,), options=options, arguments=arguments)


def _parse_options(name: bytes, words: list[bytes]) -> tuple[dict[bytes, bytes], dict[bytes, int]]:
    options: dict[bytes, bytes] = {}
    arguments: dict[bytes, int] = {}
    for word in words:
        letter, token = word[:1], word[1:]
        is_known = letter in _OPTIONS
        if name in (b"md", b"ma") and (letter in options or not is_known):
            raise Refused(b"CLIENT_ERROR invalid or duplicate flag")
        if letter in options:
            raise Refused(b"CLIENT_ERROR duplicate flag")
        if not is_known:
            raise Refused(b"CLIENT_ERROR invalid flag")
        if letter in b"TNR":
            arguments[letter] = _expiry(token, _BAD_TOKEN)
        elif letter in b"CDFJ":
            arguments[letter] = _number(token, 0, 2**64 - 1, _BAD_TOKEN)
        elif letter == b"M" and len(token) != 1:
            raise Refused(b"CLIENT_ERROR incorrect length for M token")
        elif letter == b"O" and len(token) >= _MAX_OPAQUE_BYTES:
            raise Refused(b"CLIENT_ERROR opaque token too long")
        options[letter] = token
    return options, arguments


def _decode_key(encoded: bytes) -> bytes:
    """Decodes a key, which may have spaces and control characters."""
    try:
        key = b64decode(encoded, validate=True)
    except NotBase64:
        key = b""
    if not key or is_internal(key):
        raise Refused(b"CLIENT_ERROR error decoding key")
    return key
