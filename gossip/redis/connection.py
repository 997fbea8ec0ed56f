"""The Redis port: the connection class, which dispatches each command, and the function that opens the port.

Invariants:

- Atomic transactions: if a command is refused or shed between MULTI and EXEC, no command of the transaction runs.
- Pub/sub order: a subscriber gets the confirmation of SUBSCRIBE before the channel's messages, and all messages before
  the confirmation of UNSUBSCRIBE.
"""

import itertools
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any

from gossip.command_port.connection import BACKLOG, NO_MAJORITY, CommandConnection, Deferred, FastCommand
from gossip.command_port.login import Login
from gossip.command_port.memory import ClientMemory
from gossip.command_port.output import coalesce
from gossip.command_port.port import Port, open_command_port
from gossip.net.connection import COALESCE_BYTES, Host
from gossip.net.errors import ClientGone
from gossip.net.server import Server
from gossip.redis.commands import COMMANDS
from gossip.redis.database import Database, parse_integer
from gossip.redis.parser import OversizedCommand, RedisParser, Request, parse_get, parse_set
from gossip.redis.replies import (
    OK,
    CommandError,
    EncodedReply,
    OverLimit,
    Reply,
    SimpleString,
    Unsupported,
    encode,
    encode_messages,
    error_for,
    size_of,
)
from gossip.redis.session import Session
from gossip.redis.spec import Args, CommandSpec, InTransaction
from gossip.redis.subscriber import Subscriber
from gossip.redis.transaction import Transaction
from gossip.redis.unsupported import ENDING_THE_CONNECTION, PROBES, UNSUPPORTED
from gossip.security.credentials import Credentials
from gossip.service.keyspace import MAX_SHORT_WRITES
from gossip.service.services import Services
from gossip.service.write_record import MAX_WAIT_SECONDS, WAIT_SECONDS
from gossip.settings import Settings
from gossip.store.errors import WriteRefused

_BEFORE_LOGIN = ("auth", "hello", "quit", "reset")
_WHILE_SUBSCRIBED = ("subscribe", "psubscribe", "unsubscribe", "punsubscribe", "ping", "quit", "reset")

_BATCHES_PER_TURN = 16
"""The most batches of pub/sub messages that a subscriber is sent before the event loop serves other connections."""

_ENCODED_OK = (b"+OK\r\n",)
_QUEUED = SimpleString(b"QUEUED")
_COMMANDS_BY_SPELLING = {spelling: spec for name, spec in COMMANDS.items() for spelling in (name, name.lower())}
"""Command specs by upper-case and by lower-case name, so that common spellings need no call of `upper`."""


