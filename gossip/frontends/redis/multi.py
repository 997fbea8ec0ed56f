"""MULTI, EXEC, DISCARD and WATCH: runs a client's transactions, on the local replica or on a draft.

Invariants:

- All or nothing: if a command is refused or shed between MULTI and EXEC, no command of the transaction runs.
- Side effects happen once: in a transaction that is an atomic command, the commands on keys may run several times on
  drafts. The other commands, such as PUBLISH and SELECT, take effect in their order after the commit.
"""

import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from copy import copy
from functools import partial

from gossip.frontends.connection.output import Chunk, coalesce
from gossip.frontends.connection.port import Port
from gossip.frontends.redis.command_table import RUNS_SCRIPT, SCRIPT, SELECT
from gossip.frontends.redis.commands.database import Database
from gossip.frontends.redis.commands.spec import READ_WORK, Args, CommandSpec, InTransaction
from gossip.frontends.redis.dispatch import CommandRunner
from gossip.frontends.redis.resp.bulk_strings import StoredStrings
from gossip.frontends.redis.resp.replies import (
    NULL_ARRAY,
    OK,
    CommandError,
    EncodedReply,
    Reply,
    ReplyTooLarge,
    SimpleString,
    Unsupported,
    error_for,
    size_of,
)
from gossip.frontends.redis.script_call import ScriptCall
from gossip.frontends.redis.scripts.limits import Budget, ScriptStopped
from gossip.frontends.redis.series import QueuedCommand, with_excerpts
from gossip.frontends.redis.session import Session
from gossip.frontends.redis.transaction import Plan, Transaction
from gossip.frontends.redis.watch import WatchedKeys
from gossip.keyspace.draft_keyspace import DraftKeyspace
from gossip.keyspace.effect import READ, Traits
from gossip.keyspace.executor import Executor
from gossip.keyspace.keyspace import MAX_SHORT_WRITES, Keyspace
from gossip.keyspace.pending import Pending, then
from gossip.store.entries.work import is_slow_work
from gossip.store.errors import WriteRefused

_QUEUED = SimpleString(b"QUEUED")


type _Step = Callable[[], Reply]
"""Runs what is left to do of one command in a transaction, and returns the command's reply."""


