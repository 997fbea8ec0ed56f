"""A Lua 5.1 interpreter that runs one script at a time in the sandbox of `sandbox.lua`, and releases the GIL meanwhile.

Invariants:

- Only strings, numbers and booleans cross the border. A function that Lua calls never raises, because lupa would hand
  the exception, a Python object, to the script.
- Python passes strings to Lua only while half of Lua's memory is free. An allocation that failed there would abort the
  process.
"""

import logging
import math
import random
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from importlib.resources import files
from typing import Any

from lupa.lua51 import LuaError, LuaRuntime

from gossip.clock import MonotonicSeconds
from gossip.frontends.redis.info import VERSION
from gossip.frontends.redis.replies import CommandError, Reply, encode
from gossip.frontends.redis.scripts.cache import Script, sha1hex
from gossip.frontends.redis.scripts.limits import MAX_BRIEF_SECONDS, MAX_SCRIPT_MEMORY_BYTES, OutOfMemory, TimedOut
from gossip.net.blocking import may_block
from gossip.net.errors import NeedsThread

_MAX_KEPT_BYTES = 2 * 2**20
"""An interpreter that holds more bytes of garbage and compiled scripts than this is not used again."""

RunCommand = Callable[[Sequence[bytes]], Reply]
"""Runs a command for a script, given as name and arguments, and returns its reply. An exception stops the script."""

log = logging.getLogger("gossipcar.serving")


class _Host:
    """The functions that the sandbox calls, and their state for the current script."""

    def __init__(self) -> None:
        self._run_command: RunCommand | None = None
        self._deadline = 0.0
        self._brief_until = math.inf
        """The thread's CPU time at which a script that must be brief is stopped; infinite for other scripts."""
        self._failure: BaseException | None = None
        """The reason why Python has stopped the script."""

    def begin_script(self, run_command: RunCommand, deadline: MonotonicSeconds) -> None:
        """Lets the next script call commands through `run_command`, until `deadline`."""
        self._run_command, self._deadline = run_command, deadline
        self._brief_until = math.inf if may_block() else time.thread_time() + MAX_BRIEF_SECONDS

    def end_script(self) -> None:
        """Drops the reference to the script's caller, so that an idle interpreter does not keep its draft alive."""
        self._run_command = None

    def take_failure(self) -> BaseException | None:
        """Returns and clears the reason why Python has stopped the script; None if Python has not stopped it."""
        failure, self._failure = self._failure, None
        return failure

    def call_command(self, free_bytes: float, is_resp3: bool, *request: bytes) -> bytes | None:
        """Returns a command's reply as RESP of at most `free_bytes` bytes; None if the script must stop."""
        try:
            assert self._run_command
            return None if self.is_late() else _encode(self._run_command(request), is_resp3, free_bytes)
        except BaseException as error:
            self._failure = error
            return None

    def is_late(self, would_be_slow: bool = False) -> bool:
        """Whether the script must stop: it has used up its time, or must be brief and its next step `would_be_slow`."""
        if self._brief_until < math.inf and (would_be_slow or time.thread_time() > self._brief_until):
            self._failure = NeedsThread()
        elif time.monotonic() > self._deadline:
            self._failure = TimedOut()
        return self._failure is not None


class Interpreter:
    """One Lua state, with the scripts that it has compiled. Only one thread uses it at a time."""

    def __init__(self) -> None:
        self._host = host = _Host()
        self._lua = LuaRuntime(
            encoding=None,
            register_eval=False,
            register_builtins=False,
            attribute_filter=_refuse_attribute,
            max_memory=2 * MAX_SCRIPT_MEMORY_BYTES,
        )
        sources = _read_sources()
        sandbox = sources.pop(b"sandbox")
        functions = host.call_command, host.is_late, sha1hex, _log
        self._compile, self._run = self._lua.execute(
            sandbox,
            *functions,
            MAX_SCRIPT_MEMORY_BYTES,
            VERSION.encode(),
            self._lua.table_from(sources),
            name="=sandbox",
        )
        self._was_stopped = False

    @property
    def is_reusable(self) -> bool:
        """Whether the interpreter is intact, and small enough to keep for the next script."""
        return not self._was_stopped and (self._lua.get_memory_used() or 0) < _MAX_KEPT_BYTES

    def compile(self, script: Script) -> None:
        """Compiles a script. Raises CommandError for a syntax error."""
        if problem := self._enter(self._compile, script.sha, script.source):
            raise CommandError(f"ERR Error compiling script (new function): {problem[:500].decode(errors='replace')}")

    def run(
        self,
        script: Script,
        keys_and_args: tuple[Sequence[bytes], Sequence[bytes]],
        run_command: RunCommand,
        is_resp3: bool,
        deadline: float,
    ) -> bytes:
        """Runs a script, and returns its result or its error as RESP. `deadline` is a monotonic time in seconds.

        Raises ScriptStopped if the script exceeds a limit, and passes on the exceptions of `run_command`. On a thread
        that may not block, raises NeedsThread unless the script is brief.
        """
        self._host.begin_script(run_command, deadline)
        try:
            encoded = _encode(keys_and_args, is_resp3=False, max_bytes=MAX_SCRIPT_MEMORY_BYTES)
            options = is_resp3, random.getrandbits(30), not may_block()
            reply: bytes = self._enter(self._run, script.sha, script.source, encoded, *options)
        finally:
            self._host.end_script()
        if time.monotonic() > deadline:  # the hook can't stop a script inside a C function
            raise TimedOut
        return reply

    def _enter(self, function: Callable[..., Any], *args: object) -> Any:
        """Calls a function of the sandbox. These raise an error only if a limit or `_Host` has stopped the script."""
        # Raising from a variable or inside an `except` block would form a reference cycle, which keeps the Lua state.
        with suppress(LuaError):
            return function(*args)
        self._was_stopped = True
        raise self._host.take_failure() or OutOfMemory()


def _read_sources() -> dict[bytes, bytes]:
    """Returns the text of each Lua file in this package, by its name without the extension."""
    lua_files = (file for file in files(__package__).iterdir() if file.name.endswith(".lua"))
    return {file.name.removesuffix(".lua").encode(): file.read_bytes() for file in lua_files}


def _encode(reply: Reply, is_resp3: bool, max_bytes: float) -> bytes:
    chunks: list[bytes] = []
    encode(reply, is_resp3, chunks)
    if sum(map(len, chunks)) > max_bytes:
        raise OutOfMemory
    return b"".join(chunks)


def _log(is_warning: bool, text: bytes) -> None:
    write = log.warning if is_warning else log.debug
    write("a script has called redis.log", extra={"text": text.decode(errors="replace")})


def _refuse_attribute(*_: object) -> str:
    raise AttributeError
