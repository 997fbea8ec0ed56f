"""Names the parameters and JSON fields that the API ignores: to the client, in the log, and for `doctor`.

The API promises to ignore unknown input, so it can't refuse it. Like Kubernetes, it answers with a `Warning` header for
each name.

Invariants:

- Only names: a value may be a session ID, and is never shown.
- Only text: a name is cut off and percent-encoded, so it is safe in a header, a log line and a terminal.
- Bounded: a response has at most `MAX_WARNINGS` names, and the node remembers `_MAX_REMEMBERED`.
"""

import logging
import threading
import time
from collections.abc import Callable, Iterable
from urllib.parse import quote

from gossip.clock import MonotonicSeconds
from gossip.observability.near_limit import REMEMBER_SECONDS

MAX_WARNINGS = 10
"""The most names in one response's headers. Their size stays within the 4 KiB that proxies allow for headers."""
MORE_IGNORED = "more input is ignored"
"""The last warning of a response that has too many."""

_MAX_REMEMBERED = 20
_NAME_CHARACTERS = 40

log = logging.getLogger("gossipcar.serving")


def shown(name: str) -> str:
    """Returns a name from a client in single quotes, cut off, and with only harmless ASCII characters."""
    encoded = quote(name[:_NAME_CHARACTERS], safe=" /;:,[]$@*+?", errors="replace")
    return f"'{encoded[:_NAME_CHARACTERS]}{'...' if max(len(name), len(encoded)) > _NAME_CHARACTERS else ''}'"


class IgnoredInput:
    """The parameters and fields that a node has ignored within the last hour. Thread-safe."""

    def __init__(self, now: Callable[[], MonotonicSeconds] = time.monotonic) -> None:
        self._now = now
        self._lock = threading.Lock()
        self._last_seen: dict[str, MonotonicSeconds] = {}
        """By problem, from the least to the most recent."""

    def note(self, place: str, problems: Iterable[str]) -> None:
        """Remembers the problems of some input, and logs the new ones. `place` names the input, such as `PUT /map`."""
        for problem in problems:
            text, now = f"{place}: {problem}", self._now()
            with self._lock:
                before = self._last_seen.pop(text, None)
                self._last_seen[text] = now
                if len(self._last_seen) > _MAX_REMEMBERED:
                    del self._last_seen[next(iter(self._last_seen))]
            if before is None or now - before > REMEMBER_SECONDS:
                log.warning("input ignored", extra={"problem": text})

    def forget(self, place: str) -> None:
        """Forgets the problems of an input that has been replaced."""
        with self._lock:
            self._last_seen = {text: at for text, at in self._last_seen.items() if not text.startswith(f"{place}: ")}

    def recent(self) -> list[str]:
        """Returns the problems with their places, sorted."""
        since = self._now() - REMEMBER_SECONDS
        with self._lock:
            return sorted(text for text, seen in self._last_seen.items() if seen > since)