class TransactionRunner:
    """The open transaction of one connection, and the handlers of MULTI, EXEC, DISCARD and WATCH."""

    def __init__(self, port: Port, session: Session, executor: Executor, runner: CommandRunner) -> None:
        self._port = port
        self._session = session
        self._watched = session.watched
        self._executor = executor
        self._runner = runner
        self.open: Transaction | None = None
        """The commands queued since MULTI; None outside a transaction."""
        self._selected: Database | None = None
        """The database that is selected after the open transaction's queued commands, if it has any."""

    @property
    def database(self) -> Database:
        """The database for which the client's next command is meant, also after a queued SELECT."""
        return self._selected or self._session.database

    @property
    def size(self) -> int:
        """Memory that the queued commands and the watched keys take, in bytes."""
        return self._watched.size + (self.open.size if self.open else 0)

    def queue(self, command: CommandSpec, args: Args) -> Reply:
        """Adds a command to the open transaction. Raises CommandError if the transaction can't have it."""
        assert self.open
        if command.in_transaction is InTransaction.REFUSED:
            raise Unsupported(f"{command.label.upper()} is not allowed in transactions; send it after EXEC")
        self.open.add(command, args)
        self._selected = _database_after(command, args, self.database)
        return _QUEUED

    def close(self) -> None:
        """Drops the open transaction, if any, and stops watching keys."""
        self.open = self._selected = None
        self._watched.clear()

    def on_refusal(self, label: str, error: CommandError) -> None:
        """Notes that the command named `label` has got an error reply, which aborts an open transaction."""
        if self.open and label == "exec":
            self.close()
        elif self.open:
            self.open.abort()
        elif label == "watch" and (error.is_reported or error.status == 503):
            self._watched.mark_incomplete()

    def on_shed(self, label: str) -> None:
        """Notes that the command named `label` is not run because of load shedding, which aborts its transaction."""
        if label in ("exec", "discard"):
            self.close()
        elif label == "multi" or self.open:
            self.open = Transaction()
            self.open.abort()
        elif label == "watch":
            self._watched.mark_incomplete()

    # Command handlers

    def watch(self, *names: bytes) -> Reply:
        """WATCH: makes the next EXEC run only if no client of any node changes one of the keys before it."""
        if self.open:
            return CommandError("ERR WATCH inside MULTI is not allowed")  # raising would abort the transaction
        keyspace = self._executor.replica_for(READ, is_slow_work(READ_WORK * len(names)))
        self._watched.add(map(self._session.database.key, names), keyspace)
        return OK

    def multi(self) -> Reply:
        """MULTI: opens a transaction."""
        if self.open:
            return CommandError("ERR MULTI calls can not be nested")  # raising would abort the transaction
        self.open = Transaction()
        return OK

    def discard(self) -> Reply:
        """DISCARD: drops the open transaction."""
        if not self.open:
            raise CommandError("ERR DISCARD without MULTI")
        self.close()
        return OK

    def exec(self) -> Reply | Pending[Reply]:
        """EXEC: runs the queued commands, and returns the array of their replies; null if a watched key has changed.

        Runs no command if the store lacks capacity or a key is invalid. Otherwise, as in Redis, a command that fails
        gets an error as its reply, and the other commands still run.
        """
        transaction = self.open
        if not transaction:
            raise CommandError("ERR EXEC without MULTI")
        if self._watched.is_incomplete:
            raise CommandError("EXECABORT Transaction discarded, because Gossipcar has refused the WATCH before it.")
        if transaction.is_aborted:
            raise CommandError("EXECABORT Transaction discarded because of previous errors.")
        plan = self._plan(transaction)
        self._executor.pipeline.spend(plan.value_work)
        self._acquire_memory(transaction, plan)
        # The watched keys are copied, because the connection stops watching them before a pending command runs.
        run = partial(self._run_on, transaction, plan, copy(self._watched))
        traits = Traits(
            is_transaction=True,
            uses_all_keys=plan.uses_all_keys,
            changes_session=not transaction.uses_only_keys,
            held_bytes=self.size,
            new_expiries=plan.new_expiries,
        )
        outcome = self._executor.run(run, plan.keys, plan.effect, plan.is_slow, traits)
        self.close()
        return then(outcome, _take_step)

    # Running a transaction

    def _plan(self, transaction: Transaction) -> Plan:
        # Planning reads the keys.
        self._executor.await_access(transaction.effect, is_slow_work(transaction.argument_work))
        try:
            return transaction.plan(self._executor, self._session.database, self._watched.versions)
        except WriteRefused as error:
            raise CommandError(
                f"EXECABORT Transaction discarded because of: {error_for(error)}", is_reported=True
            ) from None

    def _acquire_memory(self, transaction: Transaction, plan: Plan) -> None:
        """Acquires memory for a transaction's writes and replies. Blocks, or raises NeedsThread."""
        self._executor.await_access(plan.effect, plan.is_slow)
        size = sum(plan.sizes.values())
        by_key: dict[bytes, int] = {}
        reads: defaultdict[bytes, Counter[bytes]] = defaultdict(Counter)
        for command, args, database in _with_databases(transaction, self._session.database):
            if not command.memory:
                continue
            written = sum(plan.sizes.get(database.key(name), 0) for name in args[command.keys])
            estimate = command.memory(database, args) + (0 if command.writes else written)
            if command.fields is None:
                size += estimate
                continue
            key = database.key(args[0])
            by_key[key] = max(by_key.get(key, 0), estimate)
            if estimate and not command.writes:
                reads[key].update({*args[command.fields]})
        # An estimate for named fields covers the whole collection, so only a field that is read again needs more.
        size += sum(estimate * max(reads[key].values(), default=1) for key, estimate in by_key.items())
        excerpt_bytes = transaction.size if by_key else 0  # excerpts keep the named fields decoded
        self._runner.acquire_bytes(size + excerpt_bytes, plan.is_slow)

    def _run_on(self, transaction: Transaction, plan: Plan, watched: WatchedKeys, keyspace: Keyspace) -> _Step:
        """Runs a transaction on a draft or on the local replica. Returns the step that makes the reply of EXEC."""
        if watched.have_changed(keyspace):
            return lambda: NULL_ARRAY
        if isinstance(keyspace, DraftKeyspace):
            if watched.versions:
                keyspace.keep_hashes_whole()
            return partial(self._finish, transaction, [*self._run_on_draft(transaction, keyspace)])
        with keyspace.transaction(None if plan.uses_all_keys else plan.keys, plan.sizes, plan.is_slow):
            steps = (partial(self._runner.call, command, args) for command, args in transaction.commands)
            return partial(_reply_or_raise, self._finish(transaction, steps))

    def _run_on_draft(self, transaction: Transaction, draft: Keyspace) -> Iterator[_Step]:
        """Runs the commands that use keys on the draft. Yields one step for each command, to run after the commit."""
        budget, reply_bytes = Budget(), 0
        kept_values: set[int] = set()
        for command, args, database in with_excerpts(_with_databases(transaction, self._session.database.on(draft))):
            if command.label in RUNS_SCRIPT:
                yield self._run_script(command, args, database, budget)
                continue
            # SCRIPT LOAD can't wait for the commit, because an EVALSHA may follow it.
            if not command.is_on_database and command is not SCRIPT:
                yield partial(self._runner.call, command, args)
                continue
            try:
                reply = command.run_on(database, args) if command.is_on_database else self._runner.call(command, args)
            except WriteRefused as error:
                reply = error_for(error)
            size = size_of(reply)
            if isinstance(reply, StoredStrings) and id(reply.source) not in kept_values:
                size = max(size, len(reply.source))  # a short reply, as to HKEYS, keeps a version of the whole hash
            if reply_bytes + size > self._port.memory.max_reply_bytes:
                reply, size = ReplyTooLarge(self._port.memory.max_reply_bytes), 0
            elif isinstance(reply, StoredStrings):
                kept_values.add(id(reply.source))
            reply_bytes += size
            yield partial(_reply_or_raise, reply)

    def _run_script(self, command: CommandSpec, args: Args, database: Database, budget: Budget) -> _Step:
        call = ScriptCall(self._port, self._session, self._runner, database, budget)
        try:
            call.run(command, args)
        except ScriptStopped:
            raise  # the draft has a part of the script's writes, so the whole transaction fails
        except CommandError as error:
            return partial(_reply_or_raise, error_for(error))
        return call.finish

    def _finish(self, transaction: Transaction, steps: Iterable[_Step]) -> Reply:
        """Takes one step for each of the transaction's commands, and returns the array of their replies."""
        chunks: list[Chunk] = [b"*%d\r\n" % len(transaction.commands)]
        size = 0
        for number, ((command, _), step) in enumerate(zip(transaction.commands, steps, strict=True), 1):
            try:
                reply = step()
            except WriteRefused as error:
                reply = self._runner.report(error, command.label)
            encoded = self._runner.encode(reply, command.label, size)
            size += sum(map(len, encoded))
            chunks += encoded
            if not number % MAX_SHORT_WRITES and is_slow_work(transaction.argument_work):
                time.sleep(0)  # releases the GIL, so that other clients are served
        return EncodedReply(coalesce(chunks))


def _with_databases(transaction: Transaction, database: Database) -> Iterator[QueuedCommand]:
    """Yields each command of a transaction that begins on `database`, with the database that is then selected."""
    for command, args in transaction.commands:
        database = _database_after(command, args, database)
        yield command, args, database


def _database_after(command: CommandSpec, args: Args, database: Database) -> Database:
    """Returns the database that is selected after a command that begins on `database`."""
    if command is SELECT:
        with suppress(CommandError):  # an invalid SELECT keeps the database
            return database.select(args[0])
    return database


def _take_step(step: _Step) -> Reply:
    return step()


def _reply_or_raise(reply: Reply) -> Reply:
    if isinstance(reply, CommandError):
        raise reply
    return reply
