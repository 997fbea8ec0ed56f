"""The Redis port: the connection class, which dispatches each command, and the function that opens the port.

Invariant: a subscriber gets the confirmation of SUBSCRIBE before the channel's messages, and all messages before the
confirmation of UNSUBSCRIBE.
"""

import itertools
import socket
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, override

from gossip.config.settings import Settings
from gossip.frontends.connection.command_connection import CommandConnection
from gossip.frontends.connection.login import Login
from gossip.frontends.connection.output import SHARED_BYTES, Chunk
from gossip.frontends.connection.polled import Host
from gossip.frontends.connection.port import Port
from gossip.frontends.connection.protocol import BACKLOG, NO_MAJORITY, FastCommand
from gossip.frontends.connection.server import ConnectionClass
from gossip.frontends.connection.states import CLOSING, Event
from gossip.frontends.redis.command_table import COMMANDS, RUNS_SCRIPT, keys_of
from gossip.frontends.redis.commands import strings
from gossip.frontends.redis.commands.arguments import parse_integer
from gossip.frontends.redis.commands.database import Database
from gossip.frontends.redis.commands.oversized import discard_outdated
from gossip.frontends.redis.commands.spec import FIRST_ARG, Args, CommandSpec, InTransaction
from gossip.frontends.redis.commands.unsupported import NEWER_THAN_REDIS_7, UNSUPPORTED, is_probe, with_alternative
from gossip.frontends.redis.dispatch import CommandRunner
from gossip.frontends.redis.multi import TransactionRunner
from gossip.frontends.redis.resp.parser import OversizedCommand, RedisParser, Request, parse_get, parse_one
from gossip.frontends.redis.resp.replies import (
    OK,
    AtomicFailure,
    CommandError,
    OverLimit,
    Reply,
    Unsupported,
    encode_messages,
)
from gossip.frontends.redis.script_call import ScriptRunner
from gossip.frontends.redis.scripts.engine import ScriptEngine
from gossip.frontends.redis.session import Session
from gossip.frontends.redis.subscriber import Subscriber
from gossip.keyspace.pending import Pending
from gossip.keyspace.write_record import MAX_WAIT_SECONDS, WAIT_SECONDS
from gossip.net.blocking import about_to_block
from gossip.net.errors import ClientGone
from gossip.net.limits import COALESCE_BYTES
from gossip.store.errors import WriteRefused

_BEFORE_LOGIN = ("auth", "hello", "quit", "reset")
_WHILE_SUBSCRIBED = ("subscribe", "psubscribe", "unsubscribe", "punsubscribe", "ping", "quit", "reset")
_MAY_FOLLOW = frozenset(("multi", "exec", "ping", "echo", *RUNS_SCRIPT))
"""The commands that may follow unanswered ones, besides those on the database."""

_BATCHES_PER_TURN = 16
"""The most batches of pub/sub messages that a subscriber is sent before the event loop serves other connections."""

_ENCODED_OK = (b"+OK\r\n",)
_TTL_OPTIONS = frozenset((b"EX", b"PX", b"ex", b"px"))
"""The only options of a SET that skips the dispatcher. Others, such as NX, may need a reservation at all nodes."""
_COMMANDS_BY_SPELLING = {spelling: spec for name, spec in COMMANDS.items() for spelling in (name, name.lower())}
"""Command specs by upper-case and by lower-case name, so that common spellings need no call of `upper`."""


