"""A Redis or memcached client's connection: it receives, runs the commands in order, and sends the replies.

Invariants:

- A command is parsed once and runs once, through the protocol's `_dispatch`.
- The event loop never blocks. A step that may block is returned as `Deferred`, and a worker thread takes the connection
  over at that step. Nothing is read or run again.
- A client whose writes wait for acks is parked on the event loop, and needs no thread. Its later commands still run.
- Backpressure: while replies wait for the socket, no further command runs, so a slow reader costs little memory.
- But many clients send a whole pipeline before they read. If input piles up behind waiting replies, commands go on, and
  their replies are queued within the limits of `memory.py`. If the client still doesn't read then, its remaining
  commands get an error instead of running. The connection stays open, because clients repeat a pipeline whose
  connection was lost.
"""

import logging
import math
import selectors
import socket
import time
from abc import abstractmethod
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Generic, TypeVar

from gossip.address import Address
from gossip.command_port.login import Login
from gossip.command_port.memory import Account
from gossip.command_port.output import Output
from gossip.command_port.parser import ForeignProtocol, NeedsMemory, Parser, ProtocolError, Request
from gossip.command_port.port import Port
from gossip.command_port.replies import MAX_HELD_BYTES, Call, Replies
from gossip.net.connection import COPIED_BYTES, RECEIVE_BYTES, TURN_SECONDS, ClientConnection, Host
from gossip.net.errors import ClientGone, NeedsThread, Overloaded
from gossip.net.limits import SMALL_BODY_BYTES
from gossip.store.errors import WriteRefused

Reply = TypeVar("Reply")

_MAX_BACKLOG_BYTES = 64 * 1024
"""With more unsent replies than this, the connection is backed up: its commands wait."""

_MAX_UNREAD_BYTES = 64 * 1024
"""With more input than this behind a backlog, the client is taken to be sending a pipeline without reading."""

STALL_SECONDS = 1.0
"""How long a client with a full queue may read nothing before its remaining commands are refused."""

_ERRORS_AT_ONCE = 100

NO_MAJORITY = "the write is stored in this pod, but a majority of the pods has not acknowledged it; it may be lost"
BACKLOG = "not run, because too many replies are waiting; read them while you send, or send shorter pipelines"

log = logging.getLogger("gossipcar.serving")


class Deferred(Generic[Reply]):
    """The part of a command that may block. A worker thread calls `finish`, which returns the reply."""

    __slots__ = ("finish",)

    def __init__(self, finish: Callable[[], Reply]) -> None:
        self.finish = finish


