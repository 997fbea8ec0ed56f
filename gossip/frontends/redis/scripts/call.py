"""EVAL and its variants: runs a script on the draft of an atomic command, and runs the commands that the script calls.

Invariants:

- As in Redis, the writes that a script has made before an error stay. A script that exceeds a limit writes nothing.
- A script may run again on a new draft. So it publishes its messages, and reports its refusals, only after the commit.
"""

from collections.abc import Sequence

from gossip.frontends.connection.port import Port
from gossip.frontends.redis.arguments import parse_integer
from gossip.frontends.redis.command_table import COMMANDS, SELECT, keys_of
from gossip.frontends.redis.database import Database
from gossip.frontends.redis.dispatch import CommandRunner
from gossip.frontends.redis.parser import ARG_OVERHEAD_BYTES
from gossip.frontends.redis.replies import OK, CommandError, EncodedReply, Reply, Unsupported, error_for
from gossip.frontends.redis.scripts.limits import Budget, ScriptStopped
from gossip.frontends.redis.session import Session
from gossip.frontends.redis.spec import Args, CommandSpec
from gossip.frontends.redis.unsupported import UNSUPPORTED
from gossip.keyspace.effect import ATOMIC
from gossip.keyspace.executor import Executor
from gossip.keyspace.keyspace import Keyspace
from gossip.store.errors import WriteRefused

_WITHOUT_EFFECT = ("ping", "echo", "info")
"""The commands that use no keys, but that scripts may call because they change nothing."""


def run_script(
    port: Port, session: Session, executor: Executor, runner: CommandRunner, command: CommandSpec, args: Args
) -> Reply:
    """Handles EVAL, EVALSHA, EVAL_RO or EVALSHA_RO outside a transaction."""

    def run_on(draft: Keyspace) -> ScriptCall:
        call = ScriptCall(port, session, runner, session.database.on(draft), Budget())
        call.run(command, args)
        return call

    return executor.run(run_on, session.database.keys(keys_of(command, args)), ATOMIC, is_slow=True).finish()


class ScriptCall:
    """One run of a script on a draft."""

    def __init__(self, port: Port, session: Session, runner: CommandRunner, database: Database, budget: Budget) -> None:
        """`database` is the client's selected database on the draft."""
        self._broker = port.services.broker
        self._session = session
        self._runner = runner
        self._database = database
        self._budget = budget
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
        with engine.interpreter(self._budget.turn_deadline) as interpreter:
            deadline = self._budget.begin_script()
            keys_and_args = keys, args[2 + len(keys) :]
            self._encoded_reply = interpreter.run(
                script, keys_and_args, self._reply_to, self._session.is_resp3, deadline
            )
        self._budget.end_script(deadline)
        self._budget.spend_bytes(len(self._encoded_reply))

    def finish(self) -> Reply:
        """Publishes the script's messages after the commit, and returns the script's reply. Blocks."""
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
        except WriteRefused as error:
            refusal = error_for(error)
            if refusal.is_reported:
                self._refusals[name.decode().lower() if name in COMMANDS or name in UNSUPPORTED else "eval"] = refusal
            return refusal

    def _run_command(self, name: bytes, args: Args) -> Reply:
        command = COMMANDS.get(name)
        if command is None and name in UNSUPPORTED:
            raise Unsupported(UNSUPPORTED[name])
        if command is None:
            raise CommandError("ERR Unknown Redis command called from script", is_reported=True)
        if not command.min_args <= len(args) <= command.max_args:
            raise CommandError("ERR Wrong number of args calling Redis command from script")
        if command is SELECT:
            self._database = self._database.select(args[0])
            return OK
        if command.label in _WITHOUT_EFFECT:
            return self._runner.call(command, args)
        if not (command.is_on_database or command.label == "publish"):
            raise CommandError("ERR This Redis command is not allowed from script")
        if command.writes or command.label == "publish":
            if self._is_read_only:
                raise CommandError("ERR Write commands are not allowed from read-only scripts.")
            self._budget.spend_bytes(sum(map(len, args)) + ARG_OVERHEAD_BYTES * len(args))
        if command.label == "publish":
            return self._publish_later(*args)
        assert command.run
        return command.run(self._database, *args)

    def _publish_later(self, channel: bytes, data: bytes) -> int:
        self._broker.must_wait(channel, data)  # raises if the broker would refuse the message
        self._publications.append((channel, data))
        return self._broker.count_receivers(channel)
