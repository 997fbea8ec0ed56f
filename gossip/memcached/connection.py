"""The port for memcached's clients, and a connection from its first command to its last answer.

The event loop answers a `get` of one key with one receive, one look-up and one send. Everything else goes through the
reader. What must wait moves to a worker thread: for the rest of a large value, for peers, or for a slow client.
"""

import logging
import math
import re
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any

from gossip.api.command_port import Backend, CommandConnection, CommandLog, Login, backend_of, open_command_port
from gossip.api.services import Services
from gossip.http.client_connection import COPIED_BYTES
from gossip.http.response import ClientGone, HttpError
from gossip.http.server import Server
from gossip.memcached.items import STORED, TOO_LARGE, Answer, Items, answer_to
from gossip.memcached.parser import MAX_LENGTH, Command, Refused
from gossip.memcached.reader import BINARY, TLS, ForeignProtocol, Line, MemcachedReader
from gossip.security.credentials import Credentials
from gossip.settings import Settings
from gossip.store.errors import WriteRefused

_GET = re.compile(rb"get ([^\x00\r\n ][^\r\n ]{0,249})\r\n").fullmatch
_SET = re.compile(rb"set ([!-~]{1,250}) ([0-9]{1,9}) ([0-9]{1,9}) ([0-9]{1,4})\r\n").match
"""The commands that make up most of the traffic, in their usual form."""

_MAX_LOGIN_BYTES = 1024

_MANY_KEYS_BYTES = 128 * 1024
"""What a command with many keys takes while its client reads slowly."""

log = logging.getLogger("gossipcar.serving")


