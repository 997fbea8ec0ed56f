"""The memcached port, and the dispatcher that each of its commands goes through."""

import math
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, cast

from gossip.command_port.connection import BACKLOG, NO_MAJORITY, CommandConnection, Deferred
from gossip.command_port.login import Login
from gossip.command_port.memory import ClientMemory
from gossip.command_port.port import Port, open_command_port
from gossip.memcached.arguments import MAX_LENGTH, NOT_UTF8, UNKNOWN, Command, Refused
from gossip.memcached.commands import PIECES_PER_VALUE, CommandType
from gossip.memcached.items import STORED, TOO_LARGE, Answer, Items, Outcomes, answer_to
from gossip.memcached.parser import Line, MemcachedParser, Request
from gossip.metrics import OTHER_METHOD
from gossip.net.connection import COPIED_BYTES, Host
from gossip.net.server import Server
from gossip.security.credentials import Credentials
from gossip.service.services import Services
from gossip.service.write_record import WAIT_SECONDS
from gossip.settings import Settings
from gossip.store.errors import StoreDraining, WriteRefused

_MAX_WHOLE_BYTES = 8 * 2**20
"""A larger answer to a read of several keys is sent in parts, as the client reads them."""


class MemcachedConnection(CommandConnection[Request, Answer]):
    disconnected = "memcached client disconnected"
    no_majority_error = f"SERVER_ERROR {NO_MAJORITY}\r\n".encode()
    backlog_error = f"SERVER_ERROR {BACKLOG}\r\n".encode()

    def __init__(self, port: Port, outcomes: Outcomes, client: socket.socket, address: Any, server: Host) -> None:
        login = Login(port.tokens)
        parser = MemcachedParser(port.services.keyspace.max_value_bytes, login.is_valid)
        super().__init__(port, parser, login, client, address, server)
        self._items = Items(port.services, self._keyspace, outcomes)
        self._silent_call: object = None
        """The latest command whose client reads no answer."""

    def _dispatch(self, request: Request) -> Answer | Deferred[Answer]:
        line, command, value = request
        call = self._call
        if line.type:
            call.label = line.words[0].decode()
        if line.is_silent:
            self._silent_call = call
        if (line.length or 0) > MAX_LENGTH:
            self._is_closing = True  # no client sends so much: the length is wrong, so the next command can't be found
        if not self._login.is_valid():
            return self._log_in(line, value)
        if line.parts:
            return Deferred(partial(self._read_many, line.parts))
        if isinstance(command, Refused):
            raise Refused(command.answer)
        assert line.type, "it was parsed"
        call.keys, call.wants_acks = command.keys, not (line.is_silent or command.is_quiet)
        needs_map = line.type.needs_map and not self._bootstrap.serves_reads
        if needs_map or (command.keys and self._keyspace.long_transactions) or line.type.is_slow(command):
            return Deferred(partial(self._run_blocking, line.type, command, value))
        answer = cast(Answer, self._run(line.type, command, value))  # only slow commands return iterators
        return Deferred(partial(self._send_parts, _items_of(answer))) if _is_large(command, answer) else answer

    def _run(self, command_type: CommandType, command: Command, value: bytes | None) -> Answer | Iterator[bytes]:
        if value is None:
            if command_type.overwrites(command):
                self._items.discard(command.key)
            raise Refused(TOO_LARGE)
        self._is_closing = command_type.is_last
        return command_type.run(self._items, command, value)

    def _run_blocking(self, command_type: CommandType, command: Command, value: bytes | None) -> Answer:
        if command_type.needs_map:
            self._require_map()
        answer = self._run(command_type, command, value)
        if command_type.always_waits and self._port.wait == "0":
            self._replies.record.replicate("all", WAIT_SECONDS)
        if isinstance(answer, Iterator):
            return self._send_parts((line,) for line in answer)
        return self._send_parts(_items_of(answer)) if _is_large(command, answer) else answer

    def _require_map(self) -> None:
        if missing := self._wait_for_map():
            raise _NotReady(f"SERVER_ERROR {missing}; try again later".encode())

    def _read_many(self, parts: Callable[[], Iterator[Line]]) -> Answer:
        """Answers a read of many keys, some keys at a time."""
        for part in parts():  # a wrong key must be refused before anything is sent
            keys = part.parse().keys
            self._call.keys = self._call.keys or keys
        self._require_map()

        def values() -> Iterator[Answer]:
            for part in parts():
                assert part.type, "it was parsed"
                yield from _items_of(cast(Answer, self._run(part.type, part.parse(), b"")))

        # within a time limit, because other clients may wait for the memory that the line takes
        return self._send_parts(values(), self.server.limits.request_seconds)

    def _send_parts(self, items: Iterator[Answer], seconds: float = math.inf) -> Answer:
        """Sends most of a long answer, and returns the rest. So it never is in memory as a whole.

        Raises ClientGone if sending takes more than so many seconds.
        """
        self._await_acks()
        part: list[bytes] = []
        size = 0
        for item in items:
            part += item
            size += sum(map(len, item))
            if size > COPIED_BYTES:
                started = time.monotonic()
                self._replies.add(part)
                self._wait_to_send(min(seconds, self.server.limits.request_seconds), until=self._may_run)
                seconds -= time.monotonic() - started
                self._call.bytes_sent += size
                part, size = [], 0
        return (*part, b"END\r\n")

    def _log_in(self, line: Line, value: bytes | None) -> Answer:
        """Answers a client that has no valid token yet. It sends one as a value: `set <any key> 0 0 <length>`."""
        if not line.is_login or value is None:
            raise Refused(b"CLIENT_ERROR unauthenticated")
        words = value.split()
        if len(words) != 2:
            raise Refused(b"CLIENT_ERROR bad authentication token format")
        if not self._login.accept(words[1]):
            raise Refused(b"CLIENT_ERROR authentication failure")
        return (STORED, b"\r\n")

    def _refusal(self, error: WriteRefused) -> Answer:
        answer = answer_to(error)
        if answer == UNKNOWN and self._call.label == OTHER_METHOD:
            self._port.report_refusal(OTHER_METHOD, "the command is unknown")
        elif answer.startswith((b"SERVER_ERROR", NOT_UTF8)) and not isinstance(error, (StoreDraining, _NotReady)):
            self._port.report_refusal(self._call.label, answer.decode())
        return (answer, b"\r\n")

    def _shed(self, request: Request) -> bool:
        return not request.line.is_silent

    def _error(self, status: int, sentence: str) -> Answer:
        return (f"SERVER_ERROR {sentence}\r\n".encode(),)

    def _encode(self, answer: Answer) -> tuple[Sequence[bytes], int]:
        first = answer[0] if answer else b""
        status = 200
        if first.startswith((b"ERROR", b"CLIENT_ERROR", b"SERVER_ERROR")):
            status = 500 if first.startswith(b"SERVER_ERROR") else 400
        return () if self._call is self._silent_call else answer, status


def _is_large(command: Command, answer: Answer) -> bool:
    return len(command.keys) > 1 and sum(map(len, answer)) > _MAX_WHOLE_BYTES


def _items_of(answer: Answer) -> Iterator[Answer]:
    """Yields each value of the answer to a read, with its line and its line break, but not END."""
    return (answer[start : start + PIECES_PER_VALUE] for start in range(0, len(answer) - 1, PIECES_PER_VALUE))


class _NotReady(Refused):
    """The node has not copied the map yet."""


def open_memcached_port(
    settings: Settings,
    services: Services,
    credentials: Credentials,
    memory: ClientMemory,
    client_servers: Sequence[Server],
) -> list[Server]:
    port = Port("memcached", services, memory, credentials.tokens, settings.memcached_wait, bool(settings.access_log))
    connection_class = partial(MemcachedConnection, port, Outcomes())
    requests = services.metrics.commands
    return open_command_port(
        settings, "MEMCACHED_PORT", settings.memcached_port, requests, connection_class, client_servers
    )