class RedisConnection(CommandConnection[Request, Reply]):
    """One Redis client's connection: dispatches its commands, and sends it pub/sub messages."""

    disconnected = "Redis client disconnected"
    no_majority_error = f"-NOREPLICAS {NO_MAJORITY}\r\n".encode()
    backlog_error = f"-BACKLOG {BACKLOG}\r\n".encode()

    def __init__(
        self,
        port: Port,
        client_ids: Iterator[int],
        scripts: ScriptEngine,
        client: socket.socket,
        address: Any,
        server: Host,
    ) -> None:
        login = Login(port.tokens)
        parser = RedisParser(port.services.store.limits.value_bytes, server.limits.large_bytes, login.is_valid)
        super().__init__(port, parser, login, client, address, server)
        self._subscriber = Subscriber(port.services.broker, self._account, self._wake)
        database = Database(self._keyspace, port.services.metrics)
        self._session = Session(port, next(client_ids), database, login, self._subscriber, scripts)
        self._runner = CommandRunner(port, self._session, self._executor, self._account)
        self._transactions = TransactionRunner(port, self._session, self._executor, self._runner)
        self._scripts = ScriptRunner(port, self._session, self._executor, self._runner)

    # Dispatching

    @override
    def _dispatch(self, request: Request) -> Reply | Pending[Reply]:
        if isinstance(request, OversizedCommand) and self._login.is_valid():
            discard_outdated(self._transactions.database, self._executor, request)
        command, args = self._look_up(request)
        if self._transactions.open and command.in_transaction is not InTransaction.RUNS:
            return self._transactions.queue(command, args)
        if command.run is not None:
            return self._runner.run(command, args)
        if command.label in RUNS_SCRIPT:
            return self._scripts.run(command, args)
        if command.label in _TRANSACTION_COMMANDS:
            return _TRANSACTION_COMMANDS[command.label](self._transactions, *args)
        return _CONNECTION_COMMANDS[command.label](self, *args)

    @override
    def _may_follow(self, request: Request) -> bool:
        command = None if isinstance(request, OversizedCommand) else COMMANDS.get(request[0].upper())
        if command is None:
            return False
        is_queued = bool(self._transactions.open) and command.in_transaction is not InTransaction.RUNS
        return is_queued or command.is_on_database or command.label in _MAY_FOLLOW

    @override
    def _match_fast_path(self, packet: bytes) -> FastCommand[Reply] | None:
        if self._transactions.open or self._subscriber.subscriptions or len(packet) > self._keyspace.max_value_bytes:
            return None
        database = self._session.database
        if key := parse_get(packet):
            return "get", strings.get, (database, key), key
        request = parse_one(packet)
        command = request and _COMMANDS_BY_SPELLING.get(request[0])
        if not (request and command and command.is_on_database and command.keys is FIRST_ARG and len(request) > 1):
            return None
        match command.label, request[1:]:
            case _ if self._executor.reserves_rewrites:
                pass
            case "setex", [name, ttl, value]:
                return "setex", strings.setex, (database, name, ttl, value), name
            case "set", [name, value]:
                return "set", strings.set_, (database, name, value), name
            case "set", [name, value, unit, ttl] if ttl and unit in _TTL_OPTIONS:
                return "set", strings.setex, (database, name, ttl, value, unit.upper(), "set"), name
        return command.label, self._dispatch, (request,), request[1]

    def _look_up(self, request: Request) -> tuple[CommandSpec, Args]:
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
            raise self._unknown(name.upper(), has_args=len(request) > 1)
        args = request[1:]
        if not command.min_args <= len(args) <= command.max_args:
            raise CommandError(f"ERR wrong number of arguments for '{command.label}' command")
        if self._subscriber.subscriptions and not self._session.is_resp3 and command.label not in _WHILE_SUBSCRIBED:
            raise CommandError(
                f"ERR {command.label.upper()} is not allowed while you are subscribed; use HELLO 3 or a second "
                "connection"
            )
        self._call.keys = args[command.keys]
        if command.label in RUNS_SCRIPT:
            self._call.keys = keys_of(command, args)
            self._session.scripts.check_enabled()
        return command, args

    def _unknown(self, name: bytes, has_args: bool) -> CommandError:
        """Returns the error for a command that is not in the command table, given its name in upper case."""
        shown = name[:50].decode("ascii", "backslashreplace")
        if name not in UNSUPPORTED:
            error = with_alternative(f"ERR unknown command '{shown}'", name)
            return CommandError(error, is_reported=not is_probe(name, has_args))
        self._call.label = name.decode().lower()
        if name in NEWER_THAN_REDIS_7:
            return CommandError(f"ERR unknown command '{shown}', because {UNSUPPORTED[name]}", is_reported=True)
        return Unsupported(UNSUPPORTED[name])

    @override
    def _refusal(self, error: WriteRefused) -> Reply:
        refusal = self._runner.report(error, self._call.label)
        if isinstance(refusal, AtomicFailure):
            self._port.report_atomic_failure(self._call.label, str(refusal))
        if not self._pipeline.unanswered:  # an earlier command's error must not abort a transaction behind it
            self._transactions.on_refusal(self._call.label, refusal)
        return refusal

    @override
    def _shed(self, request: Request) -> bool:
        if command := COMMANDS.get(request[0].upper()):
            self._call.label = command.label
        self._transactions.on_shed(self._call.label)
        return True

    # WAIT, RESET and QUIT

    def _wait(self, peers: bytes, milliseconds: bytes) -> Reply:
        """WAIT: blocks until `peers` peers have acked all writes of this connection, or the timeout passes.

        The reply is the number of peers that have acked.
        """
        wanted, timeout = max(0, parse_integer(peers)), parse_integer(milliseconds)
        if timeout < 0:
            raise CommandError("ERR timeout is negative")
        seconds = min(timeout / 1000 or MAX_WAIT_SECONDS, MAX_WAIT_SECONDS if wanted else WAIT_SECONDS)
        about_to_block()
        self._waiting.await_acks()
        return self._replies.record.replicate_all(wanted, seconds)

    def _reset(self) -> Reply:
        if self._subscriber.has_many:
            about_to_block()
        self._transactions.close()
        self._subscriber.unsubscribe_all()
        return self._session.reset()

    def _quit(self, *_: bytes) -> Reply:
        self._states.on_commands(Event.END)
        return OK

    @override
    def _session_bytes(self) -> int:
        return self._subscriber.size + self._transactions.size

    # Replies

    @override
    def _error(self, status: int, message: str) -> Reply:
        return CommandError(f"ERR {message}", status)

    @override
    def _encoded_error(self, line: bytes) -> Reply:
        return CommandError(line[1:-2].decode(), 503)

    @override
    def _encode(self, reply: Reply) -> tuple[Sequence[Chunk], int]:
        # The replies to GET, SET and INCR need no check for errors or size limits.
        if type(reply) is bytes and len(reply) < SHARED_BYTES:
            return (b"$%d\r\n%b\r\n" % (len(reply), reply),), 200
        if reply is OK:
            return _ENCODED_OK, 200
        if type(reply) is int:
            return (b":%d\r\n" % reply,), 200
        status = reply.status if isinstance(reply, CommandError) else 200
        return self._runner.encode(reply, self._call.label), status

    # Pub/sub

    @property
    @override
    def is_busy(self) -> bool:
        return super().is_busy or bool(self._subscriber.subscriptions)

    @property
    @override
    def has_work(self) -> bool:
        return (bool(self._subscriber.waiting) and self._may_send_messages()) or super().has_work

    def _wake(self) -> None:
        self.server.notify(self)

    def _may_send_messages(self) -> bool:
        return not (self._flow.is_backed_up or self._states.commands is CLOSING or self._replies.held)

    @override
    def _send_messages(self) -> None:
        turn = _BATCHES_PER_TURN
        while self._subscriber.waiting and turn and self._may_send_messages():
            self._send_batch()
            turn -= 1

    @override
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
            self._flow.send()

    @override
    def _disconnect(self) -> None:
        super()._disconnect()
        self._subscriber.discard_messages()

    @property
    @override
    def is_slow_to_close(self) -> bool:
        return self._subscriber.has_many

    @override
    def on_close(self) -> None:
        super().on_close()
        self._subscriber.close()
        self._transactions.close()


_TRANSACTION_COMMANDS: dict[str, Callable[..., Reply | Pending[Reply]]] = {
    "multi": TransactionRunner.multi,
    "exec": TransactionRunner.exec,
    "discard": TransactionRunner.discard,
    "watch": TransactionRunner.watch,
}
"""The handlers of the commands that control a transaction, by lower-case command name."""

_CONNECTION_COMMANDS: dict[str, Callable[..., Reply]] = {
    "reset": RedisConnection._reset,
    "quit": RedisConnection._quit,
    "wait": RedisConnection._wait,
}
"""The handlers of the commands that change the connection's own state, such as RESET, by lower-case command name."""


def redis_connections(settings: Settings, port: Port) -> ConnectionClass:
    """Returns the function that makes each connection of the Redis port."""
    scripts = ScriptEngine(settings.scripts_refusal, settings.script_cpu_seconds)
    return partial(RedisConnection, port, itertools.count(1), scripts)