class MemcachedConnection(CommandConnection):
    disconnected = "memcached client disconnected"
    reader_class = MemcachedReader
    reader: MemcachedReader

    def __init__(self, items: Items, backend: Backend, client: socket.socket, address: Any, server: Server) -> None:
        super().__init__(backend, client, address, server)
        self._items = items
        self._login = Login(backend.tokens)
        self._is_silent = False
        """Whether the client reads no answer to the current command."""

    def _serve_at_once(self, received: bytes) -> bytes:
        """Answer `get` for one key, or `set` with its value, if nothing else has arrived."""
        if not self._first_sync.is_over or self.reader.data_left or (self._needs_token and not self._login.is_valid):
            return received
        if get := _GET(received):
            self._count("get", 200)
            if found := self._items.read_one(get[1]):
                value, found_flags = found
                size = len(value)
                self._unsent += (b"VALUE %b %d %d\r\n" % (get[1], found_flags, size), value, b"\r\nEND\r\n")
                self._unsent_bytes += size
            else:
                self._unsent.append(b"END\r\n")
            return b""
        start = _SET(received)
        if start is None:
            return received
        key, flags, expiry, length = start.groups()
        at, size = start.end(), int(length)
        if len(received) != at + size + 2 or size >= self._items.max_value_bytes or not received.endswith(b"\r\n"):
            return received
        try:
            self._items.write(key, received[at:-2], int(flags), int(expiry))
        except WriteRefused:
            return received  # it fails again, and gets its answer
        if self._backend.confirm:
            self._changed.add(key)
        self._count("set", 200)
        self._unsent.append(b"STORED\r\n")
        return b""

    def _answer_next(self) -> Answer:
        self._is_silent = False
        try:
            line = self.reader.read_command()
        except ForeignProtocol as error:
            return self._leave(error)
        self._is_silent = line.is_silent
        if line.type:
            self._label = line.words[0].decode()
        if self.reader.data_left > MAX_LENGTH:
            self.lingering = True  # nobody sends so much: the length is wrong, so the next command can't be found
        try:
            if not self._login.is_valid:
                return self._admit(line)
            if line.parts:
                limit = self.server.limits.request_seconds  # or others wait for the memory that it takes
                return self._send_parts(self._read_many(line.parts), limit)
            command = line.parse()
            self._keys = command.keys
            answer = self._run(line, command, self._read_value(line, command))
            return self._send_parts(answer) if isinstance(answer, Iterator) else answer
        except WriteRefused as error:
            return (answer_to(error), b"\r\n")

    def _read_many(self, parts: Callable[[], Iterator[Line]]) -> Iterator[bytes]:
        """Yields the answer to a command with many keys, except for END."""
        self._leave_event_loop()
        self.reader.reserve_at_least(_MANY_KEYS_BYTES)
        for part in parts():  # a wrong key must be refused before anything is sent
            keys = part.parse().keys
            self._keys = self._keys or keys
        for part in parts():
            *values, _ = self._run(part, part.parse(), b"")
            yield from values

    def _send_parts(self, lines: Iterator[bytes], seconds: float = math.inf) -> Answer:
        """Sends most of a long answer, and returns the rest. So it never is in memory as a whole.

        Raises ClientGone if sending takes more than so many seconds.
        """
        part: list[bytes] = []
        size = 0
        for line in lines:
            part.append(line)
            size += len(line)
            if size > COPIED_BYTES:
                started = time.monotonic()
                self._respond(part)
                seconds -= time.monotonic() - started
                if seconds < 0:
                    raise ClientGone
                self._bytes_sent += size
                part, size = [], 0
        return (*part, b"END\r\n")

    def _read_value(self, line: Line, command: Command) -> bytes:
        """Returns the data block, without its line break. Raises Refused if it is too large."""
        if line.length is None:
            return b""
        if line.length >= self._items.max_value_bytes:
            if line.type and line.type.overwrites(command):
                self._items.discard(command.key)
            raise Refused(TOO_LARGE)
        data = self.reader.read_data()
        if not data.endswith(b"\r\n"):
            raise Refused(b"CLIENT_ERROR bad data chunk")
        return data[:-2]

    def _run(self, line: Line, command: Command, value: bytes) -> Answer | Iterator[bytes]:
        command_type = line.type
        assert command_type, "it was parsed"
        if command_type.needs_map and (missing := self._wait_for_map()):
            raise HttpError(503, f"{missing}; try again later")
        reads_answer = not (line.is_silent or command.is_quiet)
        if command_type.waits(command):
            self._leave_event_loop()
        self.lingering = self.lingering or command_type.is_last
        if self._backend.confirm and reads_answer and command_type.writes(command):
            return self._note_changes(command.keys, command_type.run, self._items, command, value)
        return command_type.run(self._items, command, value)

    def _admit(self, line: Line) -> Answer:
        """Answers a client that has no valid token yet. It sends one as a value: `set <any key> 0 0 <length>`.

        Some clients send `set _ _ _ <length>`.
        """
        if line.words[:1] != [b"set"] or line.length is None or line.length > _MAX_LOGIN_BYTES:
            raise Refused(b"CLIENT_ERROR unauthenticated")
        words = self.reader.read_data().split()
        if len(words) != 2:
            raise Refused(b"CLIENT_ERROR bad authentication token format")
        if not self._login.accept(words[1]):
            raise Refused(b"CLIENT_ERROR authentication failure")
        return (STORED, b"\r\n")

    def _leave(self, foreign: ForeignProtocol) -> Answer:
        """Ends a connection that speaks another protocol."""
        self.lingering = True
        if foreign.first_byte == BINARY:
            log.warning(
                "a client was disconnected, because it speaks memcached's binary protocol; switch it to the text "
                "protocol, for example with OPT_BINARY_PROTOCOL=false or binary=False"
            )
        else:
            log.warning("a client was disconnected, because MEMCACHED_PORT is not for HTTP or TLS; use CLIENT_PORT")
        # to an answer, a TLS client reports that the server speaks no TLS, and not that the network failed
        return (b"ERROR\r\n",) if foreign.first_byte == TLS else ()

    def _refuse(self, status: int, reason: str) -> Answer:
        return (f"SERVER_ERROR {reason}\r\n".encode(),)

    def _status(self, answer: Answer) -> int:
        first = answer[0] if answer else b""
        if first.startswith(b"SERVER_ERROR"):
            return 500
        return 400 if first.startswith((b"ERROR", b"CLIENT_ERROR")) else 200

    def _encode(self, answer: Answer) -> Sequence[bytes]:
        return () if self._is_silent else answer


class LoggedMemcachedConnection(CommandLog, MemcachedConnection):
    """A connection that logs each command."""


def open_memcached_port(
    settings: Settings, services: Services, trust: Credentials, client_servers: list[Server]
) -> list[Server]:
    backend = backend_of(services, trust.tokens, "MEMCACHED_WAIT", settings.memcached_wait)
    connection_class = LoggedMemcachedConnection if settings.access_log else MemcachedConnection
    return open_command_port(
        settings,
        "MEMCACHED_PORT",
        settings.memcached_port,
        services.metrics.commands,
        partial(connection_class, Items(services), backend),
        client_servers,
    )
