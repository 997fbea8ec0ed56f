"""EVAL and its variants: runs a script on the draft of an atomic command, and runs the commands that the script calls.

Invariants:

- As in Redis, the writes that a script has made before an error stay. A script that exceeds a limit writes nothing.
- A script may run again on a new draft. So it publishes its messages, and reports its refusals, only after the commit.
- TIME reads the hybrid clock. With the pods' wall clocks, a token bucket would be refilled at each change of pod.
- A script that shares its group with other jobs must be *brief* (`limits.py`). Otherwise it is stopped, and runs again
  in a group of its own.
"""

from collections.abc import Sequence
from functools import partial

from gossip.atomic.group import MAX_USED_BYTES
from gossip.clock import MICROS
from gossip.frontends.connection.port import Port
from gossip.frontends.redis.command_table import COMMANDS, SELECT, keys_of
from gossip.frontends.redis.commands.arguments import parse_integer
from gossip.frontends.redis.commands.database import Database
from gossip.frontends.redis.commands.oversized import outdated_keys
from gossip.frontends.redis.commands.spec import Args, CommandSpec
from gossip.frontends.redis.commands.unsupported import NEWER_THAN_REDIS_7, UNSUPPORTED
from gossip.frontends.redis.dispatch import CommandRunner
from gossip.frontends.redis.resp.parser import ARG_OVERHEAD_BYTES, too_long_reason
from gossip.frontends.redis.resp.replies import (
    OK,
    CommandError,
    EncodedReply,
    OverLimit,
    Reply,
    ReplyTooLarge,
    Unsupported,
    error_for,
)
from gossip.frontends.redis.scripts.limits import MAX_BRIEF_BYTES, Budget, OutOfMemory, ScriptStopped
from gossip.frontends.redis.session import Session
from gossip.keyspace.draft_keyspace import DraftKeyspace
from gossip.keyspace.effect import ATOMIC, SCRIPT
from gossip.keyspace.executor import Executor
from gossip.keyspace.keyspace import MAX_SHORT_WRITES, Keyspace
from gossip.keyspace.pending import Pending, then
from gossip.net.blocking import about_to_block, may_block
from gossip.net.errors import NeedsThread
from gossip.store.entries.work import is_slow_work
from gossip.store.errors import WriteRefused

_WITHOUT_EFFECT = ("ping", "echo", "info")
"""The commands that use no keys, but that scripts may call because they change nothing."""


class ScriptRunner:
    """Handles EVAL, EVALSHA, EVAL_RO and EVALSHA_RO outside a transaction, for one connection."""

    def __init__(self, port: Port, session: Session, executor: Executor, runner: CommandRunner) -> None:
        self._port = port
        self._session = session
        self._executor = executor
        self._runner = runner

    def run(self, command: CommandSpec, args: Args) -> Reply | Pending[Reply]:
        """Runs a script, and returns its outcome. Raises NeedsThread, MustWait or WriteRefused."""
        is_slow = self._is_slow(command, args)
        self._runner.acquire_memory(command, args, is_slow)
        run_on, keys = partial(self._run_on, command, args), self._session.database.keys(keys_of(command, args))
        return then(self._executor.run(run_on, keys, ATOMIC, is_slow, SCRIPT), ScriptCall.finish)

    def _is_slow(self, command: CommandSpec, args: Args) -> bool:
        if len(args) > MAX_SHORT_WRITES or sum(map(len, args)) > MAX_BRIEF_BYTES:
            return True
        return self._session.scripts.was_slow(args[0], is_sha=command.label.startswith("evalsha"))

    def _run_on(self, command: CommandSpec, args: Args, draft: Keyspace) -> ScriptCall:
        call = ScriptCall(self._port, self._session, self._runner, self._session.database.on(draft), Budget())
        call.run(command, args)
        return call


