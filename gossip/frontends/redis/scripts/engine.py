"""The part of scripting that all Redis connections of a node share: SCRIPT, and the pools of Lua interpreters.

Invariants:

- lupa is imported, and an interpreter is created, only when a client sends a script.
- Bounded memory: a script starts in a small interpreter. Lua can't resume after a failed allocation, so a script that
  turns out to be large (`limits.py`) is stopped, and its command runs again with the large interpreter.
"""

import queue
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from gossip.bounded import BoundedDict
from gossip.clock import MonotonicSeconds
from gossip.config.settings import SCRIPTS_NEED_LUPA
from gossip.container.allocator import release_free_memory
from gossip.frontends.redis.resp.replies import OK, CommandError, OverLimit, Reply, Unsupported
from gossip.frontends.redis.scripts.cache import MAX_CACHED_SCRIPTS, Script, ScriptCache, parse_script, sha1hex
from gossip.frontends.redis.scripts.limits import (
    MAX_BRIEF_SECONDS,
    MAX_LARGE_SCRIPTS,
    MAX_QUEUE_SECONDS,
    MAX_SCRIPT_MEMORY_BYTES,
    MAX_SCRIPT_WALL_SECONDS,
    MAX_SMALL_BYTES,
    MAX_SMALL_SCRIPTS,
    MAX_SOURCE_BYTES,
    SLOW_FOR_SECONDS,
    Budget,
    OutOfMemory,
    TooManyScripts,
)
from gossip.net.blocking import about_to_block, may_block
from gossip.net.errors import NeedsThread
from gossip.observability import near_limit
from gossip.observability.near_limit import Limit

if TYPE_CHECKING:
    from gossip.frontends.redis.scripts.interpreter import Interpreter, KeysAndArgs, RunCommand

_LARGE_FOR_SECONDS = 2 * MAX_SCRIPT_WALL_SECONDS
"""Seconds for which a call that was large gets the large interpreter. They cover the command's next reservation, and
the scripts before the call in its transaction."""


