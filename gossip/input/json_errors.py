"""Explains common mistakes in hand-written JSON."""

from json import JSONDecodeError

from gossip.parsing.text import explain_decode_error

ONE_OBJECT = 'put each entry under its key, all in one object: {"key": {"value": "text"}}'
TOO_DEEP = "the JSON is nested too deeply"

_ADVICE = (
    (("//", "/*", "#"), "remove the comment"),
    (("```",), "remove the Markdown code fence"),
    (("'", "\u201c", "\u201d", "\u201e"), 'use straight double quotes (")'),
)
"""Hints for invalid JSON, as pairs of (possible texts at the position of the syntax error, hint for the user)."""


def explain_json_error(error: ValueError) -> str:
    """Returns why a text is not valid JSON in UTF-8, with a hint if the mistake is a common one."""
    if isinstance(error, UnicodeDecodeError):
        return explain_decode_error(error)
    if not isinstance(error, JSONDecodeError):
        return str(error).partition(";")[0]  # for a long number, the rest advises Python programmers
    if not error.doc.strip():
        return "it is empty"
    advice = _advice(error)
    return f"{error}; {advice}" if advice else str(error)


def _advice(error: JSONDecodeError) -> str | None:
    after = error.doc[error.pos : error.pos + 3]
    if error.msg == "Extra data" and after.startswith("{"):
        return ONE_OBJECT
    return next((advice for starts, advice in _ADVICE if after.startswith(starts)), None)
