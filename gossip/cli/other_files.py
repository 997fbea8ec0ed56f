"""Recognizes the files that users give to `import` by mistake, and says what to do with each."""

import re

START_BYTES = 2_000
"""Number of bytes at the start of a file by which it is recognized."""

_EXCERPT_CHARACTERS = 60

_FROM_REDIS = "start a Redis server with this file, and run `import redis://HOST:PORT`"

_FROM_CONSUL = (
    "a list of Consul's keys, whose values are base64; pipe it through "
    "`jq 'map({key: .%s, value: {base64: (.%s // \"\")}}) | from_entries'`"
)

_STRING = rb'"(?:[^"\\]|\\.)*"'
_OTHER_FIELDS = rb'(?:[^"{}]|%b)*' % _STRING
"""Matches JSON up to any field of the same object, but not into a nested one."""

# What follows the opening brace of an export's objects. Any other object may be a seed file.
_HEADER = rb'%b"format"\s*:\s*"gossipcar-export"' % _OTHER_FIELDS
_RECORD = rb'(?=%b"key"\s*:\s*")%b"(value|base64)"\s*:\s*"' % (_OTHER_FIELDS, _OTHER_FIELDS)
_END_LINE = rb'\s*"end"\s*:\s*true\s*,\s*"keys"\s*:\s*[0-9]+\s*\}'

_KINDS = (
    (rb"(REDIS|VALKEY)[0-9]{3}", f"an RDB dump of Redis; {_FROM_REDIS}"),
    (rb"\*[0-9]+\r?\n\$[0-9]|#TS:[0-9]", f"an append-only file of Redis; {_FROM_REDIS}"),
    (rb"file .+ seq [0-9]+ type [bhi]", f"the manifest of Redis' append-only files; {_FROM_REDIS}"),
    (rb"\x1f\x8b", "gzip data within another file; unpack it, or remove the text before it"),
    (rb"BZh[1-9]", "a bzip2 file; pipe it through `bzip2 -dc`"),
    (rb"\xfd7zXZ", "an xz file; pipe it through `xz -dc`"),
    (rb"\x28\xb5\x2f\xfd", "a zstd file; pipe it through `zstd -dc`"),
    (rb"\x04\x22\x4d\x18", "an LZ4 file; pipe it through `lz4 -dc`"),
    (rb"PK\x03\x04", "a zip archive; pipe it through `funzip`, or unpack it"),
    (rb"7z\xbc\xaf", "a 7z archive; unpack it"),
    (rb"(?s).{257}ustar *\0", "a tar archive; unpack it, or pipe the output of `tar -xOf FILE`"),
    (rb'\s*\[\s*\{\s*"key"\s*:\s*%b\s*,\s*"flags"\s*:' % _STRING, _FROM_CONSUL % ("key", "value")),
    (rb'\s*\[\s*\{(?=%b"LockIndex")' % _OTHER_FIELDS, _FROM_CONSUL % ("Key", "Value")),
    (rb"(?i)\s*\[\s*\{%b" % _HEADER, "a JSON array, as `jq -s` writes it; pipe it through `jq -c '.[]'`"),
    (
        rb"(?i)\s*\{[ \t\r]*\n%b" % _HEADER,
        "JSON with several lines for each object, as `jq .` writes it; pipe it through `jq -c .`",
    ),
    (rb"(?i)\s*\{(%b|%b)" % (_HEADER, _END_LINE), "a damaged part of one; export again"),
    # Many programs write `key` and `value`, and some encode both. So no advice adds the header to such records.
    (
        rb"(?i)\s*(\[\s*)?\{%b" % _RECORD,
        "records without a header; if they are a part of an export, export again, and select the keys with --prefix; "
        'if another program wrote them, decode its values, and write a seed file: one JSON object such as {"a": "1"}',
    ),
)
"""Pairs of (pattern for the start of a file, what the file is and how to import it). The first match counts."""


def describe(start: bytes) -> str:
    """Returns what a file that begins with `start` is, and what to do; empty for text that may be a seed file."""
    for pattern, description in _KINDS:
        if re.match(pattern, start):
            return description
    if _is_object(start) or _first_line(start)[:_EXCERPT_CHARACTERS].isprintable():
        return ""
    return "binary data; name a file that `export` wrote, or a seed file: one JSON object"


def quote_start(start: bytes) -> str:
    """Returns the first few characters of a text, which may be a program's error; empty for a JSON object."""
    line = _first_line(start)
    cut = "..." if len(line) > _EXCERPT_CHARACTERS else ""
    return "" if _is_object(start) else f"`{line[:_EXCERPT_CHARACTERS]}{cut}`"


def _is_object(start: bytes) -> bool:
    return start.lstrip().startswith(b"{")


def _first_line(start: bytes) -> str:
    return " ".join(start.partition(b"\n")[0].decode(errors="surrogateescape").split())
