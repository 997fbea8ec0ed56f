"""The command line: runs a node (`run_node`) or a command such as `get KEY`. This module has the commands' shared exit
statuses and output helpers.

Each command returns an exit status, and writes results to standard output and errors to standard error. Only
`run_node`, `doctor` and `redis_import` import the node's modules, so that the other commands start quickly.
"""

import errno
import os
import sys

DONE, NEGATIVE, WRONG_USAGE, NOT_REACHABLE, FAILED = range(5)
"""Exit statuses 0 to 4. NEGATIVE means that the command ran, but its answer is no: for example, the key is absent."""


class WrongUsage(Exception):
    """The command's arguments are invalid. The message says why."""


def write(data: bytes) -> None:
    """Writes to standard output. Raises OSError."""
    # `sys.stdout` is None if the process was started with standard output closed.
    if sys.stdout is None:
        raise OSError(errno.EBADF, os.strerror(errno.EBADF))
    sys.stdout.buffer.write(data)


def write_line(text: str, end: str = "\n") -> None:
    """Writes a line to standard output and flushes it. Raises OSError."""
    write(f"{text}{end}".encode())
    sys.stdout.flush()


def warn(message: str) -> None:
    """Prints a warning as one line on standard error."""
    fail(f"warning: {message}", DONE)


def fail(message: str, status: int) -> int:
    """Prints an error as one line on standard error. Returns `status`, the exit status, unchanged."""
    print(f"gossipcar: {' '.join(message.split())}", file=sys.stderr)
    return status
