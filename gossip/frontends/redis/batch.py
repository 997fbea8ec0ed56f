"""Runs consecutive atomic commands of a pipeline as a batch: in order, on one draft, under one reservation.

A reservation takes two round trips to the peers, which would otherwise dominate the time of a pipeline. Invariants:

- No waiting: a batch has only commands that have arrived already.
- Not a transaction: each command has its own reply or error. If the batch as a whole is refused, as by a full store or
  because one key is busy, nothing was written, and its commands run one by one.
"""

import time
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import NamedTuple

from gossip.atomic.errors import KeysBusy, NoMajority, Unconfirmed
from gossip.frontends.redis.command_table import COMMANDS
from gossip.frontends.redis.database import Database
from gossip.frontends.redis.dispatch import CommandRunner
from gossip.frontends.redis.replies import Reply, error_for, size_of
from gossip.frontends.redis.session import Session
from gossip.frontends.redis.spec import Args, CommandSpec
from gossip.keyspace.effect import ATOMIC
from gossip.keyspace.executor import Executor
from gossip.keyspace.keyspace import Keyspace
from gossip.metrics import Metrics
from gossip.store.errors import StoreFull, WriteRefused

_MAX_COMMANDS = 100
"""The most commands in a batch."""
_MAX_WRITTEN_BYTES = 2 * 1024 * 1024
"""A batch ends once the values that its commands have left behind add up to this many bytes. A key counts once for each
command, because each copies the value. This bounds both the time that the keys are reserved and the commit's size."""
_MAX_REPLY_BYTES = 16 * 1024
"""A batch ends once its replies take this many bytes, because backpressure applies only between batches."""

_TTL_CHANGES = frozenset(("expire", "pexpire", "expireat", "pexpireat", "persist"))
"""The only plain commands that join a batch, and only for a key of an earlier command, as in HSET k, EXPIRE k.

They reserve no further key, and would wait for this key's reservation anyway. Other plain commands end the batch: SET
or GET would begin to wait for busy keys and for peers, and INCR after SET NX would not make a counter on a draft.
"""


class _Command(NamedTuple):
    """A command in a batch. `keys` include the database's prefix."""

    spec: CommandSpec
    args: Args
    keys: set[bytes]

    @property
    def is_atomic(self) -> bool:
        return self.spec.label not in _TTL_CHANGES


class Batcher:
    """Forms and runs the batches of one connection."""

    def __init__(self, session: Session, executor: Executor, runner: CommandRunner, metrics: Metrics) -> None:
        self._session = session
        self._executor = executor
        self._runner = runner
        self._metrics = metrics
        self.replies: deque[Reply] = deque()
        """The replies of the commands that have run and are not answered yet, in order. Errors are not reported yet."""
        self._unbatched = 0
        """Number of atomic commands that still run one by one, because their batch was refused."""

    def run(self, spec: CommandSpec, args: Args, upcoming: Iterable[list[bytes]]) -> Reply:
        """Runs a command, and with it the leading `upcoming` requests that can share its reservation, if it has one.

        Returns the first command's reply, and leaves the other commands' replies in `replies`. Raises NeedsThread or
        WriteRefused.
        """
        self._executor.admit(spec.effect(args))
        first = _Command(spec, args, self._session.database.keys(args[spec.keys]))
        if not self._is_short_and_reserves(first):
            return self._runner.run(spec, args)
        self._executor.admit(ATOMIC, is_slow=True)
        if self._unbatched:
            self._unbatched -= 1
            return self._runner.run(spec, args)
        batch = [first, *self._followers(first, upcoming)]
        if len(batch) == 1:
            return self._runner.run(spec, args)
        keys = {key for command in batch for key in command.keys}
        try:
            self.replies += self._run_atomically(batch, keys)
        except WriteRefused as error:
            self._unbatched = sum(command.is_atomic for command in batch[1:])
            # Alone, the first command would fail in the same way, and the client would wait for that a second time.
            if isinstance(error, NoMajority) or (isinstance(error, KeysBusy) and keys == first.keys):
                raise
            return self._runner.run(spec, args)
        return self.next_reply()

    def next_reply(self) -> Reply:
        """Removes and returns the oldest of `replies`. Raises it if it is an error, as the command's handler did."""
        reply = self.replies.popleft()
        if isinstance(reply, WriteRefused):
            raise reply
        return reply

    def _followers(self, first: _Command, upcoming: Iterable[list[bytes]]) -> Iterator[_Command]:
        """Yields the commands of the leading requests that may join the batch of `first`."""
        database, batch_keys = self._session.database, {*first.keys}
        with suppress(WriteRefused):  # a command with an invalid key ends the batch, and gets its error when it runs
            for name, *args in islice(upcoming, _MAX_COMMANDS - 1):
                spec = COMMANDS.get(name.upper())
                if not (spec and spec.is_on_database and spec.min_args <= len(args) <= spec.max_args):
                    return
                command = _Command(spec, args, database.keys(args[spec.keys]))
                if not (self._is_short_and_reserves(command) if command.is_atomic else command.keys <= batch_keys):
                    return
                # A batch needs all its keys at the same moment, and would starve if other nodes kept several busy.
                if self._executor.is_reserved(command.keys - batch_keys):
                    return
                batch_keys |= command.keys
                yield command

    def _is_short_and_reserves(self, command: _Command) -> bool:
        spec, args, keys = command
        return self._executor.reserves(spec.effect(args), keys) and not spec.is_slow(self._session.database, args)

    def _run_atomically(self, batch: Sequence[_Command], keys: set[bytes]) -> list[Reply]:
        """Returns the replies of the batch's leading commands, at least one. If it raises, nothing was written."""
        executor, started = self._executor, time.monotonic()
        replies: list[Reply] = []

        def run_on(draft: Keyspace) -> None:
            replies[:] = self._run_on_draft(batch, self._session.database.on(draft))

        outcome = "ok"
        try:
            executor.run(run_on, keys, ATOMIC, is_slow=True)
        except Unconfirmed as failure:
            # The writes are stored here, so no command may run again. Like any plain write that lacks acks, a TTL
            # change fails only with the wait setting `majority`.
            outcome = "unconfirmed"
            for index, command in enumerate(batch[: len(replies)]):
                if command.is_atomic or executor.fails_without_acks:
                    replies[index] = error_for(failure)
        else:
            assert executor.atomic_acks
            executor.report_acks(executor.atomic_acks, writes=len(replies) - 1)
        for command in batch[1 : len(replies)]:  # the executor has counted the first command
            if command.is_atomic:
                self._metrics.atomic_commands.add(outcome)
                self._metrics.atomic_seconds.add(time.monotonic() - started)
        return replies

    @staticmethod
    def _run_on_draft(batch: Sequence[_Command], database: Database) -> Iterator[Reply]:
        """Runs commands and yields their replies, until the batch ends or reaches a limit in bytes."""
        value_bytes = reply_bytes = 0
        for spec, args, keys in batch:
            assert spec.run
            try:
                reply = spec.run(database, *args)
            except StoreFull:
                raise  # the earlier commands' values count, too, so this command might fit by itself
            except WriteRefused as error:
                reply = error_for(error)
            yield reply
            value_bytes += sum(map(database.stored_bytes, keys))
            reply_bytes += size_of(reply)
            if value_bytes >= _MAX_WRITTEN_BYTES or reply_bytes >= _MAX_REPLY_BYTES:
                return
