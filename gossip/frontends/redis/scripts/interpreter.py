"""A Lua 5.1 interpreter that runs one script at a time in the sandbox of `sandbox.lua`, and releases the GIL meanwhile.

Invariants:

- Only strings, numbers and booleans cross the border. A function that Lua calls never raises, because lupa would hand
  the exception, a Python object, to the script.
- Python passes a string to Lua only if it fits into Lua's heap with room to spare. An allocation that failed there
  would abort the process.
"""

import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from importlib.resources import files
from typing import Any

from lupa.lua51 import LuaError, LuaRuntime

from gossip.frontends.redis.commands.info import VERSION
from gossip.frontends.redis.resp.replies import CommandError, Reply, encode, size_of
from gossip.frontends.redis.scripts.cache import Script, sha1hex
from gossip.frontends.redis.scripts.limits import MAX_SCRIPT_MEMORY_BYTES, Budget, OutOfMemory
from gossip.net.blocking import about_to_block, may_block
from gossip.observability import near_limit
from gossip.observability.near_limit import Limit

_MAX_KEPT_BYTES = 2**20
"""An interpreter that holds more bytes than this between two scripts, mostly compiled scripts, is not used again."""

type KeysAndArgs = tuple[Sequence[bytes], Sequence[bytes]]
"""The values of a script's `KEYS` and `ARGV`."""

type RunCommand = Callable[[Sequence[bytes]], Reply]
"""Runs a command for a script, given as name and arguments, and returns its reply. An exception stops the script."""

log = logging.getLogger("gossipcar.serving")


class _Host:
    """The functions that the sandbox calls, and their state for the current script."""

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._run_command: RunCommand | None = None
        self._budget = Budget()
        self._request: list[bytes] = []
        """The parts of a long command that `add_arguments` has got."""
        self._failure: BaseException | None = None
        """The reason why Python has stopped the script."""

    def begin_script(self, run_command: RunCommand, budget: Budget) -> None:
        """Lets the next script call commands through `run_command`, within `budget`."""
        self._run_command, self._budget = run_command, budget

    def end_script(self) -> None:
        """Drops the reference to the script's caller, so that an idle interpreter does not keep its draft alive."""
        self._run_command, self._request = None, []

    def take_failure(self) -> BaseException | None:
        """Returns and clears the reason why Python has stopped the script; None if Python has not stopped it."""
        failure, self._failure = self._failure, None
        return failure

    def add_arguments(self, is_first: bool, *part: bytes) -> None:
        """Takes a part of a command that is too long for one call from Lua."""
        if is_first:
            self._request = []
        self._request += part

    def call_command(self, free_bytes: float, is_resp3: bool, *request: bytes) -> bytes | None:
        """Returns a command's reply as RESP of at most `free_bytes` bytes; None if the script must stop.

        Without a `request`, it runs the command that `add_arguments` has got.
        """
        try:
            assert self._run_command
            self._budget.check_time()
            reply = self._run_command(request or self._request)
            if self._budget.spent_bytes > self._max_bytes:
                raise OutOfMemory
            return _encode(reply, is_resp3, free_bytes)
        except BaseException as error:
            self._failure = error
            return None

    def is_late(self, would_be_slow: bool = False) -> bool:
        """Whether the script must stop: it has used up its time, or must be brief and its next step `would_be_slow`."""
        try:
            if would_be_slow:
                about_to_block()
            self._budget.check_time()
        except BaseException as error:
            self._failure = error
        return self._failure is not None


class Interpreter:
    """One Lua state, with the scripts that it has compiled. Only one thread uses it at a time."""

    def __init__(self, max_bytes: int) -> None:
        """`max_bytes` is the limit for its scripts, in the sense of `MAX_SCRIPT_MEMORY_BYTES`."""
        self._max_bytes = max_bytes
        self._host = host = _Host(max_bytes)
        lua = LuaRuntime(
            encoding=None,
            register_eval=False,
            register_builtins=False,
            attribute_filter=_refuse_attribute,
            max_memory=2 * max_bytes,
        )
        sources = _read_sources()
        sandbox = sources.pop(b"sandbox")
        functions = host.add_arguments, host.call_command, host.is_late, sha1hex, _log
        constants = max_bytes, near_limit.WARN_FROM * max_bytes, VERSION.encode(), lua.table_from(sources)
        compile_, run, collect = lua.execute(sandbox, *functions, *constants, name="=sandbox")
        self._lua = {"compile": compile_, "run": run, "collect": collect, "heap_bytes": lua.get_memory_used}
        """The only references to the Lua state, by name. Clearing them frees the state, even if a traceback still
        refers to the interpreter."""

    def prepare_reuse(self) -> bool:
        """Returns whether the interpreter is intact and small enough for another script. If not, frees its memory."""
        if self._lua and self._lua["heap_bytes"]() > _MAX_KEPT_BYTES:
            with suppress(LuaError):
                self._lua["collect"]()
            if self._lua["heap_bytes"]() > _MAX_KEPT_BYTES:
                self._lua.clear()
        return bool(self._lua)

    def compile(self, script: Script) -> None:
        """Compiles a script. Raises CommandError for a syntax error, or OutOfMemory."""
        if problem := self._enter("compile", script.sha, script.source):
            raise CommandError(f"ERR Error compiling script (new function): {problem[:500].decode(errors='replace')}")

    def run(
        self,
        script: Script,
        keys_and_args: KeysAndArgs,
        run_command: RunCommand,
        is_resp3: bool,
        budget: Budget,
        seed: int,
    ) -> bytes:
        """Runs a script for which `budget` has begun to count, and returns its result or its error as RESP.

        Raises ScriptStopped if the script exceeds a limit, and passes on the exceptions of `run_command`. On a thread
        that may not block, raises NeedsThread unless the script is brief.
        """
        encoded = _encode(keys_and_args, is_resp3=False, max_bytes=self._max_bytes - len(script.source))
        options = is_resp3, seed, not may_block()
        self._host.begin_script(run_command, budget)
        try:
            result: tuple[bytes, int] = self._enter("run", script.sha, script.source, encoded, *options)
        finally:
            self._host.end_script()
        budget.check_time(is_finished=True)  # the hook can't stop a script inside a C function
        reply, peak_bytes = result
        near_limit.note(Limit.SCRIPT_MEMORY, peak_bytes, MAX_SCRIPT_MEMORY_BYTES)
        budget.spend_bytes(len(reply))
        if budget.spent_bytes > self._max_bytes:
            raise OutOfMemory
        return reply

    def _enter(self, function: str, *args: object) -> Any:
        """Calls a function of the sandbox. These raise an error only if a limit or `_Host` has stopped the script."""
        # Raising from a variable or inside an `except` block would form a reference cycle, which keeps the Lua state.
        with suppress(LuaError):
            return self._lua[function](*args)
        self._lua.clear()
        raise self._host.take_failure() or OutOfMemory()


def _read_sources() -> dict[bytes, bytes]:
    """Returns the text of each Lua file in this package, by its name without the extension."""
    lua_files = (file for file in files(__package__).iterdir() if file.name.endswith(".lua"))
    return {file.name.removesuffix(".lua").encode(): file.read_bytes() for file in lua_files}


def _encode(reply: Reply, is_resp3: bool, max_bytes: float) -> bytes:
    if size_of(reply) > max_bytes:  # an estimate, so that a reply that is far too large is never built
        raise OutOfMemory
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