class ScriptCall:
    """One run of a script on a draft."""

    def __init__(self, port: Port, session: Session, runner: CommandRunner, database: Database, budget: Budget) -> None:
        """`database` is the client's selected database on the draft."""
        self._broker = port.services.broker
        self._session = session
        self._runner = runner
        assert isinstance(database.keyspace, DraftKeyspace)
        self._draft = database.keyspace
        self._draft.keep_hashes_whole()
        self._database = database
        self._budget = budget
        self._unpaid_bytes = 0
        """Bytes that the script has made the draft hold, and for which the budget was not charged yet."""
        self._is_read_only = False
        self._publications: list[Args] = []
        self._refusals: dict[str, CommandError] = {}
        """The last error of each of the script's commands that was refused although Redis runs it, by command name."""
        self._encoded_reply = b""

    def run(self, command: CommandSpec, args: Args) -> None:
        """Runs the script, given the arguments of EVAL or a variant. Raises CommandError if it cannot start or end."""
        engine, keys = self._session.scripts, keys_of(command, args)
        if parse_integer(args[1]) < 0:
            raise CommandError("ERR Number of keys can't be negative")
        if parse_integer(args[1]) > len(keys):
            raise CommandError("ERR Number of keys can't be greater than number of args")
        script = engine.find(args[0]) if command.label.startswith("evalsha") else engine.load(args[0])
        self._is_read_only = script.is_read_only or not command.writes
        keys_and_args = keys, args[2 + len(keys) :]
        is_resp3, seed = self._session.is_resp3, self._draft.rng.getrandbits(30)
        self._encoded_reply = engine.run(script, keys_and_args, self._reply_to, is_resp3, self._budget, seed)

    def finish(self) -> Reply:
        """Publishes the script's messages after the commit, and returns the script's reply. Raises NeedsThread."""
        if self._publications:
            about_to_block()  # the broker may apply backpressure
        for channel, data in self._publications:
            try:
                self._broker.publish(channel, data)
            except WriteRefused as error:  # the script's writes are stored, so its reply must not be an error
                self._runner.report(error, "publish")
                break
        for label, refusal in self._refusals.items():
            self._runner.report(refusal, label)
        if not self._encoded_reply.startswith(b"-"):
            return EncodedReply((self._encoded_reply,))
        text = self._encoded_reply[1:-2].decode(errors="replace")
        lacks_library = text.startswith("UNSUPPORTED ") and not self._refusals
        return self._runner.report(CommandError(text, is_reported=lacks_library), "eval")

    def _reply_to(self, request: Sequence[bytes]) -> Reply:
        """Runs a command for `redis.call` or `redis.pcall`, and returns its reply or its error."""
        name = request[0].upper()
        try:
            return self._run_command(name, request[1:])
        except ScriptStopped:
            raise
        except ReplyTooLarge:  # far over the script's own limit, which it must not be able to catch
            raise OutOfMemory from None
        except WriteRefused as error:
            refusal = error_for(error)
            if refusal.is_reported:
                self._refusals[name.decode().lower() if name in COMMANDS or name in UNSUPPORTED else "eval"] = refusal
            return refusal

    def _run_command(self, name: bytes, args: Args) -> Reply:
        command = COMMANDS.get(name)
        if command is None and name in UNSUPPORTED and name not in NEWER_THAN_REDIS_7:
            raise Unsupported(UNSUPPORTED[name])
        if command is None:
            shown = name[:50].decode("ascii", "backslashreplace")
            raise CommandError(f"ERR Unknown Redis command called from script: '{shown}'", is_reported=True)
        if not command.min_args <= len(args) <= command.max_args:
            raise CommandError("ERR Wrong number of args calling Redis command from script")
        if command is SELECT:
            self._database = self._database.select(args[0])
            return OK
        if command.label == "time":
            return [b"%d" % part for part in divmod(self._draft.time(), MICROS)]
        if command.label in _WITHOUT_EFFECT:
            return self._runner.call(command, args)
        if not (command.is_on_database or command.label == "publish"):
            raise CommandError("ERR This Redis command is not allowed from script")
        if self._is_read_only and (command.writes or command.label == "publish"):
            raise CommandError("ERR Write commands are not allowed from read-only scripts.")
        if command.label == "publish":
            self._budget.spend_bytes(_held_bytes(args))
            return self._publish_later(*args)
        return self._run_on_keys(command, args)

    def _run_on_keys(self, command: CommandSpec, args: Args) -> Reply:
        """Runs a command on the draft, and charges the budget for its arguments, or for what it stores if more."""
        paid_bytes = self._draft.held_bytes
        if command.writes:
            self._check_lengths(command, args)
            self._budget.spend_bytes(size := _held_bytes(args))
            paid_bytes += size
        if not may_block() and is_slow_work(command.argument_work(args)):
            raise NeedsThread
        reply = command.run_on(self._database, args)
        self._unpaid_bytes += max(0, self._draft.held_bytes - paid_bytes)  # as after COPY
        # A script that adds one member to a large set is still brief, because a group bounds its values itself.
        if self._unpaid_bytes and (may_block() or self._unpaid_bytes > MAX_USED_BYTES):
            self._budget.spend_bytes(self._unpaid_bytes)
            self._unpaid_bytes = 0
        return reply

    def _check_lengths(self, command: CommandSpec, args: Args) -> None:
        """Refuses a write with a too long argument, as it is refused outside a script. Raises OverLimit."""
        size, limit = max(map(len, args), default=0), self._draft.max_value_bytes
        if size > limit:
            kept = [arg if len(arg) <= limit else None for arg in args]
            self._draft.delete(outdated_keys(self._database, command.label.encode(), kept))
            raise OverLimit(too_long_reason(size, limit))

    def _publish_later(self, channel: bytes, data: bytes) -> int:
        self._broker.must_wait(channel, data)  # raises if the broker would refuse the message
        self._publications.append((channel, data))
        return self._broker.count_receivers(channel)


def _held_bytes(args: Args) -> int:
    return sum(map(len, args)) + ARG_OVERHEAD_BYTES * len(args)
