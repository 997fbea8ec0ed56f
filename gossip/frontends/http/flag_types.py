"""Finds *mistyped* flags, such as the string `False`. For these, OpenFeature returns the application's default.

Invariants:

- Any writer: a slow scan finds the flags of all protocols and peers, so the store's writes check nothing. In a large
  map that takes minutes, so the routes that have a flag at hand report it, too.
- No secrets: a warning shows no value but a spelling of the four boolean words.
"""

import threading

from gossip.frontends.http.formats.json_input import parse_json
from gossip.frontends.http.formats.text import to_utf8
from gossip.frontends.http.ignored_input import MAX_WARNINGS, log_problem, shown
from gossip.store.store import Store

PREFIX = b"flags/"
"""The key prefix under which feature flags are stored in the map."""

BOOLEANS = {"on": True, "off": False}
"""Words that count as boolean flag values, in addition to JSON's `true` and `false`."""

_WORDS = {*BOOLEANS, "true", "false"}

_MAX_LENGTH = 64
"""A longer value is not examined. A boolean word is shorter, even in UTF-16 with a line break."""

_KEYS_PER_SECOND = 1_000
"""The most keys that the scan examines per second, in about a millisecond."""


def explain_boolean(key: bytes, value: bytes) -> str:
    """Returns the warning for a flag that only its letter case keeps from being a boolean; empty for other values."""
    if not key.startswith(PREFIX) or len(value) > _MAX_LENGTH:
        return ""
    try:
        word = to_utf8(value).decode().strip()
    except UnicodeDecodeError:
        return ""
    if word in _WORDS or word.lower() not in _WORDS:
        return ""
    return f"{_subject(key)} is the string {word}, not a boolean; write {word.lower()}"


def explain_quoted_number(key: bytes, value: bytes) -> str:
    """Returns the warning for a flat string of a seed file that is a number as a flag; empty for other strings."""
    if not key.startswith(PREFIX) or len(value) > _MAX_LENGTH:
        return ""
    try:
        is_number = type(parse_json(value)) in (int, float)
    except ValueError:
        return ""
    advice = r'remove them, or write a string like "\"1.10\""'
    return f"{_subject(key)} is a number, despite its quotes; {advice}" if is_number else ""


def _subject(key: bytes) -> str:
    return f"the flag {shown(key.removeprefix(PREFIX).decode(errors='replace'))}"


class MistypedFlags:
    """Up to `MAX_WARNINGS` flags in the map that were meant as booleans. Thread-safe; one thread calls `check`."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._lock = threading.Lock()
        self._keys: set[bytes] = set()
        self._cursor = 0
        self._scanned_fingerprint: int | None = None
        """The store's root hash when the latest scan began."""

    def note(self, key: bytes, value: bytes) -> str:
        """Remembers a flag if it is mistyped, and logs it once. Returns its warning; empty for other values."""
        if problem := explain_boolean(key, value):
            with self._lock:
                is_new = key not in self._keys and len(self._keys) < MAX_WARNINGS
                if is_new:
                    self._keys.add(key)
            if is_new:
                log_problem(problem)
        return problem

    def check(self) -> None:
        """Forgets repaired flags, and makes one step of the scan. Call this each second."""
        repaired = {key for key, problem in self._by_key().items() if not problem}
        with self._lock:
            self._keys -= repaired
        if not self._cursor:
            fingerprint = self._store.unswept_fingerprint()
            if fingerprint == self._scanned_fingerprint:
                return
            self._scanned_fingerprint = fingerprint
        # A scan by prefix would build the sorted index, which slows down each later write.
        keys, self._cursor = self._store.scan(self._cursor, _KEYS_PER_SECOND)
        for key in keys:
            if key.startswith(PREFIX):
                self.note(key, self._value_of(key))

    def problems(self) -> list[str]:
        """Returns the warnings for the flags that are still mistyped, sorted."""
        return sorted(filter(None, self._by_key().values()))

    def _by_key(self) -> dict[bytes, str]:
        with self._lock:
            keys = [*self._keys]
        return {key: explain_boolean(key, self._value_of(key)) for key in keys}

    def _value_of(self, key: bytes) -> bytes:
        entry = self._store.get(key)
        return (entry.value if entry else None) or b""
