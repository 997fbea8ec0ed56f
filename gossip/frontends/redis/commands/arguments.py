"""Parses the arguments that Redis commands have in common: integers, decimal numbers, patterns and scan options."""

import re
from collections.abc import Callable, Sequence
from typing import NamedTuple

from gossip.frontends.redis.resp.replies import NOT_INTEGER, CommandError, OverLimit
from gossip.pubsub.batches import MAX_CHANNEL_BYTES
from gossip.store.keys.patterns import compile_pattern

SYNTAX_ERROR = "ERR syntax error"

MAX_INT64 = 2**63 - 1
_INTEGER = re.compile(rb"0|-?[1-9][0-9]{0,18}")

FLOAT = re.compile(rb"[+-]?(?:(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:e[+-]?[0-9]{1,4})?|inf(?:inity)?)", re.IGNORECASE)
NOT_FLOAT = "ERR value is not a valid float"
MAX_FLOAT_BYTES = 5 * 1024
"""The most characters of a float, as an argument and as a result."""


def is_int64(number: int) -> bool:
    """Whether a number fits a signed 64-bit integer, the range of Redis' integers."""
    return -MAX_INT64 - 1 <= number <= MAX_INT64


def is_integer(arg: bytes) -> bool:
    """Whether Redis takes these bytes for an integer: 64 bits, without a plus sign, space or leading zero."""
    return _INTEGER.fullmatch(arg) is not None and is_int64(int(arg))


def parse_integer(arg: bytes, error: str = NOT_INTEGER, minimum: int = -MAX_INT64 - 1) -> int:
    """Parses a signed 64-bit integer of at least `minimum`. Raises CommandError with the text `error`."""
    if not is_integer(arg) or (number := int(arg)) < minimum:
        raise CommandError(error)
    return number


def parse_pairs(args: Sequence[bytes], command: str) -> dict[bytes, bytes]:
    """Returns alternating names and values as a dict. Raises CommandError, which names `command`, if one is missing."""
    if len(args) % 2:
        raise CommandError(f"ERR wrong number of arguments for '{command}' command")
    return dict(zip(args[::2], args[1::2], strict=True))


def check_pattern(pattern: bytes) -> bytes:
    """Returns a glob pattern unchanged. Raises OverLimit if it is too long to match with little CPU and memory."""
    if len(pattern) > MAX_CHANNEL_BYTES:
        raise OverLimit(f"the pattern is too long (limit {MAX_CHANNEL_BYTES} bytes)")
    return pattern


def parse_cursor(arg: bytes) -> int:
    """Parses the cursor of SCAN, or of a command such as HSCAN. Raises CommandError."""
    if not arg.isdigit() or len(arg) > 20:
        raise CommandError("ERR invalid cursor")
    return int(arg)


class ScanOptions(NamedTuple):
    """The options MATCH, COUNT and TYPE of SCAN, and of commands such as HSCAN."""

    pattern: bytes
    batch_size: int
    type_name: bytes | None

    @property
    def matches(self) -> Callable[[bytes], object]:
        """A test for whether a name matches the pattern. Each access compiles the pattern."""
        return compile_pattern(self.pattern).fullmatch


def parse_scan_options(args: Sequence[bytes], allows_type: bool = False) -> ScanOptions:
    """Parses the arguments after a scan's cursor. Raises CommandError."""
    if len(args) % 2:
        raise CommandError(SYNTAX_ERROR)
    named = dict(zip(map(bytes.upper, args[::2]), args[1::2], strict=True))
    options = ScanOptions(
        pattern=check_pattern(named.pop(b"MATCH", b"*")),
        batch_size=parse_integer(named.pop(b"COUNT", b"10")),
        type_name=named.pop(b"TYPE", None) if allows_type else None,
    )
    if named or options.batch_size < 1:
        raise CommandError(SYNTAX_ERROR)
    return options