class _Pool:
    """Interpreters with the same memory limit. Thread-safe."""

    def __init__(self, count: int, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._idle: queue.LifoQueue[Interpreter | None] = queue.LifoQueue()
        """The interpreters that run no script now, with None for each that is not created yet."""
        for _ in range(count):
            self._idle.put(None)

    @contextmanager
    def lend(self, wait_seconds: float) -> Iterator[Interpreter]:
        """Lends out an interpreter. Raises TooManyScripts if none is idle within `wait_seconds`.

        Raises NeedsThread if none is idle now, and this thread may not wait.
        """
        try:
            interpreter = self._idle.get(may_block(), wait_seconds)
        except queue.Empty:
            raise TooManyScripts if may_block() else NeedsThread from None
        try:
            interpreter = interpreter or _new_interpreter(self._max_bytes)
            yield interpreter
        finally:
            is_reusable = interpreter and interpreter.prepare_reuse()
            if self._max_bytes > MAX_SMALL_BYTES:
                release_free_memory()  # the next script's thread may allocate from another arena
            self._idle.put(interpreter if is_reusable else None)


class ScriptEngine:
    """Compiles, caches and runs scripts. Thread-safe."""

    def __init__(self, refusal: str = "", cpu_seconds: float = 4.0) -> None:
        """`refusal` tells clients why this node runs no scripts; it is empty if the node does.

        `cpu_seconds` is SCRIPT_CPU_SECONDS.
        """
        self._refusal = refusal
        self._cpu_seconds = cpu_seconds
        self._cache = ScriptCache()
        self._small = _Pool(MAX_SMALL_SCRIPTS, MAX_SMALL_BYTES)
        self._large = _Pool(MAX_LARGE_SCRIPTS, MAX_SCRIPT_MEMORY_BYTES)
        self._slow_until: BoundedDict[bytes, MonotonicSeconds] = BoundedDict(MAX_CACHED_SCRIPTS)
        """For each script whose latest run was not brief, by SHA-1: until when it counts as slow."""
        self._large_until: BoundedDict[int, MonotonicSeconds] = BoundedDict(MAX_CACHED_SCRIPTS)
        """For each call that was large, by `_hash_call`: until when it gets the large interpreter. Calls of the same
        script with other arguments still start small, so that they don't wait for that interpreter."""

    def check_enabled(self) -> None:
        """Raises Unsupported if this node runs no scripts."""
        if self._refusal:
            raise Unsupported(self._refusal)

    def command(self, action: bytes, *args: bytes) -> Reply:
        """SCRIPT LOAD, EXISTS, FLUSH and KILL, on this node's script cache. Running one twice does no harm. Blocks."""
        self.check_enabled()
        name = action[:50].decode(errors="replace").lower()
        if name == "load" and len(args) == 1:
            return self.load(args[0], is_explicit=True).sha
        if name == "exists" and args:
            return [int(self._cache.get(sha) is not None) for sha in args]
        if name == "flush":
            if [option.upper() for option in args] not in ([], [b"SYNC"], [b"ASYNC"]):
                raise CommandError("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
            self._cache.clear()
            return OK
        if name == "kill" and not args:
            raise CommandError("NOTBUSY No scripts in execution right now.")
        if name in ("load", "exists", "kill"):
            raise CommandError(f"ERR wrong number of arguments for 'script|{name}' command")
        raise CommandError(f"ERR unknown subcommand '{name}' of SCRIPT")

    def find(self, sha: bytes) -> Script:
        """Returns a cached script. Raises CommandError with the code NOSCRIPT, on which clients send the source."""
        if script := self._cache.get(sha):
            return script
        raise CommandError("NOSCRIPT No matching script. Please use EVAL.", 404)

    def load(self, text: bytes, is_explicit: bool = False) -> Script:
        """Returns the script with this text, and caches it. Raises CommandError if it does not compile. Blocks.

        `is_explicit` says that the text comes from SCRIPT LOAD, and not from EVAL.
        """
        if len(text) > MAX_SOURCE_BYTES:
            raise OverLimit(f"the script is too long (limit {MAX_SOURCE_BYTES} bytes)")
        script = parse_script(text)
        is_new = not self._cache.get(script.sha)
        if is_new:
            self._check_syntax(script)
        if is_new or is_explicit:
            self._cache.add(script, is_explicit)
        return script

    def _check_syntax(self, script: Script) -> None:
        with suppress(OutOfMemory), self._small.lend(MAX_QUEUE_SECONDS) as interpreter:
            interpreter.compile(script)
            return
        about_to_block()
        with self._large.lend(MAX_QUEUE_SECONDS) as interpreter:
            interpreter.compile(script)

    def was_slow(self, script: bytes, is_sha: bool) -> bool:
        """Whether a script, given by its text or its SHA-1, has lately had a run that was not brief."""
        if not self._slow_until:
            return False
        return self._slow_until.get(script.lower() if is_sha else sha1hex(script), 0.0) > time.monotonic()

    def run(
        self,
        script: Script,
        keys_and_args: KeysAndArgs,
        run_command: RunCommand,
        is_resp3: bool,
        budget: Budget,
        seed: int = 0,
    ) -> bytes:
        """Runs a script within `budget`, and returns its result or its error as RESP. `seed` is for `math.random`.

        Raises ScriptStopped if the script exceeds a limit. Raises NeedsThread if the caller must take back the script's
        writes, and run its command again where it may block: the script must be brief but is not, or has turned out to
        be large. The latter also happens on a thread that may block.
        """
        is_large = budget.is_large or self._was_large(script, keys_and_args)
        if is_large:
            about_to_block()
            budget.note_large_script()
        with (self._large if is_large else self._small).lend(budget.seconds_for_turn()) as interpreter:
            is_slow = False
            budget.begin_script(self._cpu_seconds)
            try:
                return interpreter.run(script, keys_and_args, run_command, is_resp3, budget, seed)
            except NeedsThread:
                is_slow = True
                raise
            except OutOfMemory:
                if is_large:
                    near_limit.note(Limit.SCRIPT_MEMORY, MAX_SCRIPT_MEMORY_BYTES, MAX_SCRIPT_MEMORY_BYTES)
                    raise
                self._large_until[_hash_call(script, keys_and_args)] = time.monotonic() + _LARGE_FOR_SECONDS
                raise NeedsThread from None
            finally:
                if budget.end_script() > MAX_BRIEF_SECONDS or is_slow:
                    self._slow_until[script.sha] = time.monotonic() + SLOW_FOR_SECONDS

    def _was_large(self, script: Script, keys_and_args: KeysAndArgs) -> bool:
        if not self._large_until:
            return False
        return self._large_until.get(_hash_call(script, keys_and_args), 0.0) > time.monotonic()


def _hash_call(script: Script, keys_and_args: KeysAndArgs) -> int:
    keys, args = keys_and_args
    return hash((script.sha, *keys, *args))


def _new_interpreter(max_bytes: int) -> Interpreter:
    try:
        from gossip.frontends.redis.scripts.interpreter import Interpreter
    except ImportError as error:
        raise Unsupported(f"{SCRIPTS_NEED_LUPA} ({error})") from None
    return Interpreter(max_bytes)
