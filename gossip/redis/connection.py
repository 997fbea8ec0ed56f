"""The port for Redis's clients, and a connection from its first command to its last reply.

The event loop answers `GET` in its usual form with one receive, one look-up and one send. Other commands that take no
time are split, run and answered together. The reader has the rest. A command that must wait moves to a worker thread,
where it starts again: so nothing may change before that. Writes don't wait, but their answers do, for peers.
"""

import logging
import re
import socket
import weakref
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from gossip.api.command_port import Backend, CommandConnection, CommandLog, backend_of, open_command_port
from gossip.api.services import Services
from gossip.http.client_connection import COPIED_BYTES
from gossip.http.server import Server
from gossip.redis.commands import COMMANDS, QUICK, CommandType, find
from gossip.redis.database import DATABASES, Database
from gossip.redis.reader import ForeignProtocol, RedisReader, split_commands
from gossip.redis.replies import Push, Refused, Reply, Several, encode
from gossip.redis.session import Session
from gossip.security.credentials import Credentials
from gossip.settings import Settings
from gossip.store.batches import Message
from gossip.store.channels import MAX_UNREAD_BYTES, Wake
from gossip.store.errors import MessageTooLong, StoreFrozen, TooManyMessages, WriteRefused

_GET = re.compile(rb"\*2\r\n\$3\r\n(?:GET|get)\r\n\$([0-9]{1,3})\r\n([\x01-\x7f]{1,999})\r\n").fullmatch
"""The command that makes up most of the traffic, in its usual form."""

_BEFORE_LOGIN = (b"AUTH", b"HELLO", b"QUIT", b"RESET")
_WHILE_LISTENING = (b"SUBSCRIBE", b"PSUBSCRIBE", b"UNSUBSCRIBE", b"PUNSUBSCRIBE", b"PING", b"QUIT", b"RESET")

_ENDING_SUBSCRIPTIONS = (b"UNSUBSCRIBE", b"PUNSUBSCRIBE", b"RESET")
_MANY = 100
"""A transaction of more commands runs on a worker thread, and a command that writes, if it has more words. For example,
`DEL` for 1,000 keys takes about 10 ms."""

_MESSAGE_OVERHEAD_BYTES = 200

_REFUSALS = {
    StoreFrozen: ("LOADING this node is stopping; try again at another one", 503),
    MessageTooLong: ("ERR the message is too long", 400),
    TooManyMessages: ("ERR too many messages were published at once; try again in a second", 400),
}
"""What clients get if the store refuses a write."""
_FULL = "OOM the map is full; delete keys, or raise MAX_STORE_BYTES on all nodes", 507

log = logging.getLogger("gossipcar.serving")


