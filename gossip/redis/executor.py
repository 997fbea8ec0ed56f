"""Runs one Redis client's commands: on the event loop or a worker thread, on the local replica or atomically.

Invariant: a node decides between the local replica and a reservation at all nodes only after its bootstrap, because it
may not know its peers before.
"""

from collections.abc import Callable, Collection
from functools import partial
from typing import TypeVar

from gossip.atomic.errors import AtomicFailed, KeysBusy, TooManyKeys
from gossip.command_port.connection import Deferred
from gossip.command_port.memory import Account
from gossip.command_port.port import Port
from gossip.net.connection import COALESCE_BYTES
from gossip.redis.replies import AtomicFailure, CommandError, OverLimit, Reply, Unsupported, encode, error_for, size_of
from gossip.redis.session import Session
from gossip.redis.spec import Args, Atomicity, CommandSpec
from gossip.service.keyspace import Keyspace
from gossip.store.errors import WriteRefused
from gossip.sync.acks import Acks

T = TypeVar("T")


def finished(reply: Reply | Deferred[Reply]) -> Reply:
    """Returns a handler's reply, after running the handler's blocking rest if there is one."""
    return reply.finish() if isinstance(reply, Deferred) else reply


class AtomicCall(Deferred[Reply]):
    """A single command that is about to reserve its keys at all nodes. It may run in a batch instead (`batch.py`)."""

    __slots__ = ("args", "command", "keys")

    def __init__(self, finish: Callable[[], Reply], command: CommandSpec, args: Args, keys: set[bytes]) -> None:
        self.finish = finish
        self.command = command
        self.args = args
        self.keys = keys


