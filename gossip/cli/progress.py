"""The progress line of the commands that go through many keys."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager


@contextmanager
def progress(verb: str, is_wanted: bool = True) -> Iterator[Callable[[int], None]]:
    """Yields a function that shows a progress line, with `verb` and a number of keys, on standard error.

    Shows nothing unless `is_wanted` is true and standard error is a terminal. Erases the line at the end.
    """
    is_shown = is_wanted and sys.stderr is not None and sys.stderr.isatty()
    text = ""

    def report(keys: int) -> None:
        nonlocal text
        if is_shown:
            text = f"{count_keys(keys)} {verb}"
            _redraw(text)

    try:
        yield report
    finally:
        if text:
            _redraw(" " * len(text))


def _redraw(text: str) -> None:
    """Writes over the terminal's current line, and leaves the cursor at its start."""
    sys.stderr.write(f"{text}\r")
    sys.stderr.flush()


def count(number: int, noun: str) -> str:
    """Returns a number with its noun for a message, such as `1 key` or `1,500 keys`."""
    return f"1 {noun}" if number == 1 else f"{number:,} {noun}s"


def count_keys(keys: int) -> str:
    """Returns a number of keys for a message."""
    return count(keys, "key")
