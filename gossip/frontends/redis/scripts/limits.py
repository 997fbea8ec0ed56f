"""The limits of scripts, and the errors for a script that exceeds one.

No error's code is ERR, which phpredis would turn into `false` instead of throwing an exception.
"""

import time

from gossip.clock import MonotonicSeconds
from gossip.frontends.redis.replies import CommandError
from gossip.net.blocking import require_worker

MAX_SCRIPT_SECONDS = 0.5
"""Wall-clock time for a script, or for all scripts of a transaction. It must be well below a reservation's lease."""
MAX_SCRIPT_WALL_SECONDS = 30.0
"""Wall-clock time for a script, or for all scripts of a transaction, including the wait for an interpreter."""
MAX_SCRIPT_MEMORY_BYTES = 16 * 2**20
"""Lua memory that a script may have in use when it calls a command. Between commands, with garbage, it may use twice as
much. Its writes, its pub/sub messages and its reply together may take this many bytes, too."""
MAX_BRIEF_SECONDS, MAX_BRIEF_BYTES = 0.01, 64 * 1024
"""A script is *brief*, and may share a group with other jobs, up to this much CPU time, and this many bytes of
arguments or of writes and reply."""
SLOW_FOR_SECONDS = 1.0
"""Seconds after a run that was not brief for which the same script gets a group of its own from the start."""
MAX_SOURCE_BYTES = 2**20
"""The most bytes in a script's text."""
MAX_RUNNING_SCRIPTS = 4
"""Number of scripts that a node runs at once. Another one waits up to `MAX_SCRIPT_SECONDS` for its turn."""


class ScriptStopped(CommandError):
    """A script has exceeded a limit. Neither the script nor the transaction that it is part of writes anything."""


class TimedOut(ScriptStopped):
    """A script has run for longer than `MAX_SCRIPT_SECONDS`."""

    def __init__(self) -> None:
        message = f"the script was stopped after {MAX_SCRIPT_SECONDS} s, and has written nothing; do less at once"
        super().__init__(f"TIMEOUT {message}", 503, is_reported=True)


class OutOfMemory(ScriptStopped):
    """A script has needed more than `MAX_SCRIPT_MEMORY_BYTES`."""

    def __init__(self) -> None:
        message = f"the script needs too much memory (limit {MAX_SCRIPT_MEMORY_BYTES} bytes), and has written nothing"
        super().__init__(f"OOM {message}; do less at once", 507, is_reported=True)


class TooManyScripts(ScriptStopped):
    """A script has not got its turn, because `MAX_RUNNING_SCRIPTS` slow scripts are running."""

    def __init__(self) -> None:
        message = f"{MAX_RUNNING_SCRIPTS} slow scripts are running at this node; nothing was written, so try again"
        super().__init__(f"BUSY {message}", 503, is_reported=True)


class Budget:
    """The time and memory that are left for the scripts of one atomic command: a single script, or a transaction."""

    def __init__(self) -> None:
        self.turn_deadline = time.monotonic() + MAX_SCRIPT_SECONDS
        """Monotonic time until which a script may wait for an interpreter."""
        self._seconds = MAX_SCRIPT_SECONDS
        self._bytes = MAX_SCRIPT_MEMORY_BYTES

    def begin_script(self) -> MonotonicSeconds:
        """Returns the deadline of a script that begins now."""
        return time.monotonic() + self._seconds

    def end_script(self, deadline: MonotonicSeconds) -> None:
        """Keeps the time that a script has left before its `deadline` for the transaction's later scripts."""
        self._seconds = deadline - time.monotonic()

    def spend_bytes(self, size: int) -> None:
        """Counts bytes that the node holds until the commit. Raises OutOfMemory or NeedsThread."""
        self._bytes -= size
        if MAX_SCRIPT_MEMORY_BYTES - self._bytes > MAX_BRIEF_BYTES:
            require_worker()
        if self._bytes < 0:
            raise OutOfMemory
