"""Helpers for hand-written text: converts the encodings that editors use, and explains common mistakes in JSON."""

import codecs
from json import JSONDecodeError

ONE_OBJECT = 'put each entry under its key, all in one object: {"key": {"value": "text"}}'

_UTF16_BOMS = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)

_ADVICE = (
    (("//", "/*", "#"), "remove the comment"),
    (("```",), "remove the Markdown code fence"),
    (("'", "\u201c", "\u201d", "\u201e"), 'use straight double quotes (")'),
)
"""Hints for invalid JSON, as pairs of (possible texts at the position of the syntax error, hint for the user)."""


def to_utf8(content: bytes) -> bytes:
    """Returns text as UTF-8 without a byte order mark (BOM). Converts UTF-16 that has a BOM. Raises
    UnicodeDecodeError.
    """
    # Windows PowerShell saves files as UTF-16 with a byte order mark.
    if content.startswith(_UTF16_BOMS):
        return content.decode("utf-16").encode()
    return content.removeprefix(codecs.BOM_UTF8)


def explain_json_error(content: bytes, error: ValueError) -> str:
    """Returns a message that says why `content` is not valid JSON in UTF-8, with a hint if the mistake is a
    common one.
    """
    if content.startswith(_UTF16_BOMS) or b"\0" in content[:2]:
        return "it looks like UTF-16; save it as UTF-8"
    if isinstance(error, UnicodeDecodeError):
        line = error.object.count(b"\n", 0, error.start) + 1
        return f"line {line} has the byte {error.object[error.start]:#x}; save it as UTF-8"
    if not content.strip():
        return "it is empty"
    advice = _advice(error) if isinstance(error, JSONDecodeError) else None
    return f"{error}; {advice}" if advice else str(error)


def _advice(error: JSONDecodeError) -> str | None:
    before, after = error.doc[: error.pos].rstrip()[-1:], error.doc[error.pos : error.pos + 3]
    # For a trailing comma, Python 3.13 and later report the comma's position, and earlier versions the bracket's.
    if "trailing comma" in error.msg or (before == "," and after.startswith(("}", "]"))):
        return "remove the comma before the closing bracket"
    if error.msg == "Extra data" and after.startswith("{"):
        return ONE_OBJECT
    return next((advice for starts, advice in _ADVICE if after.startswith(starts)), None)
