"""The memcached port: the connection class, which dispatches each command, and the function that opens the port.

Invariants:

- `noreply`: a command with `noreply` gets no reply, not even an error. A plain write, an increment or a delete then
  does not wait for acks, and is not atomic.
- Quiet: a meta command with `q` waits for acks as any other, although its reply is empty. So `mn` follows the acks.
- One winner: if MEMCACHED_WAIT is `all` or `majority`, a conditional write runs as an atomic command, also with
  `noreply`. Otherwise it could overwrite the value of a client that was told STORED.
- Streaming: a long reply is sent in portions, each of which ends between two values, as the client reads them.
"""

import math
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import chain
from typing import Any, NoReturn, override

from gossip.atomic.errors import AtomicFailed
from gossip.frontends.connection.command_connection import CommandConnection
from gossip.frontends.connection.login import Login
from gossip.frontends.connection.polled import Host
from gossip.frontends.connection.port import Port
from gossip.frontends.connection.protocol import BACKLOG, NO_MAJORITY, FastCommand
from gossip.frontends.connection.server import ConnectionClass
from gossip.frontends.connection.states import Event
from gossip.frontends.memcached.arguments import MAX_LENGTH, NOT_UTF8, UNKNOWN, Command, CommandError
from gossip.frontends.memcached.commands import CHUNKS_PER_VALUE, STORED_REPLY, CommandSpec, read, values
from gossip.frontends.memcached.items import MAX_UNSTREAMED_BYTES, TOO_LARGE, Items, Outcomes, Reply, error_reply
from gossip.frontends.memcached.parser import Line, MemcachedParser, ParsedCommand, match_get, match_set
from gossip.keyspace.effect import IN_PLACE, OVERWRITE, READ, Effect, Traits
from gossip.keyspace.executor import NotBootstrapped
from gossip.keyspace.keyspace import Keyspace, is_present
from gossip.keyspace.pending import Pending
from gossip.net.blocking import about_to_block
from gossip.net.limits import COALESCE_BYTES
from gossip.observability.metrics import OTHER_METHOD
from gossip.store.errors import StoreFull, WriteRefused

type _Result = Reply | Iterator[bytes]
"""A handler's reply, or the lines of a reply that is streamed."""

_TRAITS = {
    (shows_version, is_quiet): Traits(shows_version=shows_version, is_quiet=is_quiet)
    for shows_version in (False, True)
    for is_quiet in (False, True)
}


