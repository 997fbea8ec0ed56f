"""A Redis or memcached client's connection: it receives commands, runs them in order, and sends the replies.

`states.py` has the connection's states. Invariants:

- Parse once: a command is parsed once, and runs through the protocol's `_dispatch` or on the fast path.
- Non-blocking event loop: each command is first tried without blocking. If it requires a worker thread
  (`gossip.net.blocking`), the client's earlier writes are sent, and a worker thread dispatches the command again.
- Parking: a client whose writes wait for acks stays on the event loop, and needs no thread. Its later commands still
  run, and their replies are held in order.
- Pending commands: if the executor's outcome is a `Pending`, the client is parked, too. Its later commands join the
  executor's pipeline, or wait until that is answered.
- Backpressure: while the socket does not accept the replies, no further command runs, so a slow reader costs little
  memory.
- Pipelining: many clients send a whole pipeline before they read. If input piles up behind unsent replies, commands run
  despite the backpressure, and their replies are queued within the limits of `memory.py`.
- Shares: a large command acquires memory before it is received (`input_share.py`), and a large reply before it is built
  (`shares.py`). The connection releases both.
- Load shedding: if the client still doesn't read when that queue is full, its remaining commands get an error instead
  of running. The connection stays open, because clients resend a pipeline whose connection was lost.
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

from gossip.frontends.connection.input_share import InputShare
from gossip.frontends.connection.login import Login
from gossip.frontends.connection.memory import Account
from gossip.frontends.connection.output import Chunk, Output
from gossip.frontends.connection.parser import ForeignProtocol, NeedsMemory, Parser, ProtocolError, Request
from gossip.frontends.connection.port import Port
from gossip.frontends.connection.replies import Call, Replies
from gossip.frontends.connection.states import CLOSING, IDLE, SERVING, SHEDDING, TRANSITIONS, Event
from gossip.keyspace.effect import NONE, READ
from gossip.keyspace.executor import Client
from gossip.keyspace.pending import Pending
from gossip.keyspace.pipeline import MustWait
from gossip.net.blocking import blocking_allowed
from gossip.net.connection import COALESCE_BYTES, RECEIVE_BYTES, TURN_SECONDS, ClientConnection, Host
from gossip.net.errors import ClientGone, NeedsThread, Overloaded
from gossip.net.limits import SMALL_BODY_BYTES
from gossip.parsing.address import Address
from gossip.store.errors import WriteRefused

Reply = TypeVar("Reply")

_MAX_BACKLOG_BYTES = 64 * 1024
"""With more bytes of unsent replies than this, a connection is backed up, and its further commands wait."""

_MAX_UNREAD_BYTES = 64 * 1024
"""A client whose commands wait for it to read replies, and that has more bytes of unparsed input than this, is assumed
to send without reading. Its replies are then queued further, because waiting would deadlock."""

STALL_SECONDS = 1.0
"""Seconds that a client with a full reply queue may read nothing before its commands get errors instead of running."""

_ERRORS_PER_BATCH = 100

NO_MAJORITY = "the write is stored in this pod, but a majority of the pods has not acknowledged it; it may be lost"
BACKLOG = "not run, because too many replies are waiting; read them while you send, or send shorter pipelines"

log = logging.getLogger("gossipcar.serving")


FastCommand = tuple[str, Callable[..., Reply], Sequence[object], bytes]
"""A command for the fast path: its label for metrics, its handler, the handler's arguments, and its key."""

_NoCommand = NeedsMemory | ProtocolError | ForeignProtocol
"""The parser's other results: the next command needs a share of memory before it is read, or the input is invalid."""


