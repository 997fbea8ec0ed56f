"""Splits inline commands: plain lines, as typed into netcat or passed to `redis-cli --pipe`. Quoting follows Redis.

- Outside quotes, a backslash is an ordinary byte.
- In double quotes, `\\n`, `\\r`, `\\t`, `\\b`, `\\a` and `\\xHH` are escapes, and a backslash keeps any other byte.
- In single quotes, only `\\'` is an escape.
- A closing quote ends the argument.
"""

import re

from gossip.frontends.connection.parser import ProtocolError

_ARGUMENT = re.compile(
    rb"""
    (?P<bare> [^ \n\r\t"']* )
    (?: " (?P<double> (?: \\. | [^"\\] )* ) "
      | ' (?P<single> (?: \\' | \\(?!') | [^'\\] )* ) '
    )?
    (?: \s+ | \Z )
    """,
    re.VERBOSE | re.DOTALL,
)
_ESCAPE = re.compile(rb"\\(?:x([0-9A-Fa-f]{2})|(.))", re.DOTALL)
_ESCAPED = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}


def split_inline(line: bytes) -> list[bytes]:
    """Returns the name and the arguments of an inline command. Raises ProtocolError if its quotes are unbalanced."""
    line = line.lstrip()
    args, position = [], 0
    while position < len(line):
        match = _ARGUMENT.match(line, position)
        if match is None:
            raise ProtocolError("Protocol error: unbalanced quotes in request")
        double, single = match["double"] or b"", match["single"] or b""
        args.append(match["bare"] + _ESCAPE.sub(_unescape, double) + single.replace(b"\\'", b"'"))
        position = match.end()
    return args


def _unescape(match: re.Match[bytes]) -> bytes:
    return bytes([int(match[1], 16)]) if match[1] else _ESCAPED.get(match[2], match[2])
