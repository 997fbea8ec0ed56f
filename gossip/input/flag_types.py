"""Finds *mistyped* flags, such as the string `False`. For these, OpenFeature returns the application's default.

Invariant: a warning shows no value but a spelling of the four boolean words.
"""

import logging

from gossip.input.json_input import parse_json
from gossip.input.text import to_utf8
from gossip.observability.ignored_input import MAX_WARNINGS, shown
from gossip.store.entries.entry import Entry
from gossip.store.keys.flags import FLAG_PREFIX
from gossip.store.store import Store

BOOLEANS = {"on": True, "off": False}
"""Words that count as boolean flag values, in addition to JSON's `true` and `false`."""

_WORDS = {*BOOLEANS, "true", "false"}

_MAX_LENGTH = 64
"""A longer value is not examined. A boolean word is shorter, even in UTF-16 with a line break."""

_MAX_REMEMBERED = 1_000
"""The most mistyped flags that a node remembers. It misses further ones."""

log = logging.getLogger("gossipcar.serving")


def explain_boolean(key: bytes, value: bytes) -> str:
    """Returns the warning for a flag that only its letter case keeps from being a boolean; empty for other values."""
    word = _word_of(value) if key.startswith(FLAG_PREFIX) else ""
    if word in _WORDS or word.lower() not in _WORDS:
        return ""
    return f"{_subject(key)} is the string {word}, not a boolean; write {word.lower()}"


def explain_emptied(key: bytes, old: Entry | None) -> str:
    """Returns the warning for a flag that becomes empty, if its `old` value was a boolean; else an empty string.

    axios and requests send no body for `false`. An empty flag that was no boolean is likely to be meant.
    """
    if not (key.startswith(FLAG_PREFIX) and old and is_boolean(old.value or b"")):
        return ""
    return f"{_subject(key)} is now empty, not a boolean; some clients send no body for false, so write it as text"


def is_boolean(value: bytes) -> bool:
    """Returns whether a value is a boolean word, in any letter case."""
    return _word_of(value).lower() in _WORDS


def _word_of(value: bytes) -> str:
    try:
        return to_utf8(value).decode().strip() if len(value) <= _MAX_LENGTH else ""
    except UnicodeDecodeError:
        return ""


def explain_quoted_number(key: bytes, value: bytes) -> str:
    """Returns the warning for a string of a seed file that is a number as a flag; empty for other strings."""
    if not key.startswith(FLAG_PREFIX) or len(value) > _MAX_LENGTH:
        return ""
    try:
        is_number = type(parse_json(value)) in (int, float)
    except ValueError:
        return ""
    advice = r'for a number, remove them; for text, write it like "\"1.10\""'
    return f"{_subject(key)} is a number, despite its quotes; {advice}" if is_number else ""


def _subject(key: bytes) -> str:
    return f"the flag {shown(key.removeprefix(FLAG_PREFIX).decode(errors='replace'))}"


class MistypedFlags:
    """The flags in the map that were meant as booleans, whichever protocol or peer wrote them."""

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
        if not new or new.value is None:
            return
        problem = explain_boolean(key, new.value) if new.value else explain_emptied(key, old)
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
