"""The boolean words, and *mistyped* flags, for which OpenFeature returns the application's default.

Invariant: a warning shows no value.
"""

import logging
import re

from gossip.input.json_input import parse_json
from gossip.observability.ignored_input import MAX_WARNINGS, shown
from gossip.parsing.text import decode_text
from gossip.store.entries.entry import Entry
from gossip.store.keys.flags import FLAG_PREFIX
from gossip.store.store import Store

_BOOLEANS = {"true": True, "false": False, "on": True, "off": False}

_MAX_LENGTH = 64
"""A longer value is not examined. A boolean word is shorter, even in UTF-16 with a line break."""

_ENV_VALUE = re.compile(rb"""[ \t]*(?P<quote>["']?)(?P<word>[\w.+-]+)(?P=quote)(?:[ \t]+(?:#.*)?)?""")
"""Matches one word of a `.env` file, with its quotes and its comment."""

_MAX_REMEMBERED = 1_000
"""The most mistyped flags that a node remembers. It misses further ones."""

log = logging.getLogger("gossipcar.serving")


def boolean_of(text: str) -> bool | None:
    """Returns the boolean that a flag's text stands for, in any letter case; None if it is no boolean word."""
    return _BOOLEANS.get(text.strip().lower())


def explain_emptied(key: bytes, old: Entry | None) -> str:
    """Returns the warning for a flag that becomes empty, if its `old` value was a boolean; else an empty string.

    axios and requests send no body for `false`. An empty flag that was no boolean is likely to be meant.
    """
    if not (key.startswith(FLAG_PREFIX) and old and _is_boolean(old.value or b"")):
        return ""
    return f"{_subject(key)} is now empty, not a boolean; some clients send no body for false, so write it as text"


def _is_boolean(value: bytes) -> bool:
    """Returns whether a value is a boolean word."""
    try:
        return len(value) <= _MAX_LENGTH and boolean_of(decode_text(value)) is not None
    except UnicodeDecodeError:
        return False


def _is_number(value: bytes) -> bool:
    try:
        return len(value) <= _MAX_LENGTH and type(parse_json(value)) in (int, float)
    except ValueError:
        return False


def without_env_syntax(key: bytes, value: bytes) -> bytes:
    """Returns a boolean flag without the quotes and the comment of a `.env` file, and a number without its comment.

    kubectl keeps both. Any other value stays as it is: `#` may belong to a string, and quotes make `"1.10"` one.
    """
    match = _ENV_VALUE.fullmatch(value) if key.startswith(FLAG_PREFIX) else None
    if not match or match["word"] == value.strip():
        return value
    if _is_boolean(match["word"]):
        return match["word"].lower()  # a node of 0.15 serves only this spelling as a boolean
    return match["word"] if _is_number(match["word"]) and not match["quote"] else value


def explain_quoted_number(key: bytes, value: bytes) -> str:
    """Returns the warning for a string of a seed file that is a number as a flag; empty for other strings."""
    if not (key.startswith(FLAG_PREFIX) and _is_number(value)):
        return ""
    advice = r'for a number, remove them; for text, write it like "\"1.10\""'
    return f"{_subject(key)} is a number, despite its quotes; {advice}"


def _subject(key: bytes) -> str:
    return f"the flag {shown(key.removeprefix(FLAG_PREFIX).decode(errors='replace'))}"


class MistypedFlags:
    """The boolean flags in the map that have become empty, whichever protocol or peer wrote them."""

    def __init__(self, store: Store) -> None:
        """Call this while the store is empty."""
        self._lock = store.lock
        self._problems: dict[bytes, str] = {}
        self._logged: list[str] = []
        store.on_change(self._on_change)

    def _on_change(self, key: bytes, old: Entry | None, new: Entry | None) -> None:
        if not key.startswith(FLAG_PREFIX) or (old and new and old.value == new.value):
            return
        self._problems.pop(key, None)
        problem = explain_emptied(key, old) if new and new.value == b"" else ""
        if problem and len(self._problems) < _MAX_REMEMBERED:
            self._problems[key] = problem

    def problems(self) -> list[str]:
        """Returns the warnings for up to `MAX_WARNINGS` of the flags, sorted."""
        with self._lock:
            problems = [*self._problems.values()]
        return sorted(problems)[:MAX_WARNINGS]

    def log_new(self) -> None:
        """Logs the `problems` that the previous call didn't have. One thread calls this, each second."""
        before, self._logged = self._logged, self.problems()
        for problem in self._logged:
            if problem not in before:
                log.warning("flag has the wrong type", extra={"problem": problem})
