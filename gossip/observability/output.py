"""Non-blocking writes to standard output and standard error.

A write to a full pipe blocks until the reader, such as a log collector, drains the pipe. Invariants:
- Callers never block: one background thread writes, and all other threads only queue their lines.
- Bounded queue: when MAX_LINES lines are queued, further lines are dropped and counted.
"""

import os
import select
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from typing import TextIO

MAX_LINES = 10_000
"""Capacity of a `LineWriter`'s queue, in lines. Further lines are dropped and counted."""

PAUSE_SECONDS = 0.01
"""Seconds that the writer thread sleeps after each write. Lines queued meanwhile are written as one batch, because in
Python a thread switch costs more than writing a line."""

CLOSE_SECONDS = 2.0
"""Maximum seconds that `LineWriter.close` waits for the queued lines to be written."""


class LineWriter:
    """Writes lines to a stream, in their order, on a daemon thread."""

    def __init__(self, stream: TextIO | None) -> None:
        # Write to the file descriptor, not the stream object: a blocked write would hold the stream's lock, and Python
        # waits for that lock at exit.
        self._descriptor = stream.fileno() if stream else os.open(os.devnull, os.O_WRONLY)
        self._queue: SimpleQueue[str] = SimpleQueue()
        self._closing = False
        self._overflowed = 0
        self._failed = 0
        self._describe_gap: Callable[[int], str] = "{} lines were dropped\n".format
        self._thread = threading.Thread(target=self._run, name="output", daemon=True)
        # If the system refuses another thread (RuntimeError), lines stay queued until `close` writes them.
        with suppress(RuntimeError):
            self._thread.start()

    @property
    def dropped(self) -> int:
        """The number of lines that were dropped, because the queue was full or a write to the stream failed."""
        return self._overflowed + self._failed

    def report_gaps_with(self, describe: Callable[[int], str]) -> None:
        """Reports dropped lines with the line `describe(count)` from now on, instead of in plain text.

        This is no constructor argument, because the writer must exist before the settings name the log format.
        """
        self._describe_gap = describe

    def write(self, line: str) -> None:
        """Queues a line, which must end with a line break. Never blocks: if the queue is full, the line is dropped."""
        if self._queue.qsize() < MAX_LINES:
            self._queue.put(line)
        else:
            self._overflowed += 1

    def close(self) -> bool:
        """Flushes the queue and stops the writer thread, waiting CLOSE_SECONDS at most.

        Returns whether every line was written.
        """
        if not self._closing:
            self._closing = True
            # The empty string wakes the writer thread if it is blocked on an empty queue.
            self._queue.put("")
            if self._thread.ident:
                self._thread.join(CLOSE_SECONDS)
            else:
                self._run()
        return not (self._thread.is_alive() or self.dropped)

    def _run(self) -> None:
        reported = 0
        while not (self._closing and self._queue.empty()):
            lines = self._queue.get() + "".join(self._queue.get() for _ in range(self._queue.qsize()))
            gap = self.dropped - reported
            try:
                self._write(lines + self._describe_gap(gap) if gap else lines)
                reported += gap
            except OSError:
                self._failed += lines.count("\n")
            time.sleep(PAUSE_SECONDS)

    def _write(self, text: str) -> None:
        rest = memoryview(text.encode(errors="backslashreplace"))
        while rest:
            try:
                rest = rest[os.write(self._descriptor, rest) :]
            except BlockingIOError:
                # A process that shares the stream has made it non-blocking, so wait until the stream is writable.
                select.select((), (self._descriptor,), ())
