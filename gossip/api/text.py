"""Text that people type or save in an editor: its encoding, and the usual mistakes in hand-written JSON."""

import codecs
from json import JSONDecodeError

ONE_OBJECT = 'put each entry under its key, all in one object: {"key": {"value": "text"}}'

_UTF16_MARKS = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)

_ADVICE = (
    (("//", "/*", "#"), "remove the comment"),
    (("```",), "remove the Markdown code fence"),
    (("'", "\u201c", "\u201d", "\u201e"), 'use straight double quotes (")'),
)
"""How to fix JSON, by the text at which the parser stops."""


def to_utf8(content: bytes) -> bytes:
    """Converts UTF-16 that has a byte order mark, and removes the mark of UTF-8. Raises UnicodeDecodeError."""
    if content.startswith(_UTF16_MARKS):  # as Windows PowerShell saves files
        return content.decode("utf-16").encode()
    return content.removeprefix(codecs.BOM_UTF8)


def explain_json_error(content: bytes, error: ValueError) -> str:
    """Returns why the content is not JSON in UTF-8, and how to fix it if the mistake is a usual one."""
    if content.startswith(_UTF16_MARKS) or b"\0" in content[:2]:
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
    # Python 3.13 and later stop at the comma, earlier versions at the bracket.
    if "trailing comma" in error.msg or (before == "," and after.startswith(("}", "]"))):
        return "remove the comma before the closing bracket"
    if error.msg == "Extra data" and after.startswith("{"):
        return ONE_OBJECT
    return next((advice for starts, advice in _ADVICE if after.startswith(starts)), None)
