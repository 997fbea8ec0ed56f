"""Reads and logs a node's `Warning` headers, with which it names a likely mistake in a request.

They go to `logging`, not to `warnings`: under `-W error`, `warnings.warn` would raise after a write has been made.
"""

import re
from collections.abc import Callable

from .wording import in_python_terms

type OnWarning = Callable[[str], object]
"""A function that gets the text of each of a node's warnings."""

MAX_LOGGED = 50
"""The most warnings that a process logs. A node has only a few texts for the client's requests."""

_WARNING = re.compile(r'299 - "([ -~]{1,1000}?)"(?=$|, *[0-9]{3} )')
"""Matches a node's warning in printable ASCII. A proxy may join several with commas, and add its own."""

_logged: set[str] = set()
"""Shared by all clients, because an application may create a client for each request."""


def parse_warnings(header: str) -> list[str]:
    """Returns the texts of a node's warnings in the value of a `Warning` header."""
    return _WARNING.findall(header)


def log_once(text: str) -> None:
    """Logs a node's warning, unless this process has logged the same text, or `MAX_LOGGED` others."""
    if text in _logged or len(_logged) >= MAX_LOGGED:
        return
    _logged.add(text)
    # Imported here, because importing `logging` at the top would slow down the command line tool.
    import logging

    logging.getLogger(__package__).warning("Gossipcar warns: %s", in_python_terms(text))