class RedisConnection(CommandConnection[Request, Reply]):
    """One Redis client's connection: dispatches its commands, runs its transactions, and sends it pub/sub messages."""

    disconnected = "Redis client disconnected"
    no_majority_error = f"-NOREPLICAS {NO_MAJORITY}\r\n".encode()
    backlog_error = f"-BACKLOG {BACKLOG}\r\n".encode()

    def __init__(
        self, port: Port, client_ids: Iterator[int], client: socket.socket, address: Any, server: Host
    ) -> None:
        login = Login(port.tokens)
        parser = RedisParser(port.services.keyspace.max_value_bytes, server.limits.large_bytes, login.is_valid)
        super().__init__(port, parser, login, client, address, server)
        self._subscriber = Subscriber(port.services.broker, self._account, self._wake)
        database = Database(self._keyspace, port.services.metrics)
        self._session = Session(port, next(client_ids), database, login, self._subscriber)
        self._transaction: Transaction | None = None

    # Dispatching

    def _dispatch(self, request: Request) -> Reply | Deferred[Reply]:
        command, args = self._admit(request)
        if self._transaction and command.in_transaction is not InTransaction.RUNS:
            if command.in_transaction is InTransaction.REFUSED:
                raise Unsupported(f"{command.label.upper()} is not allowed in transactions; send it after EXEC")
            self._transaction.add(command, args)
            return _QUEUED
        if command.run is None:
            return _CONNECTION_COMMANDS[command.label](self, *args)
        needs_bootstrap = not self._bootstrap.serves_reads and command.needs_bootstrap(args)
        may_be_locked = command.is_on_database and self._keyspace.long_transactions
        if needs_bootstrap or may_be_locked or command.is_blocking or len(args) > command.max_nonblocking_args:
            return Deferred(partial(self._run_blocking, command, args))
        return self._run(command, args)

    def _match_fast_path(self, packet: bytes) -> FastCommand[Reply] | None:
        if self._transaction or self._subscriber.subscriptions or len(packet) > self._keyspace.max_value_bytes:
            return None
        database = self._session.database
        if key := parse_get(packet):
            return "get", database.get, (key,), key
        if args := parse_set(packet):
            is_setex = len(args) == 3
            return ("setex", database.setex, args, args[0]) if is_setex else ("set", database.set, args, args[0])
        return None

    def _admit(self, request: Request) -> tuple[CommandSpec, Args]:
        """Looks up a request's command, and checks authentication, size, argument count and subscriber mode.

        Returns the command's spec and its arguments. Raises CommandError if a check fails.
        """
        name = request[0]
        command = _COMMANDS_BY_SPELLING.get(name) or COMMANDS.get(name.upper())
        if command:
            self._call.label = command.label
        if not self._login.is_valid() and (
            isinstance(request, OversizedCommand) or self._call.label not in _BEFORE_LOGIN
        ):
            raise CommandError("NOAUTH Authentication required.")
        if isinstance(request, OversizedCommand):
            raise OverLimit(request.reason)
        if command is None:
            raise self._unknown(name.upper())
        args = request[1:]
        if not command.min_args <= len(args) <= command.max_args:
            raise CommandError(f"ERR wrong number of arguments for '{command.label}' command")
        if self._subscriber.subscriptions and not self._session.is_resp3 and command.label not in _WHILE_SUBSCRIBED:
            raise CommandError(
                f"ERR {command.label.upper()} is not allowed while you are subscribed; use HELLO 3 or a second "
                "connection"
            )
        self._call.keys = args[command.keys]
        return command, args

    def _unknown(self, name: bytes) -> CommandError:
        """Returns the error for a command that is not in the command table, given its name in upper case."""
        if name not in UNSUPPORTED:
            shown = name[:50].decode("ascii", "backslashreplace")
            return CommandError(f"ERR unknown command '{shown}'", is_reported=name not in PROBES)
        self._call.label = name.decode().lower()
        self._session.has_failed_watch |= name == b"WATCH"
        self._is_closing = name in ENDING_THE_CONNECTION
        return Unsupported(UNSUPPORTED[name])

    def _run(self, command: CommandSpec, args: Args) -> Reply | Deferred[Reply]:
        assert command.run, "a command without a handler is in _CONNECTION_COMMANDS, and is never queued"
        session = self._session
        return command.run(session.database if command.is_on_database else session, *args)

    def _run_blocking(self, command: CommandSpec, args: Args) -> Reply:
        """Runs a command to completion on a worker thread, after waiting for bootstrap if the command needs it."""
        if command.needs_bootstrap(args):
            self._require_bootstrap()
        reply = self._run(command, args)
        return reply.finish() if isinstance(reply, Deferred) else reply

    def _require_bootstrap(self) -> None:
        """Blocks until the node has bootstrapped. Raises CommandError with the code LOADING if the wait times out."""
        if missing := self._wait_for_bootstrap():
            raise CommandError(f"LOADING {missing}; try again later", 503)

    def _refusal(self, error: WriteRefused) -> Reply:
        if self._call.label == "exec":
            self._transaction = None
        elif self._transaction:
            self._transaction.abort()
        return self._report(error, self._call.label)

    def _report(self, error: WriteRefused, label: str) -> CommandError:
        """Returns a refused command's error reply. Logs and counts the refusal if real Redis would run the command.

        `label` is the command's name, for the log and the metric.
        """
        refusal = error_for(error)
        if refusal.is_reported:
            self._port.report_refusal(label, str(refusal))
        return refusal

    def _shed(self, request: Request) -> bool:
        command = COMMANDS.get(request[0].upper())
        label = self._call.label = command.label if command else self._call.label
        if label in ("exec", "discard"):
            self._transaction = None
        elif label == "multi" or self._transaction:  # refusing any command of a transaction aborts all of it
            self._transaction = Transaction()
            self._transaction.abort()
        return True

    # Transactions

    def _multi(self) -> Reply:
        if self._transaction:
            return CommandError("ERR MULTI calls can not be nested")  # raising would abort the transaction
        self._transaction = Transaction()
        return OK

    def _discard(self) -> Reply:
        if not self._transaction:
            raise CommandError("ERR DISCARD without MULTI")
        self._transaction = None
        return self._session.unwatch()

    def _exec(self) -> Reply | Deferred[Reply]:
        transaction = self._transaction
        if not transaction:
            raise CommandError("ERR EXEC without MULTI")
        has_failed_watch, self._session.has_failed_watch = self._session.has_failed_watch, False
        if has_failed_watch:
            raise CommandError("EXECABORT Transaction discarded, because Gossipcar has refused the WATCH before it.")
        if transaction.is_aborted:
            raise CommandError("EXECABORT Transaction discarded because of previous errors.")
        needs_bootstrap = transaction.needs_bootstrap and not self._bootstrap.serves_reads
        if needs_bootstrap or transaction.is_long or self._keyspace.long_transactions:
            return Deferred(partial(self._run_transaction, transaction, needs_bootstrap))
        return self._run_transaction(transaction, needs_bootstrap=False)

    def _run_transaction(self, transaction: Transaction, needs_bootstrap: bool) -> Reply:
        """Runs the queued commands in isolation, and returns the array of their replies.

        Runs no command if the store lacks capacity or a key is invalid. Otherwise, as in Redis, a command that fails
        gets an error as its reply, and the other commands still run.
        """
        if needs_bootstrap:
            self._require_bootstrap()
        chunks, size = [b"*%d\r\n" % len(transaction.commands)], 0
        try:
            plan = transaction.plan(self._session.database)
        except WriteRefused as error:
            raise CommandError(
                f"EXECABORT Transaction discarded because of: {error_for(error)}", is_reported=True
            ) from None
        with self._keyspace.transaction(plan.keys, plan.sizes, is_long=transaction.is_long):
            for number, (command, args) in enumerate(transaction.commands, 1):
                try:
                    reply = self._run(command, args)
                    if isinstance(reply, Deferred):
                        reply = reply.finish()
                except WriteRefused as error:
                    reply = self._report(error, command.label)
                encoded = self._encode_within_limits(reply, command.label, size)
                size += sum(map(len, encoded))
                chunks += encoded
                if not number % MAX_SHORT_WRITES and self._may_block:
                    time.sleep(0)  # releases the GIL, so that other clients are served
        self._transaction = None
        return EncodedReply(coalesce(chunks))

    # WAIT, RESET and QUIT

    def _wait(self, peers: bytes, milliseconds: bytes) -> Deferred[Reply]:
        """WAIT: blocks until `peers` peers have acked all writes of this connection, or the timeout passes.

        The reply is the number of peers that have acked.
        """
        wanted, timeout = max(0, parse_integer(peers)), parse_integer(milliseconds)
        if timeout < 0:
            raise CommandError("ERR timeout is negative")
        seconds = min(timeout / 1000 or MAX_WAIT_SECONDS, MAX_WAIT_SECONDS if wanted else WAIT_SECONDS)

        def wait() -> Reply:
            self._await_acks()
            return self._replies.record.replicate_all(wanted, seconds)

        return Deferred(wait)

    def _reset(self) -> Reply:
        self._transaction = None
        self._subscriber.unsubscribe_all()
        return self._session.reset()

    def _quit(self, *_: bytes) -> Reply:
        self._is_closing = True
        return OK

    def _session_bytes(self) -> int:
        return self._subscriber.size + (self._transaction.size if self._transaction else 0)

    # Replies

    def _error(self, status: int, message: str) -> Reply:
        return CommandError(f"ERR {message}", status)

    def _encode(self, reply: Reply) -> tuple[Sequence[bytes], int]:
        if type(reply) is bytes:  # a bulk string, the reply to GET, needs no check for errors or size limits
            return (b"$%d\r\n" % len(reply), reply, b"\r\n"), 200
        if reply is OK:
            return _ENCODED_OK, 200
        status = reply.status if isinstance(reply, CommandError) else 200
        return self._encode_within_limits(reply, self._call.label), status

    def _encode_within_limits(self, reply: Reply, label: str, earlier_bytes: int = 0) -> list[bytes]:
        """Encodes a reply, or an error in its place if the reply exceeds the clients' memory limits.

        `label` is the command's name, for logs and metrics. `earlier_bytes` is the total size of the earlier replies in
        the same transaction.
        """
        if isinstance(reply, list) or (earlier_bytes > COALESCE_BYTES and type(reply) is bytes):
            size, limit = size_of(reply), self._port.memory.max_reply_bytes
            if earlier_bytes + size > COALESCE_BYTES and (
                earlier_bytes + size > limit or not self._account.reserve(size)
            ):
                message = f"the command has run, but its reply is too large (limit {limit} bytes); read less at once"
                reply = self._report(OverLimit(message), label)
        chunks: list[bytes] = []
        encode(reply, self._session.is_resp3, chunks)
        return chunks

    # Pub/sub

    @property
    def is_busy(self) -> bool:
        return super().is_busy or bool(self._subscriber.subscriptions)

    @property
    def has_work(self) -> bool:
        return (bool(self._subscriber.waiting) and self._may_send_messages()) or super().has_work

    def _wake(self) -> None:
        self.server.notify(self)

    def _may_send_messages(self) -> bool:
        return not (self._is_backed_up or self._is_closing or self._replies.held)

    def _send_messages(self) -> None:
        turn = _BATCHES_PER_TURN
        while self._subscriber.waiting and turn and self._may_send_messages():
            self._send_batch()
            turn -= 1

    def _before_reply(self) -> None:
        """Sends undelivered pub/sub messages before a command's reply, except before the reply to SUBSCRIBE.

        A client would take a message that follows the confirmation of UNSUBSCRIBE for the reply to its next command.
        """
        while self._subscriber.waiting and self._call.label not in ("subscribe", "psubscribe"):
            self._send_batch()

    def _send_batch(self) -> None:
        if not self._login.is_valid() and self._subscriber.subscriptions:  # the subscriber's token was revoked
            raise ClientGone
        self._replies.add(encode_messages(*self._subscriber.take_batch(), self._session.is_resp3))
        if self._output.new_bytes > COALESCE_BYTES:
            self._send()

    def _disconnect(self) -> None:
        super()._disconnect()
        self._subscriber.discard_messages()

    def on_close(self) -> None:
        super().on_close()
        self._subscriber.close()
        self._transaction = None


_CONNECTION_COMMANDS: dict[str, Callable[..., Reply | Deferred[Reply]]] = {
    "multi": RedisConnection._multi,
    "exec": RedisConnection._exec,
    "discard": RedisConnection._discard,
    "reset": RedisConnection._reset,
    "quit": RedisConnection._quit,
    "wait": RedisConnection._wait,
}
"""The handlers of the commands that change the connection's own state, such as MULTI, by lower-case command name."""


def open_redis_port(
    settings: Settings,
    services: Services,
    credentials: Credentials,
    memory: ClientMemory,
    client_servers: Sequence[Server],
) -> list[Server]:
    """Listens on REDIS_PORT, and returns the servers, not yet started; none if REDIS_PORT is not set."""
    port = Port("redis", services, memory, credentials.tokens, settings.redis_wait, bool(settings.access_log))
    requests = services.metrics.redis_commands
    connection_class = partial(RedisConnection, port, itertools.count(1))
    return open_command_port(settings, "REDIS_PORT", settings.redis_port, requests, connection_class, client_servers)