class Executor:
    """Runs the commands of one connection, and encodes and reports their results."""

    def __init__(
        self,
        port: Port,
        session: Session,
        keyspace: Keyspace,
        account: Account,
        wait_for_bootstrap: Callable[[], str | None],
    ) -> None:
        """`wait_for_bootstrap` blocks until the node has bootstrapped; after a timeout it returns the reason."""
        self._port = port
        self._session = session
        self._keyspace = keyspace
        self._account = account
        self._wait_for_bootstrap = wait_for_bootstrap
        self._bootstrap = port.services.bootstrap
        self._atomic = port.services.atomic

    def close(self) -> None:
        """Drops the reference to the connection, a cycle that would never be collected after `gc.freeze`."""
        self._wait_for_bootstrap = lambda: None

    # Single commands

    def run(self, command: CommandSpec, args: Args) -> Reply | Deferred[Reply]:
        """Runs a command and returns its reply. Returns a `Deferred` for a worker thread if the command may block."""
        needs_bootstrap = not self._bootstrap.serves_reads and command.needs_bootstrap(args)
        may_be_locked = command.is_on_database and self._keyspace.long_transactions
        if needs_bootstrap or may_be_locked or command.is_blocking or len(args) > command.max_nonblocking_args:
            return Deferred(partial(self._run_blocking, command, args))
        if command.is_slow(self._session.database, args):
            return Deferred(partial(self._run_blocking, command, args))
        if command.writes and (atomicity := command.atomicity(args)) is not Atomicity.NEVER:
            return self._run_conditional(command, args, atomicity, is_long=False)
        if command.changes_in_place:
            with self._atomic.mutex:
                if not self._atomic.is_reserved((self._session.database.key(args[0]),)):
                    return self.call(command, args)
            return Deferred(partial(self._run_blocking, command, args))
        return self.call(command, args)

    def call(self, command: CommandSpec, args: Args) -> Reply | Deferred[Reply]:
        """Calls a command's handler with the session, or with the selected database on the local replica."""
        assert command.run, "the connection itself handles the commands without a handler, and never queues them"
        session = self._session
        return command.run(session.database if command.is_on_database else session, *args)

    def _run_blocking(self, command: CommandSpec, args: Args) -> Reply:
        """Runs a command to completion on a worker thread, after waiting for bootstrap if the command needs it."""
        if command.needs_bootstrap(args):
            self.require_bootstrap()
        if command.changes_in_place:
            keys = (self._session.database.key(args[0]),)
            return finished(self._atomic.run_when_unreserved(keys, partial(self.call, command, args)))
        if (atomicity := command.atomicity(args)) is Atomicity.NEVER:
            return finished(self.call(command, args))
        is_long = command.is_blocking or len(args) > command.max_nonblocking_args
        is_long = is_long or command.is_slow(self._session.database, args)
        return finished(self._run_conditional(command, args, atomicity, is_long))

    def _run_conditional(
        self, command: CommandSpec, args: Args, atomicity: Atomicity, is_long: bool
    ) -> Reply | Deferred[Reply]:
        """Runs a command whose write depends on what it reads, with a reservation at all nodes if it needs one."""
        database, handler = self._session.database, command.run
        assert handler
        keys = {*map(database.key, args[command.keys])}
        if self.needs_reservation(atomicity, keys, is_long):

            def run_on(draft: Keyspace) -> Reply:
                return finished(handler(database.on(draft), *args))

            return AtomicCall(partial(self.run_atomically, keys, run_on), command, args, keys)
        if atomicity is Atomicity.IF_WAITING:
            return handler(database, *args)
        with self._keyspace.transaction(keys, sizes={}, is_long=False):
            return handler(database, *args)

    def require_bootstrap(self) -> None:
        """Blocks until the node has bootstrapped. Raises CommandError with the code LOADING if the wait times out."""
        if missing := self._wait_for_bootstrap():
            raise CommandError(f"LOADING {missing}; try again later", 503)

    # Atomicity across nodes

    def needs_reservation(self, atomicity: Atomicity, keys: Collection[bytes], is_long: bool) -> bool:
        """Whether a command or transaction on `keys` must go through `run_atomically`, not to the local replica."""
        if atomicity is Atomicity.ALWAYS:
            return is_long or not self._atomic.is_alone
        return atomicity is Atomicity.IF_WAITING and self._atomic.decides(self._port.wait) and self._atomic.fits(keys)

    def change_in_place(
        self, keys: Collection[bytes], change: Callable[[], Reply | Deferred[Reply]]
    ) -> Reply | Deferred[Reply]:
        """Runs `change`, a short transaction with increments or TTL changes, on the local replica. Returns its reply.

        While an atomic command holds one of the keys, returns a `Deferred` that waits for that command first.
        """
        with self._atomic.mutex:
            if not self._atomic.is_reserved(keys):
                return change()
        return Deferred(lambda: finished(self._atomic.run_when_unreserved(keys, change)))

    def run_atomically(self, keys: Collection[bytes], command: Callable[[Keyspace], T]) -> T:
        """Returns the result of `command`, which gets a draft of the map while `keys` are reserved at all nodes.

        Blocks. `command` may be called several times, so it must change nothing but the draft. Raises WriteRefused.
        """
        try:
            return self._atomic.run(
                keys, command, wait=self._port.wait, on_acks=self._on_acks, on_unacked=self._keyspace.note_unacked
            )
        except AtomicFailed as failure:
            raise error_for_failure(failure) from None

    def _on_acks(self, acks: Acks) -> None:
        if not acks.is_enough:
            self._port.report_missing_acks(1, acks.peers)

    # Results

    def report(self, error: WriteRefused, label: str) -> CommandError:
        """Returns a refused command's error reply. Logs and counts the refusal if real Redis would run the command.

        `label` is the command's name, for the log and the metric.
        """
        refusal = error_for(error)
        if refusal.is_reported:
            self._port.report_refusal(label, str(refusal))
        return refusal

    def encode(self, reply: Reply, label: str, earlier_bytes: int = 0) -> list[bytes]:
        """Encodes a reply, or an error in its place if the reply exceeds the clients' memory limits.

        `label` is the command's name, for logs and metrics. `earlier_bytes` is the total size of the earlier replies in
        the same transaction.
        """
        if isinstance(reply, list) or (earlier_bytes > COALESCE_BYTES and type(reply) is bytes):
            size = size_of(reply)
            if earlier_bytes + size > COALESCE_BYTES and (
                earlier_bytes + size > self._port.memory.max_reply_bytes or not self._account.reserve(size)
            ):
                reply = self.report(self.reply_too_large(), label)
        chunks: list[bytes] = []
        encode(reply, self._session.is_resp3, chunks)
        return chunks

    def reply_too_large(self) -> CommandError:
        """Returns the error that replaces a reply which exceeds the clients' memory limits."""
        limit = self._port.memory.max_reply_bytes
        return OverLimit(f"the command has run, but its reply is too large (limit {limit} bytes); read less at once")


def error_for_failure(failure: AtomicFailed) -> CommandError:
    """Returns the error reply for a failed atomic command. No code is ERR, which phpredis would turn into `false`."""
    if isinstance(failure, TooManyKeys):
        return Unsupported(str(failure))
    # Some clients resend a command after TRYAGAIN, so that code is only for a command that has written nothing.
    code = "TRYAGAIN" if isinstance(failure, KeysBusy) else "NOREPLICAS"
    return AtomicFailure(f"{code} {failure}")
