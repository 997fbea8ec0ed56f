"""The text of `/stats` and of the command `stats`: one line `name=value` for each statistic.

Invariant: each line has exactly one `=`. A value's `=` and line breaks are escaped as in JSON, so a value that is JSON
needs no further decoding. The client (`Client.stats`) and the status page (`ask.js`) decode the escapes.
"""

import re
from collections.abc import Mapping

_ESCAPED = re.compile(r"[=\r\n]|\\(?=u00(?:3d|0d|0a|5c))")
"""Matches a character to escape. A backslash is one only where it would be taken for the start of an escape."""


def format_stats(stats: Mapping[str, object]) -> str:
    """Returns the lines of some statistics."""
    return "".join(f"{name}={_ESCAPED.sub(_escape, str(value))}\n" for name, value in stats.items())


def _escape(match: re.Match[str]) -> str:
    return f"\\u{ord(match[0]):04x}"
