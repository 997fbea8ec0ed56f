"""The part of scripting that all Redis connections of a node share: SCRIPT, and the pool of Lua interpreters.

Invariant: lupa is imported, and an interpreter is created, only when a client sends a script.
"""

import queue
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING

from gossip.bounded import BoundedDict
from gossip.clock import MonotonicSeconds
from gossip.frontends.redis.replies import OK, CommandError, OverLimit, Reply, Unsupported
from gossip.frontends.redis.scripts.cache import MAX_CACHED_SCRIPTS, Script, ScriptCache, parse_script, sha1hex
from gossip.frontends.redis.scripts.limits import (
    MAX_BRIEF_SECONDS,
    MAX_RUNNING_SCRIPTS,
    MAX_SCRIPT_SECONDS,
    MAX_SOURCE_BYTES,
    SLOW_FOR_SECONDS,
    Budget,
    TooManyScripts,
)
from gossip.net.blocking import may_block
from gossip.net.errors import NeedsThread
from gossip.settings import SCRIPTS_NEED_LUPA

if TYPE_CHECKING:
    from gossip.frontends.redis.scripts.interpreter import Interpreter, RunCommand


class ScriptEngine:
    """Compiles and caches scripts, and lends out interpreters. Thread-safe."""

    def __init__(self, refusal: str = "", cpu_seconds: float = 4.0) -> None:
        """`refusal` tells clients why this node runs no scripts; it is empty if the node does."""
        self._refusal = refusal
        self._cache = ScriptCache()
        self._slow_until: BoundedDict[bytes, MonotonicSeconds] = BoundedDict(MAX_CACHED_SCRIPTS)
        """For each script whose latest run was not brief, by SHA-1: until when it counts as slow."""
        self._idle: queue.LifoQueue[Interpreter | None] = queue.LifoQueue()
        """The interpreters that run no script now, with None for each that is not created yet."""
        for _ in range(MAX_RUNNING_SCRIPTS):
            self._idle.put(None)

    def check_enabled(self) -> None:
        """Raises Unsupported if this node runs no scripts."""
        if self._refusal:
            raise Unsupported(self._refusal)

    def command(self, action: bytes, *args: bytes) -> Reply:
        """SCRIPT LOAD, EXISTS, FLUSH and KILL, on this node's script cache. Running one twice does no harm. Blocks."""
        self.check_enabled()
        name = action[:50].decode(errors="replace").lower()
        if name == "load" and len(args) == 1:
            return self.load(args[0]).sha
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

    def load(self, text: bytes) -> Script:
        """Returns the script with this text, and caches it. Raises CommandError if it does not compile. Blocks."""
        if len(text) > MAX_SOURCE_BYTES:
            raise OverLimit(f"the script is too long (limit {MAX_SOURCE_BYTES} bytes)")
        script = parse_script(text)
        if not self._cache.get(script.sha):
            with self.interpreter(time.monotonic() + MAX_SCRIPT_SECONDS) as interpreter:
                interpreter.compile(script)
            self._cache.add(script)
        return script

    def was_slow(self, script: bytes, is_sha: bool) -> bool:
        """Whether a script, given by its text or its SHA-1, has lately had a run that was not brief."""
        if not self._slow_until:
            return False
        return self._slow_until.get(script.lower() if is_sha else sha1hex(script), 0.0) > time.monotonic()

    def run(
        self,
        script: Script,
        keys_and_args: tuple[Sequence[bytes], Sequence[bytes]],
        run_command: "RunCommand",
        is_resp3: bool,
        budget: Budget,
    ) -> bytes:
        """Runs a script within `budget`, and returns its result or its error as RESP."""
        with self.interpreter(budget.turn_deadline) as interpreter, self.timing(script):
            deadline = budget.begin_script()
            reply = interpreter.run(script, keys_and_args, run_command, is_resp3, deadline)
            budget.spend_bytes(len(reply))
        budget.end_script(deadline)
        return reply

    @contextmanager
    def timing(self, script: Script) -> Iterator[None]:
        """Notes for `was_slow` whether the script's run in the `with` block is brief."""
        started, was_stopped = time.thread_time(), False
        try:
            yield
        except NeedsThread:
            was_stopped = True
            raise
        finally:
            if was_stopped or time.thread_time() - started > MAX_BRIEF_SECONDS:
                self._slow_until[script.sha] = time.monotonic() + SLOW_FOR_SECONDS

    @contextmanager
    def interpreter(self, deadline: float) -> Iterator["Interpreter"]:
        """Lends out an interpreter. Raises TooManyScripts if none is idle by `deadline`, a monotonic time.

        Raises NeedsThread if none is idle now, and this thread may not wait.
        """
        try:
            interpreter = self._idle.get(may_block(), timeout=max(0, deadline - time.monotonic()))
        except queue.Empty:
            raise TooManyScripts if may_block() else NeedsThread from None
        try:
            interpreter = interpreter or _new_interpreter()
            yield interpreter
        finally:
            self._idle.put(interpreter if interpreter and interpreter.is_reusable else None)


def _new_interpreter() -> "Interpreter":
    try:
        from gossip.frontends.redis.scripts.interpreter import Interpreter
    except ImportError as error:
        raise Unsupported(f"{SCRIPTS_NEED_LUPA} ({error})") from None
    return Interpreter()
