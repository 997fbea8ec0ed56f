"""A terminal emulator that understands the few control sequences of the demo."""

import codecs
import os
import pty
import re
import select
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

from tests.support.nodes import ROOT, wait_until

_OUTPUT = re.compile(r"\x1b\[(?P<at>\d+);1H|\x1b(?P<code>\[2J|\[J|\[K|7|8)|(?P<control>[\r\n])|(?P<text>[^\x1b\r\n]+)")
_UNFINISHED = re.compile(r"\x1b(\[[\d;]*)?\Z")
"""The beginning of a control sequence whose rest comes with the next read."""


class Screen:
    """An emulated terminal of 24 lines, on which a test types to a process and reads the process's screen."""

    def __init__(self, process: subprocess.Popen[bytes], terminal: int) -> None:
        self.process = process
        self._terminal = terminal
        self._lines = [""] * 24
        self._row = self._column = 0
        self._saved = (0, 0)
        self._decoder = codecs.getincrementaldecoder("utf-8")()
        self._unfinished = ""

    def type(self, text: str) -> None:
        os.write(self._terminal, text.encode())

    def wait_for(self, pattern: str, seconds: float = 20.0) -> re.Match[str]:
        """Waits until the screen's text matches the regular expression `pattern`, and returns the match."""
        found: list[re.Match[str]] = []

        def is_shown() -> bool:
            found.extend(re.finditer(pattern, self.text, re.MULTILINE))
            return bool(found)

        wait_until(is_shown, seconds, f"{pattern!r} on\n{self.text}\n")
        return found[0]

    @property
    def text(self) -> str:
        """The current text of the screen, after applying all pending output of the process."""
        while select.select([self._terminal], [], [], 0)[0]:
            try:
                printed = os.read(self._terminal, 65536)
            except OSError:
                # On Linux, reading from a pseudo-terminal whose process has exited raises an error instead of returning
                # EOF.
                break
            if not printed:
                break
            self._print(self._unfinished + self._decoder.decode(printed))
        return "\n".join(line.rstrip() for line in self._lines)

    def _print(self, text: str) -> None:
        unfinished = _UNFINISHED.search(text)
        self._unfinished = unfinished[0] if unfinished else ""
        text = text.removesuffix(self._unfinished)
        pieces = list(_OUTPUT.finditer(text))
        assert "".join(piece[0] for piece in pieces) == text
        for piece in pieces:
            if piece["at"]:
                self._row, self._column = int(piece["at"]) - 1, 0
            elif piece["code"]:
                self._execute(piece["code"])
            elif piece["control"]:
                self._row, self._column = (self._row, 0) if piece[0] == "\r" else (self._row + 1, self._column)
            else:
                line = self._lines[self._row].ljust(self._column)
                self._lines[self._row] = line[: self._column] + piece[0] + line[self._column + len(piece[0]) :]
                self._column += len(piece[0])

    def _execute(self, code: str) -> None:
        if code == "7":
            self._saved = self._row, self._column
        elif code == "8":
            self._row, self._column = self._saved
        elif code == "[2J":
            self._lines = [""] * len(self._lines)
        else:
            self._lines[self._row] = self._lines[self._row][: self._column]
            if code == "[J":
                self._lines[self._row + 1 :] = [""] * (len(self._lines) - self._row - 1)


@contextmanager
def on_a_screen(command: Sequence[str], environ: Mapping[str, str]) -> Iterator[Screen]:
    """Runs a command on a terminal of its own, and kills it at the end of the `with` block."""
    here, there = pty.openpty()
    process = subprocess.Popen(
        command, cwd=ROOT, env={"TERM": "xterm", "COLUMNS": "120", **environ}, stdin=there, stdout=there, stderr=there
    )
    os.close(there)
    try:
        yield Screen(process, here)
    finally:
        process.kill()
        process.wait()
        os.close(here)
