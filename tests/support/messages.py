"""Compares a message with its key phrases, so that rewording the rest breaks no test."""

import re

_OUTSIDE_NUMBER = r"(?!(?<=\d)\d)"
_GAP = f"{_OUTSIDE_NUMBER}.*{_OUTSIDE_NUMBER}"
"""Matches any characters, but no part of a number, so that `... 2 s` differs from `12 s`."""


class Like:
    """Equals each line of text that matches a pattern, in which `...` stands for any characters.

    The line may be bytes, and may end with a line break. For example, `(422, Like("... limit 10 ..."))` equals a
    response's status and message. Don't use it for a message whose own `...` hides a secret.
    """

    __hash__ = None

    def __init__(self, pattern: str) -> None:
        self._pattern = pattern
        phrases = map(re.escape, re.split(r" ?\.\.\. ?", pattern))
        self._regex = re.compile(_GAP.join(phrases) + "\n?")

    def __eq__(self, other: object) -> bool:
        text = other.decode() if isinstance(other, bytes) else other
        return isinstance(text, str) and bool(self._regex.fullmatch(text))

    def __repr__(self) -> str:
        return f"Like({self._pattern!r})"