class RedisConnection(CommandConnection):
    disconnected = "Redis client disconnected"
    reader_class = RedisReader
    reader: RedisReader

    def __init__(
        self, databases: Sequence[Database], backend: Backend, client: socket.socket, address: Any, server: Server
    ) -> None:
        super().__init__(backend, client, address, server)
        self.reader.max_word_bytes = backend.services.store.limits.value_bytes
        self.session = Session(databases, backend, weakref.proxy(self))
        self.news: deque[tuple[tuple[Message, ...], bytes | None]] = deque()
        """What was published and waits to be sent."""
        self._pushed = self._taken = 0
        """Bytes of all messages so far. Each is changed by one thread at a time, so their difference is exact."""

    # Messages

    def push(self, messages: tuple[Message, ...], pattern: bytes | None) -> Wake | None:
        """Takes messages that were published. Any thread may call this, one at a time (see `Channels`)."""
        self.news.append((messages, pattern))
        waiting = self._pushed - self._taken
        self._pushed += sum(map(_size, messages))
        if waiting > MAX_UNREAD_BYTES:
            log.warning("subscriber disconnected, because too many messages were waiting for it")
            self.session.leave_channels()
            with suppress(OSError):  # it may be gone already
                self.socket.shutdown(socket.SHUT_RDWR)
        elif len(self.news) == 1:
            return partial(self.server.notify, self)
        return None

    @property
    def waits_for_news(self) -> bool:
        return bool(self.session.subscriptions)

    def send_news(self) -> None:
        while self.news:
            messages, pattern = self.news.popleft()
            self._taken += sum(map(_size, messages))
            for message in messages:
                push = Push((b"message", *message) if pattern is None else (b"pmessage", pattern, *message))
                self._respond(self._encode(push))

    def on_close(self) -> None:
        super().on_close()
        self.session.leave_channels()

    # Commands

    def _serve_at_once(self, received: bytes) -> bytes:
        database = self.session.database
        if (get := _GET(received)) and self._is_ready and self.session.queue is None and len(get[2]) == int(get[1]):
            self._count("get", 200)
            if found := database.read_one(database.prefix + get[2]):
                value, _ = found
                size = len(value)
                self._unsent += (b"$%d\r\n" % size, value, b"\r\n")
                self._unsent_bytes += size
            else:
                self._respond(self._encode(None))
            return b""
        return self._answer_quickly(received)

    def _serve_one(self) -> None:
        super()._serve_one()
        if self.reader.was_plain and not (self.is_logged or self.lingering) and (unread := self.reader.unread):
            self.reader.feed(self._answer_quickly(unread))

    @property
    def _is_ready(self) -> bool:
        """Whether the client may send any command, and gets a reply at once."""
        session = self.session
        return (
            self._first_sync.is_over and not session.subscriptions and (not self._needs_token or session.login.is_valid)
        )

    def _answer_quickly(self, received: bytes) -> bytes:
        """Answers the first commands, as long as they take no time. Returns the rest."""
        if not self._is_ready:
            return received
        session, count = self.session, self.server.requests.of_this_thread.count
        is_in_transaction = session.queue is not None
        commands, lines = split_commands(received, self.reader.max_word_bytes)
        done = size = 0
        pieces: list[bytes] = []
        for name, *words in commands:
            label, command = QUICK.get(name, ("", None))
            if command is None or (command.keys and len(words) > _MANY) or size > COPIED_BYTES:
                break
            status = 200
            try:
                if not command.least <= len(words) <= command.most:
                    find(name.upper(), words)
                if is_in_transaction:
                    reply = session.enqueue(name.upper(), words)
                elif command.keys and not self._had_peers:
                    if self._backend.confirm:
                        self._changed.update(map(session.database.prefix.__add__, words[command.keys]))
                    reply = command.run(session.database, *words)
                else:
                    reply = self._run(command, words)
            except WriteRefused as error:
                reply, session.has_failed = _refusal(error), is_in_transaction
                status = reply.status
            except Exception:
                break  # it fails again, and gets its reply
            count(label, status)
            if type(reply) is bytes:  # others are short, or refer to the values
                size += len(reply)
            encode(reply, session.is_v3, pieces)
            done += 2 * len(words) + 3
        self._respond(pieces)
        return b"\r\n".join(lines[done:])

    def _answer_next(self) -> Reply:
        self.send_news()  # before the reply, as the client may end its subscription
        try:
            words = self.reader.read_command()
            return self._answer(words[0].upper(), words[1:]) if words else Several()
        except WriteRefused as error:
            session = self.session
            if self._label == "exec":
                session.queue = None  # as if it had run, or the next commands would only be queued
            session.has_failed = session.queue is not None
            return _refusal(error)
        except ForeignProtocol:
            self.lingering = True
            log.warning("a client was disconnected, because REDIS_PORT is not for HTTP or TLS; use CLIENT_PORT")
            return Several()

    def _answer(self, name: bytes, words: Sequence[bytes]) -> Reply:
        session = self.session
        if name in COMMANDS:
            self._label = name.decode().lower()
            self._keys = words[:1] if COMMANDS[name].needs_map else ()
        if name not in _BEFORE_LOGIN and not session.login.is_valid:
            raise Refused("NOAUTH Authentication required.")
        command = find(name, words)
        if session.only_listens and name not in _WHILE_LISTENING:
            raise Refused(
                f"ERR {name.decode()} is not allowed while you are subscribed; use HELLO 3 or a second connection"
            )
        if session.queue is not None and command.is_queued:
            return session.enqueue(name, words)
        if name == b"EXEC":
            return self._execute()
        self._prepare([(command, words)])
        reply = self._run(command, words)
        self.lingering = self.lingering or name == b"QUIT"
        if name in _ENDING_SUBSCRIPTIONS:
            self.send_news()  # or the client would take one for the next reply
        return reply

    def _execute(self) -> Reply:
        """Runs the commands of a transaction. Refused ones get an error as reply."""
        queue = [(find(name, words), words) for name, *words in self.session.queue or ()]
        self._prepare(queue)
        self.session.take_queue()
        replies = []
        for command, words in queue:
            try:
                replies.append(self._run(command, words))
            except WriteRefused as error:
                replies.append(_refusal(error))
        return replies

    def _prepare(self, commands: Sequence[tuple[CommandType, Sequence[bytes]]]) -> None:
        """Waits for what the commands need, and moves them to a worker thread if they take long."""
        takes_long = len(commands) > _MANY or any(
            command.waits or (command.keys and len(words) > _MANY) for command, words in commands
        )
        if takes_long:
            self._leave_event_loop()
        if any(command.needs_map for command, _ in commands) and (missing := self._wait_for_map()):
            raise Refused(f"LOADING {missing}; try again later", 503)

    def _run(self, command: CommandType, words: Sequence[bytes]) -> Reply:
        database = self.session.database
        if command.keys and self._backend.confirm:
            keys, prefix = words[command.keys], database.prefix
            if prefix:
                keys = [prefix + key for key in keys]
            return self._note_changes(keys, command.run, database, *words)
        return command.run(database if command.is_on_map else self.session, *words)

    def _refuse(self, status: int, reason: str) -> Reply:
        return Refused(f"ERR {reason}", status)

    def _status(self, answer: Reply) -> int:
        return answer.status if isinstance(answer, Refused) else 200

    def _encode(self, answer: Reply) -> Sequence[bytes]:
        pieces: list[bytes] = []
        encode(answer, self.session.is_v3, pieces)
        return pieces


def _refusal(error: WriteRefused) -> Refused:
    """Returns the reply to a command that has changed nothing."""
    if isinstance(error, Refused):
        return error.with_traceback(None)  # which refers to the error
    return Refused(*_REFUSALS.get(type(error), _FULL))


def _size(message: Message) -> int:
    return len(message.channel) + len(message.data) + _MESSAGE_OVERHEAD_BYTES


class LoggedRedisConnection(CommandLog, RedisConnection):
    """A connection that logs each command."""


def open_redis_port(
    settings: Settings, services: Services, trust: Credentials, client_servers: list[Server]
) -> list[Server]:
    databases = [Database(services, number) for number in range(DATABASES)]
    backend = backend_of(services, trust.tokens, "REDIS_WAIT", settings.redis_wait)
    connection_class = LoggedRedisConnection if settings.access_log else RedisConnection
    return open_command_port(
        settings,
        "REDIS_PORT",
        settings.redis_port,
        services.metrics.redis_commands,
        partial(connection_class, databases, backend),
        client_servers,
    )
