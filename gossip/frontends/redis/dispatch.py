"""Hands one Redis client's commands to the executor, and encodes and reports their results."""

from functools import partial

from gossip.frontends.connection.memory import Account
from gossip.frontends.connection.output import Chunk
from gossip.frontends.connection.port import Port
from gossip.frontends.redis.commands.spec import Args, CommandSpec
from gossip.frontends.redis.resp.bulk_strings import StoredStrings
from gossip.frontends.redis.resp.replies import (
    CommandError,
    MapFull,
    Reply,
    ReplyTooLarge,
    encode_for_sending,
    error_for,
    size_of,
)
from gossip.frontends.redis.session import Session
from gossip.keyspace.effect import OVERWRITE, PLAIN, READ, Traits
from gossip.keyspace.executor import Executor
from gossip.keyspace.keyspace import Keyspace
from gossip.keyspace.pending import Pending
from gossip.net.blocking import about_to_block
from gossip.net.limits import COALESCE_BYTES
from gossip.observability import near_limit
from gossip.observability.near_limit import Limit
from gossip.store.entries.work import is_slow_work
from gossip.store.errors import WriteRefused


class CommandRunner:
    """Calls the handlers for one connection."""

    def __init__(self, port: Port, session: Session, executor: Executor, account: Account) -> None:
        self._port = port
        self._memory = port.memory
        self._session = session
        self._executor = executor
        self._account = account

    def run(self, command: CommandSpec, args: Args) -> Reply | Pending[Reply]:
        """Runs a single command, and returns its outcome. Raises NeedsThread, MustWait or WriteRefused."""
        executor, database, effect = self._executor, self._session.database, command.effect(args)
        if effect is OVERWRITE and command.value_index:
            effect = executor.effect_of_overwrite(database.key(args[0]), args[command.value_index])
        executor.await_access(effect)  # the estimate may read the keys
        expiry = command.new_expiry and command.new_expiry(database, args)
        if expiry and command.renewal_reply and executor.renew(database.key(args[0]), expiry):
            return command.renewal_reply
        work = command.argument_work(args)
        if command.value_work:
            value_work = command.work_on_values(database, args, work)
            executor.pipeline.spend(value_work)
            work += value_work
        is_slow = is_slow_work(work)
        if is_slow:
            about_to_block()
        if is_slow or self._memory.total > self._memory.tight_bytes:
            self.acquire_memory(command, args, is_slow)
        if not command.is_on_database:
            return self.call(command, args)
        names = args[command.keys]
        if executor.is_direct(effect, len(names)):
            assert command.run
            return command.run(database, *args)
        keys = database.keys(names)
        traits = PLAIN
        if expiry:
            traits = Traits(new_expiries=dict.fromkeys(keys, expiry))
        elif refused_if := command.refused_if and command.refused_if(args):
            traits = Traits(refused_if=refused_if)
        return executor.run(partial(self._call_on, command, args), keys, effect, is_slow, traits)

    def acquire_memory(self, command: CommandSpec, args: Args, is_slow: bool) -> None:
        """Acquires the memory that a command will need. Blocks, or raises NeedsThread or WriteRefused."""
        if command.memory:
            self._executor.await_access(READ, is_slow)  # the estimate reads the keys
            self.acquire_bytes(command.memory(self._session.database, args), is_slow)

    def acquire_bytes(self, size: int, is_slow: bool) -> None:
        """Acquires memory for a command or transaction that will build `size` bytes. Blocks, or raises NeedsThread."""
        self._account.acquire_share(size, is_slow)

    def call(self, command: CommandSpec, args: Args) -> Reply:
        """Calls a command's handler with the session, or with the selected database on the local replica."""
        assert command.run, "the connection itself handles the commands without a handler, and never queues them"
        session = self._session
        return command.run(session.database if command.is_on_database else session, *args)

    def _call_on(self, command: CommandSpec, args: Args, keyspace: Keyspace) -> Reply:
        """Calls the handler of a command that uses keys, with the selected database on `keyspace`."""
        return command.run_on(self._session.database.on(keyspace), args)

    # Results

    def report(self, error: WriteRefused, label: str) -> CommandError:
        """Returns a refused command's error reply. Logs and counts the refusal if real Redis would run the command.

        `label` is the command's name, for the log and the metric.
        """
        refusal = error_for(error)
        if isinstance(refusal, MapFull):
            self._port.services.count_refused_write(self._port.protocol, refusal.key)
        elif refusal.is_reported:
            self._port.report_refusal(label, str(refusal))
        return refusal

    def encode(self, reply: Reply, label: str, earlier_bytes: int = 0) -> list[Chunk]:
        """Encodes a reply, or an error in its place if the reply exceeds the clients' memory limits.

        `label` is the command's name, for logs and metrics. `earlier_bytes` is the total size of the earlier replies in
        the same transaction.
        """
        is_later_value = earlier_bytes > COALESCE_BYTES and type(reply) is bytes
        is_checked = is_later_value or isinstance(reply, (list, StoredStrings))
        if is_checked and earlier_bytes + (size := size_of(reply)) > COALESCE_BYTES:
            near_limit.note(Limit.REPLY_BYTES, earlier_bytes + size, self._memory.max_reply_bytes)
            if earlier_bytes + size > self._memory.max_reply_bytes or not self._account.charge(size):
                reply = self.report(ReplyTooLarge(self._memory.max_reply_bytes), label)
        return encode_for_sending(reply, self._session.is_resp3)