class CommandConnection(ClientConnection, Generic[Request, Reply]):
    """Runs the requests of a parser. A subclass has the protocol: how to run a request, and how to encode a reply."""

    disconnected: str
    """The log message for when a client's mistake ends the connection."""
    no_majority_error: bytes
    """The encoded reply with `NO_MAJORITY`."""
    backlog_error: bytes
    """The encoded reply with `BACKLOG`."""

    def __init__(
        self, port: Port, parser: Parser[Request], login: Login, client: socket.socket, address: Any, server: Host
    ) -> None:
        super().__init__(client, address, server)
        self._port = port
        self._parser = parser
        self._login = login
        self._bootstrap = port.services.bootstrap
        self._account = Account(port.memory, self._disconnect)
        self._output = Output(client, self._account)
        self._loop_tally = server.requests.of_this_thread
        self._replies = Replies(port, self._output, self._account, self._loop_tally, str(Address(*address[:2])))
        self._keyspace = port.services.keyspace.recording(self._replies.record)
        self._budget = server.memory_budgets.for_client(address)
        self._reserved = 0
        """Bytes of the budget for large requests that the current command holds."""
        self._call = Call(0.0)
        """The current command."""
        self._blocking_step: Callable[[], None] | None = None
        """The step that may block, with which a worker thread continues."""
        self._may_block = False
        self._has_input = False
        """Whether the parser may have a whole command."""
        self._input_has_ended = False
        self._is_closing = False
        """Whether the last command has run. The connection ends when its replies are sent."""
        self._command_deadline = 0.0
        """When the rest of a partly received command must be there, on the monotonic clock; 0 without one."""
        self._stall_deadline = 0.0
        """When a client with a full queue must have read something; 0 while the queue is not full."""
        self._is_shedding = False
        """Whether commands are refused, until the client has read all replies and errors so far."""
        self._errors_owed = 0
        """Commands that were refused because of the backlog, and have not got their error yet."""
        self._work_started = 0.0

    # The protocol

    @abstractmethod
    def _dispatch(self, request: Request) -> Reply | Deferred[Reply]:
        """Runs a command, and describes it in `_call`. Raises WriteRefused if it has changed nothing."""

    @abstractmethod
    def _refusal(self, error: WriteRefused) -> Reply:
        """Returns the reply to the current command, which has raised this."""

    @abstractmethod
    def _error(self, status: int, sentence: str) -> Reply:
        """Returns the reply for a failure of the connection. `status` is the one that HTTP would have."""

    @abstractmethod
    def _encode(self, reply: Reply) -> tuple[Sequence[bytes], int]:
        """Returns the bytes of a reply, in pieces, and the status that HTTP would have for it."""

    @abstractmethod
    def _shed(self, request: Request) -> bool:
        """Notes that a command gets `backlog_error` instead of running. Returns False to run it, if it has no reply."""

    def _session_bytes(self) -> int:
        """Returns the memory that the client holds between commands, such as for an open transaction."""
        return 0

    def _send_messages(self) -> None:
        """Adds waiting pub/sub messages to the replies, unless the connection is backed up."""

    def _before_reply(self) -> None:
        """Adds what the client must get before the reply to the current command."""

    # What the server calls

    @property
    def is_busy(self) -> bool:
        return self._parser.is_within_command or bool(self._replies.held)

    @property
    def is_late(self) -> bool:
        now = time.monotonic()
        return not self.lingering and (0 < self._command_deadline <= now or 0 < self._stall_deadline <= now)

    @property
    def has_work(self) -> bool:
        if self._replies.can_release:
            return True
        return (self._has_input or self._errors_owed > 0) and not self._is_closing and self._may_run()

    def serve_ready(self) -> None:
        if self._replies.held and self._replies.can_release:
            self._replies.release_acked((self.no_majority_error,))
            self.deadline = self._replies.deadline
        else:
            self._receive()
        self._run_commands()
        if (self._command_deadline or self._stall_deadline) and self.is_late:
            self._on_timeout()

    def flush(self) -> bool:
        if self._replies.held:
            self._park()
        self._send()
        is_waiting = self._has_input or self._parser.is_within_command or self._output.backlog_bytes
        if not (is_waiting or self._is_closing or self._input_has_ended or self.waits_to_write or self.has_work):
            self._command_deadline = self._stall_deadline = 0.0
            return True  # the usual case: all commands are answered
        is_over = self._is_closing or (self._input_has_ended and not self._has_input and not self._errors_owed)
        is_sent = not self._output.backlog_bytes
        self._set_deadlines()
        self._wait_for(read=is_sent or (self._may_receive() and not is_over), write=not is_sent)
        if not self._may_block and self.has_work:
            self.server.notify(self)
        return not (is_over and is_sent)

    def _park(self) -> None:
        """Sends the client's writes to the peers. The event loop serves it again when they are acked, or time out."""
        # In these rare states the event loop would spin, for example on the socket of a client that has sent its end.
        if self._is_closing or self._input_has_ended or self._is_shedding or self._replies.record.is_large:
            self._block(self._await_acks)
            return
        self._send_writes()
        self.deadline = self._replies.deadline
        if not self._may_block:  # a worker thread hands the connection back with its deadline
            self.server.wake_at(self.deadline)

    def prepare_for_thread(self) -> None:
        self._work_started = time.monotonic()

    def serve_blocking(self) -> bool:
        self._may_block = True
        self._replies.tally = tally = self.server.requests.of_this_thread
        try:
            if step := self._blocking_step:
                self._blocking_step = None
                self._send()  # the replies before it
                step()
            self._run_commands()
            if self.server.stopping:  # no event loop will send the rest
                self._await_acks()
                self._is_closing = True
                self._wait_to_send(self.server.limits.request_seconds, until=lambda: not self._output.backlog_bytes)
            return self.flush()
        finally:
            tally.time(self._work_started)
            self._may_block, self._replies.tally = False, self._loop_tally

    def on_close(self) -> None:
        self._account.close()
        self._replies.tally = self.server.requests.of_this_thread
        self._replies.close()
        self._output.discard()
        self._release_input()
        self._parser.close()
        # Breaks reference cycles, which would never be collected once the store has called `gc.freeze`.
        self._blocking_step, self._account.disconnect = None, lambda: None

    def _send_overloaded(self, message: str) -> None:
        self._is_closing = True
        self._output.add(self._encode(self._error(503, message))[0])

    def _disconnect(self) -> None:
        """Ends the connection of a client that takes too much memory. Any thread may call this."""
        with suppress(OSError):  # it may be gone already
            self.socket.shutdown(socket.SHUT_RDWR)
        self._output.discard()
        self.server.notify(self)

    # Receiving

    def _may_receive(self) -> bool:
        if self._input_has_ended or self._is_closing:
            return False
        if not self._has_input:
            return True
        return self._is_backed_up and self._parser.unread_bytes <= _MAX_UNREAD_BYTES

    def _receive(self) -> bool:
        """Passes what has arrived to the parser, and returns whether there was anything. Raises OSError."""
        if self._account.is_closed:
            raise ClientGone
        if not self._may_receive():
            return False
        try:
            received = self.socket.recv(SMALL_BODY_BYTES if self._parser.is_within_command else RECEIVE_BYTES)
        except BlockingIOError:
            return False
        if not received:
            self._input_has_ended = True
            return False
        self.idle_since, self._has_input = None, True
        self._parser.feed(received)
        return True

    def _reserve_input(self, size: int) -> None:
        """Waits for memory for a large command, so that many clients which send large values take turns. Blocks."""
        try:
            self._budget.acquire(size, self.server.limits.request_seconds)
        except Overloaded as error:
            self._fail(ProtocolError(str(error), 503))
        else:
            self._reserved, self._command_deadline = size, 0.0

    def _release_input(self) -> None:
        if self._reserved:
            self._budget.release(self._reserved)
            self._reserved = 0

    # Running

    @property
    def _is_backed_up(self) -> bool:
        return self._output.backlog_bytes > _MAX_BACKLOG_BYTES

    @property
    def _is_pipelining(self) -> bool:
        """Whether input piles up behind the backlog of a client that may have its replies queued."""
        return self._parser.unread_bytes > _MAX_UNREAD_BYTES and self._login.is_valid()

    def _may_run(self) -> bool:
        if not self._is_backed_up:
            return True
        if self._is_shedding:
            return self._has_input
        return self._is_pipelining and self._account.may_queue

    def _run_commands(self) -> None:
        """Runs the commands that have arrived, as far as backpressure and fairness allow. Raises NeedsThread."""
        self._send_messages()
        if self._is_shedding:
            self._send_owed_errors()
        replies, output = self._replies, self._output
        started = now = time.monotonic()
        while self._has_input and not self._is_closing and (not output.backlog_bytes or self._may_run()):
            if not self._run_next(now):
                self._has_input = False
                return
            if output.new_bytes > COPIED_BYTES:
                self._send()
            if replies.held_bytes > MAX_HELD_BYTES:
                self._block(self._await_acks)
            now = time.monotonic()
            if now > started + TURN_SECONDS and self._may_block:
                self._send_writes()  # their time limit is running
                started = now
            elif now > started + TURN_SECONDS:
                if now > started + 2 * TURN_SECONDS and self._parser.unread_bytes:
                    raise NeedsThread  # these commands take long, so a worker thread runs the rest
                return  # `flush` asks for another turn

    def _run_next(self, now: float) -> bool:
        """Runs the next command. Returns False if it has not arrived yet."""
        try:
            request = self._parser.next_request()
        except (ProtocolError, ForeignProtocol) as error:
            self._fail(error)
            return False
        if request is None:
            return False
        if isinstance(request, NeedsMemory):
            self._block(partial(self._reserve_input, request.bytes))
            return True
        self._call, self._command_deadline = Call(now), 0.0
        if self._is_shedding and self._shed(request):
            self._errors_owed += 1
            self._replies.note(self._call, 503, (self.backlog_error,))
            self._release_input()
        else:
            self._answer(self._dispatch, request)
        return True

    def _answer(self, run: Callable[..., Reply | Deferred[Reply]], *arguments: object) -> None:
        """Runs the current command, or its deferred part, and adds the reply."""
        try:
            reply = run(*arguments)
        except WriteRefused as error:
            reply = self._refusal(error)
        except OSError:  # the client has disconnected during a long reply
            raise
        except Exception:
            log.exception("command failed")
            self._is_closing = True
            reply = self._error(500, "the node failed to process the command; see its log")
        if isinstance(reply, Deferred):
            self._block(partial(self._answer, reply.finish))
            return
        self._before_reply()
        pieces, status = self._encode(reply)
        self._replies.add(pieces, self._call, status)
        if self._reserved:
            self._release_input()

    def _block(self, step: Callable[[], None]) -> None:
        """Runs a step that may block: now on a worker thread, or else as the first thing that one does."""
        self._send_writes()
        if self._may_block:
            step()
            return
        self._count_memory()
        self._blocking_step = step
        raise NeedsThread

    def _send_writes(self) -> None:
        """Sends the writes of the held replies to the peers, unless `_await_acks` must send them in batches."""
        if self._replies.held and not self._replies.record.is_large:
            self._replies.send_writes(on_done=partial(self.server.notify, self))

    def _await_acks(self) -> None:
        """Waits for peers if replies are held, and sends these. Blocks."""
        self._replies.await_acks((self.no_majority_error,))
        self.deadline = math.inf
        self._send()

    def _wait_for_map(self) -> str | None:
        """Waits until the node has copied the map. Returns what is still missing, as a sentence. Blocks."""
        if self._bootstrap.serves_reads:
            return None
        self._await_acks()
        return self._bootstrap.wait()

    def _fail(self, error: ProtocolError | ForeignProtocol) -> None:
        """Ends the connection after a last reply."""
        self._is_closing, self._call = True, Call(time.monotonic())
        self._release_input()
        if self._errors_owed:  # the last reply would be taken for that of an earlier command
            raise ClientGone
        if isinstance(error, ForeignProtocol):
            log.warning(error.warning)
            self._replies.add((error.reply,), self._call, 400)
        else:
            log.warning(self.disconnected, extra={"error": str(error)})
            pieces, status = self._encode(self._error(error.status, str(error)))
            self._replies.add(pieces, self._call, status)

    # Sending

    def _send(self) -> None:
        """Sends what the socket takes. Raises OSError, also if the client was evicted."""
        if self._output.send():
            self._stall_deadline = 0.0
        self._count_memory()

    def _wait_to_send(self, seconds: float, until: Callable[[], bool]) -> None:
        """Sends replies, and receives input, until a condition holds. Blocks. Raises OSError, also after `seconds`."""
        deadline = time.monotonic() + seconds
        self._send()
        while not until():
            read = selectors.EVENT_READ if self._may_receive() else 0
            with selectors.DefaultSelector() as selector:
                selector.register(self.socket, selectors.EVENT_WRITE | read)
                left = deadline - time.monotonic()
                if left <= 0 or not selector.select(left):
                    log.warning(self.disconnected, extra={"error": "it did not read a long reply in time"})
                    raise ClientGone
            self._receive()
            self._send()

    def _send_owed_errors(self) -> None:
        while self._is_shedding and not self._is_backed_up and not self._replies.held:
            count = min(self._errors_owed, _ERRORS_AT_ONCE)
            self._errors_owed -= count
            self._is_shedding = self._errors_owed > 0
            self._replies.add((self.backlog_error * count,))
            self._send()

    def _count_memory(self) -> None:
        """Brings the client's account up to date. Raises ClientGone if the client was evicted."""
        parser, account = self._parser, self._account
        private = self._replies.private_bytes + self._session_bytes()
        if self._has_input or parser.is_within_command:
            private += parser.unread_bytes + max(0, parser.command_bytes - self._reserved)
        if private != account.private_bytes:
            account.set_private(private)
        if account.size:
            account.enforce_limit()
        if account.is_closed:
            raise ClientGone

    # Waiting for the client

    def _wait_for(self, read: bool, write: bool) -> None:
        if read != self.waits_to_read or write != self.waits_to_write:
            self.waits_to_read, self.waits_to_write = read, write
            if not self._may_block:  # a worker thread hands the connection back with its events
                self.server.update_events(self)

    def _set_deadlines(self) -> None:
        """Starts the time limits that apply now, and ends the others."""
        # Input that waits for us is not late, unless other clients may be waiting for the memory that it has reserved.
        if not self._parser.is_within_command or (self._has_input and not self._reserved) or self._is_closing:
            self._command_deadline = 0.0
        elif not self._command_deadline:
            self._command_deadline = time.monotonic() + self.server.limits.request_seconds
        if not self._has_input or self._is_closing or self._may_run() or not self._is_pipelining:
            self._stall_deadline = 0.0
        elif not self._stall_deadline:
            self._stall_deadline = time.monotonic() + STALL_SECONDS

    def _on_timeout(self) -> None:
        if 0 < self._command_deadline <= time.monotonic():
            self._fail(ProtocolError("the command didn't arrive in time; send it faster", 408))
            return
        self._send()
        if self._stall_deadline and not self._account.make_room_to_queue():
            limit = self._port.memory.max_reply_bytes
            log.warning("commands are refused, because a client does not read its replies", extra={"limit": limit})
            self._is_shedding = True
        self._stall_deadline = 0.0