class MemcachedConnection(CommandConnection[ParsedCommand, Reply]):
    """One memcached client's connection: handles its login, dispatches its commands, and streams long replies."""

    disconnected = "memcached client disconnected"
    no_majority_error = f"SERVER_ERROR {NO_MAJORITY}\r\n".encode()
    backlog_error = f"SERVER_ERROR {BACKLOG}\r\n".encode()

    def __init__(self, port: Port, outcomes: Outcomes, client: socket.socket, address: Any, server: Host) -> None:
        login = Login(port.tokens)
        parser = MemcachedParser(port.services.store.limits.value_bytes, login.is_valid)
        super().__init__(port, parser, login, client, address, server)
        self._items = Items(port.services, self._keyspace, outcomes)

    @override
    def _dispatch(self, request: ParsedCommand) -> Reply | Pending[Reply]:
        line, command, value = request
        call = self._call
        if line.spec:
            call.label = line.args[0].decode()
        call.has_reply = not line.is_noreply
        if (line.length or 0) > MAX_LENGTH:
            # No client sends 2 GiB, so the value's declared length is wrong, and the start of the next command can't be
            # found.
            self._states.on_commands(Event.END)
        if not self._login.is_valid():
            return self._log_in(line, value)
        if line.batches:
            return self._read_many(line.batches)
        if isinstance(command, CommandError):
            raise CommandError(command.reply)
        assert line.spec, "a line that was validated has a known command"
        call.keys = command.keys
        if value is None:
            self._refuse_oversized(line.spec, command)
        if self._memory.total > self._memory.tight_bytes:
            self._acquire_memory(line.spec, command)
        outcome = self._run(line.spec, command, value)
        if isinstance(outcome, Pending):
            return outcome.then(partial(self._finish, line.spec))
        return self._finish(line.spec, outcome)

    def _finish(self, spec: CommandSpec, reply: _Result) -> Reply:
        """Returns the reply of a command that has run, or the unsent tail of a long one."""
        if spec.is_flush:
            self._executor.await_acks_of_flush()
        if spec.closes_connection:
            self._states.on_commands(Event.END)
        if isinstance(reply, Iterator):
            return self._stream_reply((line,) for line in reply)
        return self._stream_reply(_split_values(reply)) if _is_large(reply) else reply

    @override
    def _may_follow(self, request: ParsedCommand) -> bool:
        line, command, value = request
        if not line.spec or line.batches or isinstance(command, CommandError) or value is None:
            return False
        # On a draft, a read can't stream its reply, and a refused `set` can't delete the old value.
        return self._login.is_valid() and self._effect(line.spec, command) >= IN_PLACE

    def _run(self, spec: CommandSpec, command: Command, value: bytes) -> _Result | Pending[_Result]:
        """Hands a command to the executor. If an atomic command runs again, `stats` counts its hit or miss again."""
        run, effect = partial(self._call_on, spec, command, value), self._effect(spec, command)
        if effect is IN_PLACE and len(command.keys) > 1:
            return self._read_batch(command, effect)
        is_quiet = command.is_quiet or not self._call.has_reply
        traits = _TRAITS[command.name == b"gats" or b"c" in command.options, is_quiet]
        if effect is IN_PLACE:
            expiry = self._items.expires_at(command.numeric_options.get(b"T", command.exptime))
            traits = traits._replace(new_expiries=dict.fromkeys(command.keys, expiry))
        elif self._call.has_reply and spec.only_creates(command):  # with `noreply`, a wrong refusal would be silent
            traits = traits._replace(refused_if=is_present)
        return self._executor.run(run, command.keys, effect, spec.is_slow(command), traits)

    def _acquire_memory(self, spec: CommandSpec, command: Command) -> None:
        """Acquires memory for a read of one value; several are streamed. Blocks, or raises NeedsThread."""
        if len(command.keys) == 1 and self._effect(spec, command) is READ:
            entry = self._executor.replica_for(READ).peek(command.key)
            self._account.acquire_share(len(entry.value or b"") if entry else 0, is_slow=False)

    def _call_on(self, spec: CommandSpec, command: Command, value: bytes, keyspace: Keyspace) -> _Result:
        return spec.run(self._items.on(keyspace), command, value)

    def _effect(self, spec: CommandSpec, command: Command) -> Effect:
        if spec.refine_effect is None:
            return spec.effect
        self._executor.await_access(spec.effect)  # the effect may depend on the key's value
        return spec.refine_effect(self._items, command)

    def _refuse_oversized(self, spec: CommandSpec, command: Command) -> NoReturn:
        """Raises CommandError for a command whose value the parser has skipped."""
        if spec.overwrites(command):
            self._executor.await_access(OVERWRITE)
            self._items.discard(command.key)
        raise CommandError(TOO_LARGE)

    @override
    def _match_fast_path(self, packet: bytes) -> FastCommand[Reply] | None:
        if (get := match_get(packet)) and get.end() == len(packet):
            key = get[1]
            return "get", self._get, (key,), key
        if found := match_set(packet, 0, self._keyspace.max_value_bytes):
            key, value, flags, exptime, end = found
            if end == len(packet):
                return "set", self._set, (key, value, flags, exptime), key
        return None

    def _get(self, key: bytes) -> Reply:
        return values(self._items.read((key,)), with_cas=False)

    def _set(self, key: bytes, value: bytes, flags: int, exptime: int) -> Reply:
        self._items.write(key, value, flags, exptime)
        return STORED_REPLY

    def _read_many(self, batches: Callable[[], Iterator[Line]]) -> Reply:
        """Runs a read of many keys, and streams the values to the client. Blocks.

        `batches` yields the read as several command lines, each with some of the keys.
        """
        about_to_block()
        for part in batches():  # validates all keys first: an error can't follow values that were sent
            keys = part.parse().keys
            self._call.keys = self._call.keys or keys
        self._executor.await_access(READ)

        def value_replies() -> Iterator[Reply]:
            for part in batches():
                assert part.spec, "a line that was validated has a known command"
                yield from _split_values(self._read_batch(part.parse(), part.spec.effect))

        # Sending has a time limit, because the long list of keys occupies part of the server's memory budget for large
        # requests until then, and other clients may be waiting for that memory.
        return self._stream_reply(value_replies(), self.server.limits.request_seconds)

    def _read_batch(self, command: Command, effect: Effect) -> Reply:
        """Returns the reply to a `get`, `gets`, `gat` or `gats` of several keys. Blocks."""
        if effect is READ:
            return read(self._items.on(self._executor.replica_for(READ, is_slow=True)), command, b"")
        hits = self._executor.change_each(
            lambda key, keyspace: self._items.on(keyspace).read_and_touch((key,), command.exptime), command.keys
        )
        return values([*chain.from_iterable(hits)], with_cas=command.name == b"gats")

    def _stream_reply(self, items: Iterator[Reply], seconds: float = math.inf) -> Reply:
        """Sends a long reply as the client reads it, so that the reply is never in memory as a whole. Blocks.

        `items` yields the reply's parts, each a value or a line. Returns the unsent tail, with END. Raises ClientGone
        if sending takes more than `seconds` in total.
        """
        self._waiting.await_acks()
        part: list[bytes] = []
        size = 0
        for item in items:
            part += item
            size += sum(map(len, item))
            if size > COALESCE_BYTES:
                started = time.monotonic()
                self._replies.add(part)
                self._waiting.send_until(self._flow.may_run, min(seconds, self.server.limits.request_seconds))
                seconds -= time.monotonic() - started
                self._call.bytes_sent += size
                part, size = [], 0
        return (*part, b"END\r\n")

    def _log_in(self, line: Line, value: bytes | None) -> Reply:
        """Handles an unauthenticated client's command. Only a login succeeds: a `set` of `<user> <token>`."""
        if not line.is_login or value is None:
            raise CommandError(b"CLIENT_ERROR unauthenticated")
        args = value.split()
        if len(args) != 2:
            raise CommandError(b"CLIENT_ERROR bad authentication token format")
        if not self._login.accept(args[1]):
            raise CommandError(b"CLIENT_ERROR authentication failure")
        return STORED_REPLY

    @override
    def _refusal(self, error: WriteRefused) -> Reply:
        reply = error_reply(error)
        if isinstance(error, StoreFull):
            self._port.services.count_refused_write(self._port.protocol, error.key)
        elif reply == UNKNOWN and self._call.label == OTHER_METHOD:
            self._port.report_refusal(OTHER_METHOD, "the command is unknown")
        elif isinstance(error, AtomicFailed):
            self._port.report_atomic_failure(self._call.label, reply.decode())
        elif reply.startswith((b"SERVER_ERROR", NOT_UTF8)) and not isinstance(error, NotBootstrapped):
            self._port.report_refusal(self._call.label, reply.decode())
        return (reply, b"\r\n")

    @override
    def _shed(self, request: ParsedCommand) -> bool:
        return not request.line.is_noreply

    @override
    def _error(self, status: int, message: str) -> Reply:
        return (f"SERVER_ERROR {message}\r\n".encode(),)

    @override
    def _encoded_error(self, line: bytes) -> Reply:
        return (line,)

    @override
    def _encode(self, reply: Reply) -> tuple[Sequence[bytes], int]:
        first = reply[0] if reply else b""
        status = 200
        if first.startswith((b"ERROR", b"CLIENT_ERROR", b"SERVER_ERROR")):
            status = 500 if first.startswith(b"SERVER_ERROR") else 400
        return (reply if self._call.has_reply else ()), status


def _is_large(reply: Reply) -> bool:
    """Whether a reply has several values that must be streamed. `Items.read` has then required a worker thread."""
    return len(reply) > 2 * CHUNKS_PER_VALUE and sum(map(len, reply[1::CHUNKS_PER_VALUE])) > MAX_UNSTREAMED_BYTES


def _split_values(reply: Reply) -> Iterator[Reply]:
    """Splits the reply to a read into one reply for each value (VALUE line, value, CRLF), and drops the final END."""
    return (reply[start : start + CHUNKS_PER_VALUE] for start in range(0, len(reply) - 1, CHUNKS_PER_VALUE))


def memcached_connections(port: Port) -> ConnectionClass:
    """Returns the function that makes each connection of the memcached port."""
    return partial(MemcachedConnection, port, Outcomes())