class CommandConnection(ClientConnection, Generic[Request, Reply]):
    """The protocol-independent half of a Redis or memcached connection: I/O, flow control, and waiting for acks.

    A subclass supplies the protocol: its parser, how to run a request, and how to encode a reply.
    """

    disconnected: str
    """The log message for a connection that is closed because of the client's error."""
    no_majority_error: bytes
    """The protocol's encoded error reply for a write that a majority of the nodes has not acked."""
    backlog_error: bytes
    """The protocol's encoded error reply for a command that is not run because the client does not read its replies."""

    def __init__(
        self, port: Port, parser: Parser[Request], login: Login, client: socket.socket, address: Any, server: Host
    ) -> None:
        super().__init__(client, address, server)
        self._port = port
        self._parser = parser
        self._login = login
        self._memory = port.memory
        self._account = Account(port.memory, self._disconnect, self._send_progress)
        self._output = Output(client, self._account)
        self._loop_tally = server.requests.of_this_thread
        record = port.services.new_write_record()
        self._executor = port.services.executor.for_client(
            Client(port.wait, record, port.report_missing_acks, before_bootstrap_wait=self._await_acks)
        )
        self._replies = Replies(
            port, self._executor, record, self._output, self._account, self._loop_tally, str(Address(*address[:2]))
        )
        self._pipeline = self._executor.pipeline
        self._state = SERVING
        self._postponed: Request | _NoCommand | None = None
        """Parsed input that waits until the pipeline is answered."""
        self._keyspace = self._executor.replica_for(NONE)
        """The local replica, for the handlers of the commands that `replica_for` has allowed."""
        self._input_share = InputShare(server.memory_budgets.for_client(address))
        self._call = Call(0.0)
        """The current command's label, keys and start time, for metrics and the access log."""
        self._blocking_step: Callable[[], None] | None = None
        """A call, such as a wait for acks, that would have blocked the event loop. A worker thread makes this call
        before it runs the client's further commands."""
        self._may_block = False
        """Whether a worker thread, rather than the event loop, is serving the connection now."""
        self._has_input = False
        """Whether the parser has input that may contain a complete command."""
        self._input_has_ended = False
        self._command_deadline = 0.0
        """Monotonic time by which the rest of a partly received command must arrive; 0 if there is no such command."""
        self._stall_deadline = 0.0
        """Monotonic time by which a client with a full reply queue must read some bytes; 0 if the queue is not full."""
        self._errors_owed = 0
        """Number of error replies still to send for commands refused under overload. The replies are counted instead of
        queued, so that they take no memory."""
        self._read_at = 0.0
        """Monotonic time at which the parser last got input."""
        self._next_started = 0.0
        """`Call.started` of the next command: when its first bytes were read. For a pipelined command, that is
        taken to be the last read before its predecessor ran."""

    def _on(self, event: Event) -> None:
        self._state = TRANSITIONS[self._state].get(event, self._state)

    # Hooks that the Redis and memcached subclasses implement

    @abstractmethod
    def _dispatch(self, request: Request) -> Reply | Pending[Reply]:
        """Runs a request, and records its command name and keys in `_call`, for metrics and the access log.

        Returns the executor's outcome. Raises WriteRefused if the command fails, NeedsThread to be called again on a
        worker thread, or MustWait to be called again later. The command has then changed nothing.
        """

    @abstractmethod
    def _may_follow(self, request: Request) -> bool:
        """Whether a request may be dispatched while earlier commands are pending.

        It may if it uses the map only through `Executor.run`, and changes nothing that those commands depend on.
        """

    @abstractmethod
    def _refusal(self, error: WriteRefused) -> Reply:
        """Returns the error reply for the exception that the current command has raised."""

    @abstractmethod
    def _error(self, status: int, message: str) -> Reply:
        """Returns the protocol's error reply for a connection-level failure. `status` is the equivalent HTTP status."""

    @abstractmethod
    def _encoded_error(self, line: bytes) -> Reply:
        """Returns the reply that is encoded as this error line."""

    @abstractmethod
    def _encode(self, reply: Reply) -> tuple[Sequence[Chunk], int]:
        """Returns a reply as chunks of bytes, and the equivalent HTTP status for metrics and the access log."""

    @abstractmethod
    def _shed(self, request: Request) -> bool:
        """Prepares to refuse a request, for load shedding, because the client does not read its replies.

        Returns False if the request must run anyway, because it has no reply that could carry the error.
        """

    @abstractmethod
    def _match_fast_path(self, packet: bytes) -> FastCommand[Reply] | None:
        """Returns the command in a packet that is exactly one GET or SET of a key; otherwise None.

        The command then skips `_dispatch`, so it may need only the checks of `_run_fast_path`: the client is logged in,
        and the executor allows a read.
        """

    def _session_bytes(self) -> int:
        """Returns the bytes of memory that the client holds between commands, such as for an open transaction."""
        return 0

    def _send_messages(self) -> None:
        """Adds undelivered pub/sub messages to the send buffer, unless too many unsent bytes are waiting there."""

    def _before_reply(self) -> None:
        """Adds any output that must precede the current command's reply, such as undelivered pub/sub messages."""

    # Methods that the server calls

    @property
    def is_busy(self) -> bool:
        return self._parser.is_within_command or bool(self._replies.held or self._pipeline.unanswered)

    @property
    def is_timed_out(self) -> bool:
        now = time.monotonic()
        return not self.lingering and (0 < self._command_deadline <= now or 0 < self._stall_deadline <= now)

    @property
    def has_work(self) -> bool:
        if self._replies.waits.can_finish:
            return True
        if self._pipeline.unanswered:
            return self._pipeline.can_answer and self._may_run()
        return (self._has_input or self._errors_owed > 0) and self._state is not CLOSING and self._may_run()

    @property
    def has_pending_replies(self) -> bool:
        return bool(self._pipeline.unanswered) or super().has_pending_replies

    def serve_ready(self) -> None:
        if self._state is IDLE:
            packet = self._read_socket(RECEIVE_BYTES)
            if self._run_fast_path(packet):
                return
            self._feed(packet)
            self._on(Event.WORK)
        elif self._replies.held and self._replies.waits.can_finish:
            self._release_acked()
        elif not self._pipeline.can_answer or self._is_backed_up:
            self._receive()
        self._run_commands()
        if (self._command_deadline or self._stall_deadline) and self.is_timed_out:
            self._on_timeout()

    def _run_fast_path(self, packet: bytes) -> bool:
        """Runs a packet that is exactly one GET or SET, as most are. Returns False, and does nothing, for any other.

        Skips the incremental parser, the dispatcher, and the flow control that one command on an idle connection does
        not need. The handler, and the reply's errors, acks, metrics and logs, are those of the general path.
        """
        command = self._match_fast_path(packet) if self._login.is_valid() else None
        if command is None or self._memory.total > self._memory.tight_bytes:
            return False
        try:
            self._executor.replica_for(READ)
        except NeedsThread:
            return False
        label, handler, args, key = command
        self._call = Call(time.monotonic(), label, (key,))
        self._run_and_reply(handler, *args)
        if self._output.new_bytes > COALESCE_BYTES:
            self._on(Event.WORK)
            self._send()  # counts the reply before the next client is served
        elif self._replies.held:
            self._on(Event.WORK)
        return True

    def flush(self) -> bool:
        # Still idle after input: a single GET or SET has bypassed the parser, and only its reply is left to send.
        if self._state is IDLE:
            self._output.send()
            if not self._output.backlog_bytes:
                return True
            self._on(Event.WORK)
        if self._pipeline.unanswered:
            self._park_for_pipeline()
        if self._replies.held:
            self._park()
        self._send()
        is_waiting = self._has_input or self._parser.is_within_command or self._output.backlog_bytes
        is_closing = self._state is CLOSING
        if not (is_waiting or is_closing or self._input_has_ended or self.waits_to_write or self.has_work):
            self._command_deadline = self._stall_deadline = 0.0
            if self._parser.is_idle and not (self._replies.held or self._pipeline.unanswered):
                self._on(Event.DONE)
            if self._state is IDLE and self._replies.waits.impatient_until and not self._has_unread_input():
                self._replies.waits.end_impatience()
            return True  # the connection stays open, with no timeout to set and no epoll registration to change
        has_commands = self._has_input or self._errors_owed or self._pipeline.unanswered
        is_over = is_closing or (self._input_has_ended and not has_commands)
        is_sent = not self._output.backlog_bytes
        self._set_deadlines()
        self._wait_for(read=is_sent or (self._may_receive() and not is_over), write=not is_sent)
        if not self._may_block and self.has_work:
            self.server.notify(self)
        return not (is_over and is_sent)

    def _park_for_pipeline(self) -> None:
        """Starts the client's pending commands. The event loop resumes the client when one is done."""
        self._start_pipeline()
        # If the socket is not to be read, the event loop would busy-poll it. So a worker thread waits instead.
        while self._pipeline.unanswered and not (self._may_receive() or self._is_backed_up):
            self._block(self._answer_oldest)

    def _park(self) -> None:
        """Sends the client's writes to the peers, and has the event loop resume the client on their acks or timeout."""
        # A worker thread waits for the acks if the connection is closing, at EOF or refusing commands, because the
        # event loop would busy-poll its socket. It also does if the written keys don't fit in one message to the peers.
        if self._state is not SERVING or self._input_has_ended or self._replies.waits.needs_batches:
            self._block(self._await_acks)
            return
        self._send_writes()
        self.deadline = self._replies.waits.deadline
        # Only the event loop may schedule its wake-up for the ack timeout. If a worker thread is serving the
        # connection, the loop does so when it gets the connection back.
        if not self._may_block:
            self.server.wake_at(self.deadline)

    def prepare_for_thread(self) -> None:
        pass  # a worker thread uses the same non-blocking socket and the same parser

    def serve_blocking(self) -> bool:
        self._may_block = True
        self._replies.count_in(self.server.requests.of_this_thread)
        self._replies.record_latencies()  # the time for which this thread was idle belongs to no command
        try:
            if step := self._blocking_step:
                self._blocking_step = None
                self._send()  # replies to earlier commands go out before this worker thread blocks
                step()
            with blocking_allowed(False):
                self._run_commands()
            if self.server.stopping:  # the event loop has ended, so this thread sends the remaining replies
                while self._pipeline.unanswered:
                    self._answer_oldest()
                self._await_acks()
                self._on(Event.END)
                self._wait_to_send(self.server.limits.request_seconds, until=lambda: not self._output.backlog_bytes)
            return self.flush()
        finally:
            self._replies.record_latencies()
            self._may_block = False
            self._replies.count_in(self._loop_tally)

    def on_close(self) -> None:
        self._account.close()
        self._account.release_share()
        tally = self.server.requests.of_this_thread
        self._replies.count_in(tally)
        self._replies.close()
        if tally is not self._loop_tally:
            self._replies.record_latencies()
        self._output.discard()
        self._input_share.release()
        self._input_share.release_acked()
        self._parser.close()
        self._executor.close()
        self._account.detach()
        # Breaks reference cycles, which would never be collected once the store has called `gc.freeze`.
        self._blocking_step = self._postponed = None

    def _send_overloaded(self, message: str) -> None:
        self._on(Event.END)
        self._output.add(self._encode(self._error(503, message))[0])

    def _disconnect(self) -> None:
        """Shuts down the socket and frees the unsent replies of a client that holds too much memory. Thread-safe."""
        with suppress(OSError):  # the client may have disconnected already
            self.socket.shutdown(socket.SHUT_RDWR)
        self._output.discard()
        self.server.notify(self)

    # Receiving

    def _may_receive(self) -> bool:
        if self._input_has_ended or self._state is CLOSING:
            return False
        if not self._has_input:
            return True
        is_stalled = self._is_backed_up or bool(self._pipeline.unanswered)
        return is_stalled and self._parser.unread_bytes <= _MAX_UNREAD_BYTES

    def _receive(self) -> None:
        """Passes the bytes that have arrived to the parser, unless backpressure forbids reading. Raises OSError."""
        if self._account.is_closed:
            raise ClientGone
        if self._may_receive():
            self._feed(self._read_socket(SMALL_BODY_BYTES if self._parser.is_within_command else RECEIVE_BYTES))

    def _read_socket(self, max_bytes: int) -> bytes:
        """Returns the bytes that have arrived, possibly none, and notes the end of the input. Raises OSError."""
        if self._account.is_closed:
            raise ClientGone
        try:
            packet = self.socket.recv(max_bytes)
        except BlockingIOError:
            return b""
        if packet:
            self.idle_since = None
        else:
            self._input_has_ended = True
        return packet

    def _has_unread_input(self) -> bool:
        """Whether the socket holds bytes that were not read yet. Raises OSError."""
        try:
            return bool(self.socket.recv(1, socket.MSG_PEEK))
        except BlockingIOError:
            return False

    def _feed(self, packet: bytes) -> None:
        if packet:
            self._read_at = time.monotonic()
            if self._state is IDLE or not (self._has_input or self._parser.is_within_command):
                self._next_started = self._read_at
            self._has_input = True
            self._parser.feed(packet)
            if self._replies.held:
                self._replies.count_input(len(packet))

    def _acquire_input(self, size: int) -> None:
        """Blocks until `size` bytes are acquired for a large command from the memory budget that clients share."""
        self._executor.await_room()
        try:
            self._input_share.acquire(size, self.server.limits.request_seconds)
        except Overloaded as error:
            self._fail(ProtocolError(str(error), 503))
        else:
            self._command_deadline = 0.0

    # Running

    @property
    def _is_backed_up(self) -> bool:
        return self._output.backlog_bytes > _MAX_BACKLOG_BYTES

    @property
    def _is_pipelining(self) -> bool:
        """Whether an authenticated client has so much unparsed input that it seems to be sending without reading."""
        return self._parser.unread_bytes > _MAX_UNREAD_BYTES and self._login.is_valid()

    def _may_run(self) -> bool:
        """Whether backpressure from unsent replies allows the next command to be processed (run, or refused)."""
        if not self._is_backed_up:
            return True
        if self._state is SHEDDING:
            return self._has_input
        return self._is_pipelining and self._account.may_queue

    def _run_commands(self) -> None:
        """Runs the commands that have arrived, until backpressure or the end of this client's time slice on the event
        loop. Raises NeedsThread."""
        self._send_messages()
        if self._state is SHEDDING:
            self._send_owed_errors()
        replies, output, pipeline = self._replies, self._output, self._pipeline
        started = time.monotonic()
        while self._state is not CLOSING and (not output.backlog_bytes or self._may_run()):
            if pipeline.has_started:
                if not pipeline.can_answer:
                    return
                self._try_or_block(self._answer_oldest)
            elif not self._has_input:
                return
            elif not self._run_next():
                self._has_input = False
                pipeline.on_input_processed()
                return
            if output.new_bytes > COALESCE_BYTES:
                self._send()
            if replies.held and replies.is_full:
                self._block(self._await_acks)
            now = time.monotonic()
            if now <= started + TURN_SECONDS:
                continue
            if self._may_block:
                self._send_progress()
                started = now
            elif now > started + 2 * TURN_SECONDS and self._parser.unread_bytes:
                raise NeedsThread  # this client's commands are slow, so a worker thread runs its pipeline
            else:
                return  # this client's time slice on the event loop is over; `flush` schedules its next one

    def _send_progress(self) -> bool:
        """Sends the writes and replies of a pipeline that a worker thread is still running. Raises OSError.

        So the writes' ack timeout runs while the pipeline continues, and the client's read timeout doesn't expire.
        Returns whether replies are left.
        """
        self._send_writes()
        if self._replies.waits.can_finish:
            self._release_acked()
        self._send()
        return bool(self._replies.held or self._output.backlog_bytes)

    def _release_acked(self) -> None:
        """Passes the replies whose wait for acks has ended to the send buffer."""
        self._replies.release_acked((self.no_majority_error,))
        self._input_share.release_acked()
        self.deadline = self._replies.waits.deadline

    def _run_next(self) -> bool:
        """Parses and runs the next command. Returns False if no complete command has arrived, or parsing has failed."""
        request, self._postponed = self._postponed, None
        try:
            request = request or self._parser.next_request()
        except (ProtocolError, ForeignProtocol) as error:
            request = error.with_traceback(None)
        if request is None:
            return False
        if self._pipeline.unanswered:
            if not self._follow(request):
                self._postponed = request
                self._start_pipeline()
        elif not isinstance(request, _NoCommand):
            self._run_request(request)
        elif isinstance(request, NeedsMemory):
            self._block(partial(self._acquire_input, request.bytes))
        else:
            self._fail(request)
            return False
        return True

    def _run_request(self, request: Request) -> None:
        self._call, self._command_deadline = Call(self._next_started), 0.0
        self._next_started = self._read_at
        if self._state is SHEDDING and self._shed(request):
            self._errors_owed += 1
            self._replies.count_and_log(self._call, 503, (self.backlog_error,))
            self._input_share.release()
            return
        try:
            self._run_and_reply(self._dispatch, request)
        except NeedsThread:
            # The worker's turn begins outside this handler, so that the first attempt's frames are freed.
            self._account.release_share()
        else:
            return
        self._block(partial(self._run_and_reply, self._dispatch, request))

    def _run_and_reply(self, run: Callable[..., Reply | Pending[Reply]], *args: object) -> None:
        """Calls `run(*args)`, which runs the current command, and queues its reply, unless the command is pending."""
        try:
            reply = run(*args)
        except WriteRefused as error:
            reply = self._refusal(error)
        except (NeedsThread, OSError):  # with OSError, the client has disconnected during a long reply
            raise
        except Exception:
            log.exception("command failed")
            self._on(Event.END)
            reply = self._error(500, "the node failed to process the command; see its log")
        if isinstance(reply, Pending):
            self._pipeline.add(reply, self._call)
            return
        self._before_reply()
        chunks, status = self._encode(reply)
        if self._account.private_bytes > COALESCE_BYTES:
            self._count_memory()  # ends the charge for encoding, or the queued reply would count twice
        self._replies.add(chunks, self._call, status)
        if self._input_share.size:
            if self._replies.held:
                self._input_share.keep_until_acked()
            else:
                self._input_share.release()
        if self._account.has_share and len(self._pipeline.unanswered) <= 1:  # no other command is pending
            self._send()  # from now on, the client's account counts the reply
            self._account.release_share()

    # Pending commands

    def _follow(self, request: Request | _NoCommand) -> bool:
        """Dispatches a request behind the pending commands. Returns False if it must wait until they are answered."""
        if isinstance(request, _NoCommand) or self._state is SHEDDING or not self._pipeline.has_room:
            return False
        self._call, self._command_deadline = Call(self._next_started), 0.0
        with suppress(MustWait, NeedsThread, WriteRefused):
            if self._may_follow(request):
                self._pipeline.add(self._dispatch(request), self._call)
                self._next_started = self._read_at
                return True
        return False

    def _start_pipeline(self) -> None:
        self._send_writes()
        self._pipeline.start(on_done=partial(self.server.notify, self))

    def _answer_oldest(self) -> None:
        """Queues the reply of the pipeline's oldest command. Blocks until the command is done."""
        outcome, self._call = self._pipeline.unanswered[0]
        if not self._pipeline.can_answer:
            self._start_pipeline()
            self._send()
        self._run_and_reply(self._reply_of, outcome)
        self._pipeline.remove_oldest()

    def _reply_of(self, outcome: Reply | Pending[Reply]) -> Reply:
        if not isinstance(outcome, Pending):
            return outcome
        reply: Reply = outcome.result()
        is_error = not outcome.acks.is_enough and self._executor.fails_without_acks
        return self._encoded_error(self.no_majority_error) if is_error else reply

    # Blocking

    def _try_or_block(self, step: Callable[[], None]) -> None:
        """Calls `step`, and if that raises NeedsThread, has `_block` call it again."""
        with suppress(NeedsThread):
            step()
            return
        self._block(step)

    def _block(self, step: Callable[[], None]) -> None:
        """Calls `step`, which may block. On the event loop, saves it for a worker thread and raises NeedsThread."""
        self._send_writes()
        if self._may_block:
            with blocking_allowed(True):
                step()
            return
        self._count_memory()
        self._blocking_step = step
        raise NeedsThread

    def _send_writes(self) -> None:
        """Sends the client's writes that need acks to the peers, without blocking.

        Does nothing if they have too many keys for one message; `_await_acks` then sends them in batches.
        """
        if self._replies.held:
            self._replies.waits.send(on_done=partial(self.server.notify, self))

    def _await_acks(self) -> None:
        """Blocks until the peers have acked the client's writes or the wait times out, then sends their replies."""
        self._replies.await_acks((self.no_majority_error,))
        self._input_share.release_acked()
        self.deadline = math.inf
        self._send()

    def _fail(self, error: ProtocolError | ForeignProtocol) -> None:
        """Logs unparsable input, queues a final error reply, and marks the connection for closing."""
        self._on(Event.END)
        self._call = Call(time.monotonic())
        self._input_share.release()
        # Commands refused under overload still await their error replies. The client would take the parse error for one
        # of those, so disconnect it without a reply.
        if self._errors_owed:
            raise ClientGone
        if isinstance(error, ForeignProtocol):
            log.warning(error.warning)
            self._replies.add((error.reply,), self._call, 400)
        else:
            log.warning(self.disconnected, extra={"error": str(error)})
            chunks, status = self._encode(self._error(error.status, str(error)))
            self._replies.add(chunks, self._call, status)

    # Sending

    def _send(self) -> None:
        """Sends as many reply bytes as the socket accepts. Raises OSError, also if the client was disconnected for
        holding too much memory."""
        if self._output.send():
            self._stall_deadline = 0.0
        if self._may_block:
            self._replies.record_latencies()
        self._count_memory()

    def _wait_to_send(self, seconds: float, until: Callable[[], bool]) -> None:
        """Sends replies and receives input until `until()` is true. Blocks.

        Raises OSError if the connection fails, or if `seconds` pass first.
        """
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
        while self._state is SHEDDING and not self._is_backed_up and not self._replies.held:
            count = min(self._errors_owed, _ERRORS_PER_BATCH)
            self._errors_owed -= count
            if not self._errors_owed:
                self._on(Event.CATCH_UP)
            self._replies.add((self.backlog_error * count,))
            self._send()

    def _count_memory(self) -> None:
        """Recounts the bytes held for this client, and enforces the memory limit that all clients share.

        Raises ClientGone if this client is disconnected for holding too much.
        """
        parser, account = self._parser, self._account
        private = self._replies.private_bytes + self._pipeline.held_bytes + self._session_bytes()
        if self._has_input or parser.is_within_command:
            private += parser.unread_bytes + max(0, parser.command_bytes - self._input_share.size)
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
            if not self._may_block:  # only the event loop may change a socket's epoll registration
                self.server.update_events(self)

    def _set_deadlines(self) -> None:
        """Starts or clears the timeouts for a partly received command, and for a client that does not read."""
        # The timeout for a partly received command does not run while this node causes the delay: a reply waits for
        # acks, or input waits to be parsed. Unparsed input does time out if it has acquired part of the server's memory
        # budget for large requests, which other clients may need.
        is_waiting_for_node = (
            self._replies.held or self._pipeline.unanswered or (self._has_input and not self._input_share.size)
        )
        if not self._parser.is_within_command or is_waiting_for_node or self._state is CLOSING:
            self._command_deadline = 0.0
        elif not self._command_deadline:
            self._command_deadline = time.monotonic() + self.server.limits.request_seconds
        if not self._has_input or self._state is CLOSING or self._may_run() or not self._is_pipelining:
            self._stall_deadline = 0.0
        elif not self._stall_deadline:
            self._stall_deadline = time.monotonic() + STALL_SECONDS

    def _on_timeout(self) -> None:
        if 0 < self._command_deadline <= time.monotonic():
            self._fail(ProtocolError("the command didn't arrive in time; send it faster", 408))
            return
        self._send()
        if self._stall_deadline and not self._account.evict_larger_to_queue():
            limit = self._memory.max_reply_bytes
            log.warning("commands are refused, because a client does not read its replies", extra={"limit": limit})
            self._on(Event.STALL)
        self._stall_deadline = 0.0
