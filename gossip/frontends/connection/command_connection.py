"""A Redis or memcached client's connection: it reads commands, runs them in order, and sends the replies.

| its part          | decides or holds                                               |
| ----------------- | -------------------------------------------------------------- |
| `states.py`       | the states, which all parts share                              |
| `protocol.py`     | what differs between Redis and memcached                       |
| `input.py`        | the commands that have arrived                                 |
| `replies.py`      | the replies that wait for acks                                 |
| `output.py`       | the replies that wait for the socket                           |
| `flow_control.py` | when to receive, and when to run the next command              |
| `shedding.py`     | what a client gets that reads no replies                       |
| `waiting.py`      | whether a wait parks the client, or takes a worker thread      |

Invariants:

- Non-blocking event loop: each command is first tried without blocking. If it requires a worker thread, that thread
  dispatches the command again.
- Held replies: the commands behind a write that waits for acks still run, until `Replies` is full.
- Pending commands: if the executor's outcome is a `Pending`, the client's later commands join the executor's
  `Pipeline`, or wait until that is answered.
- Stop: a command that a stopping node refuses gets no reply, and the connection closes after the earlier replies.
  Clients retry after a closed connection, but take an error for a miss.
- Shares: a large command acquires memory before it is received (`input_share.py`), and a large reply before it is built
  (`shares.py`). The connection releases both.
"""

import logging
import math
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, override

from gossip.frontends.connection.flow_control import FlowControl
from gossip.frontends.connection.input import Input, NoCommand
from gossip.frontends.connection.input_share import InputShare
from gossip.frontends.connection.login import Login
from gossip.frontends.connection.memory import Account
from gossip.frontends.connection.output import Output
from gossip.frontends.connection.parser import ForeignProtocol, NeedsMemory, Parser, ProtocolError
from gossip.frontends.connection.polled import TURN_SECONDS, Host, PolledConnection
from gossip.frontends.connection.port import Port
from gossip.frontends.connection.protocol import CommandProtocol
from gossip.frontends.connection.replies import Call, Replies
from gossip.frontends.connection.shedding import Shedding
from gossip.frontends.connection.states import (
    CLOSING,
    EMPTY,
    ENDED,
    HAS_COMMANDS,
    IDLE,
    ON_LOOP,
    SHEDDING,
    Event,
    States,
)
from gossip.frontends.connection.waiting import Waiting
from gossip.keyspace.effect import NONE, READ
from gossip.keyspace.executor import Client, ReadsRefused
from gossip.keyspace.pending import Pending
from gossip.keyspace.pipeline import MustWait
from gossip.net.blocking import blocking_allowed
from gossip.net.errors import ClientGone, NeedsThread, Overloaded
from gossip.net.limits import COALESCE_BYTES, RECEIVE_BYTES
from gossip.parsing.address import Address
from gossip.store.errors import StoreDraining, WriteRefused
from gossip.sync.read_gate import ReadGate

log = logging.getLogger("gossipcar.serving")


class CommandConnection[Request, Reply](PolledConnection, CommandProtocol[Request, Reply]):
    """The protocol-independent half of a Redis or memcached connection."""

    def __init__(
        self, port: Port, parser: Parser[Request], login: Login, client: socket.socket, address: Any, server: Host
    ) -> None:
        super().__init__(client, address, server)
        self._port = port
        self._login = login
        self._memory = port.memory
        self._loop_tally = server.requests.of_this_thread
        self._call = Call(0.0)
        """The current command's label, keys and start time, for metrics and the access log."""
        record = port.services.new_write_record(port.wait)
        self._executor = executor = port.services.executor.for_client(
            Client(record, port.report_missing_acks, self._await_reads)
        )
        self._keyspace = executor.replica_for(NONE)
        """The local replica, for the handlers of the commands that `await_access` has allowed."""
        self._pipeline = pipeline = executor.pipeline
        self._states = states = States()
        self._account = account = Account(port.memory, self._disconnect, lambda: self._waiting.send_progress())
        share = InputShare(server.memory_budgets.for_client(address))
        self._input = Input(client, parser, share, account, states)
        self._output = output = Output(client, account)
        name = str(Address(*address[:2]))
        replies = Replies(port, executor, record, output, account, self._loop_tally, name, self.no_majority_error)
        self._replies = replies
        self._flow = FlowControl(states, self._input, pipeline, replies, output, account, login, self._session_bytes)
        self._shedding = Shedding(states, self._flow, replies, self.backlog_error, port.memory.max_reply_bytes)
        resume = partial(server.notify, self)
        self._waiting = Waiting(client, states, self._flow, pipeline, replies, share, resume, self.disconnected)

    def _await_reads(self, reads: ReadGate) -> str | None:
        return self._waiting.await_reads(reads, self._call.has_reply)

    # Read, run, reply. The server then calls `flush`, which sends the queued replies.

    @override
    def serve_ready(self) -> None:
        if self._states.commands is IDLE:
            if packet := self._input.read(RECEIVE_BYTES):
                self.idle_since = None
            if self._run_fast_path(packet):
                return
            self._input.feed(packet)
            self._states.on_commands(Event.WORK)
        elif self._replies.held and self._replies.acks.can_finish:
            self._waiting.release_acked()
        elif self._pipeline.can_answer and not self._flow.is_backed_up:
            pass  # the client was resumed for a pending command, so a read would be in vain
        elif self._flow.receive():
            self.idle_since = None
        self._run_commands()
        if (self._input.command_deadline or self._flow.stall_deadline) and self.is_timed_out:
            self._on_timeout()

    def _run_commands(self) -> None:
        """Runs the commands that have arrived, until one must wait or the client's turn ends. Raises NeedsThread."""
        self._send_messages()
        if self._states.commands is SHEDDING:
            self._shedding.send_errors()
        turn_ends = time.monotonic() + TURN_SECONDS
        while self._states.commands is not CLOSING and self._flow.may_run() and self._run_next():
            if self._output.new_bytes > COALESCE_BYTES:
                self._flow.send()
            if self._replies.held and self._replies.is_full:
                self._waiting.block(self._waiting.await_acks)
            if (now := time.monotonic()) > turn_ends:
                if not self._begin_next_turn(overrun_seconds=now - turn_ends):
                    return
                turn_ends = now + TURN_SECONDS

    def _run_and_reply(self, run: Callable[..., Reply | Pending[Reply]], *args: object) -> None:
        """Calls `run(*args)`, which runs the current command, and queues its reply, unless the command is pending."""
        try:
            reply = run(*args)
        except StoreDraining, ReadsRefused:
            self._end_without_reply()
            return
        except WriteRefused as error:
            reply = self._refusal(error)
        except NeedsThread, OSError:  # with OSError, the client has disconnected during a long reply
            raise
        except Exception:
            log.exception("command failed")
            self._states.on_commands(Event.END)
            reply = self._error(500, "the node failed to process the command; see its log")
        if isinstance(reply, Pending):
            self._pipeline.add(reply, self._call)
            return
        self._before_reply()
        chunks, status = self._encode(reply)
        if self._account.private_bytes > COALESCE_BYTES:
            self._flow.count_memory()  # ends the charge for encoding, or the queued reply would count twice
        self._replies.add(chunks, self._call, status)
        if self._input.share.size or self._account.has_share:
            self._release_shares()

    def _end_without_reply(self) -> None:
        """Ends the connection in place of the current command's reply."""
        self._states.on_commands(Event.END)
        # The pending commands behind it have written nothing either, and the client would take a reply for this one's.
        self._pipeline.close()
        self._replies.add((), self._call, 503)
        self._release_shares()

    # The ways to `_run_and_reply`

    def _run_fast_path(self, packet: bytes) -> bool:
        """Runs a packet that is one command on one key, as most are. Returns False, and does nothing, for any other.

        Skips the incremental parser, and the flow control that one command on an idle connection does not need. GET and
        SET also skip the dispatcher. The handler, errors, acks, metrics and logs are those of the general path.
        """
        command = self._match_fast_path(packet) if self._login.is_valid() else None
        if command is None or self._memory.total > self._memory.tight_bytes:
            return False
        label, handler, args, key = command
        self._call = Call(time.monotonic(), label, (key,))
        try:
            self._executor.await_access(READ)
            self._run_and_reply(handler, *args)
        except NeedsThread:
            self._account.release_share()
            return False
        self._pipeline.on_input_processed()
        if self._output.new_bytes > COALESCE_BYTES:
            self._states.on_commands(Event.WORK)
            self._flow.send()  # counts the reply before the next client is served
        elif self._replies.held or self._pipeline.unanswered:
            self._states.on_commands(Event.WORK)
        return True

    def _run_next(self) -> bool:
        """Answers the oldest pending command, or runs the next one. Returns False if there is neither yet."""
        if self._pipeline.has_started:
            if can_answer := self._pipeline.can_answer:
                self._waiting.try_or_block(self._answer_oldest)
            return can_answer
        if self._states.input not in HAS_COMMANDS:
            return False
        request = self._input.next_request()
        if request is None:
            self._pipeline.on_input_processed()
            return False
        if self._pipeline.unanswered:
            if not self._join_pipeline(request):
                self._input.postpone(request)
                self._waiting.start_pipeline()
        elif not isinstance(request, NoCommand):
            self._run_request(request)
        elif isinstance(request, NeedsMemory):
            self._waiting.block(partial(self._acquire_input, request.bytes))
        else:
            self._fail(request)
            return False
        return True

    def _run_request(self, request: Request) -> None:
        self._call = Call(self._input.started)
        if self._states.commands is SHEDDING and self._shed(request):
            self._shedding.refuse(self._call)
            self._input.share.release()
            return
        try:
            self._run_and_reply(self._dispatch, request)
        except NeedsThread:
            # The worker's turn begins outside this handler, so that the first attempt's frames are freed.
            self._account.release_share()
        else:
            return
        self._waiting.block(partial(self._run_and_reply, self._dispatch, request))

    def _join_pipeline(self, request: Request | NoCommand) -> bool:
        """Dispatches a request behind the pending commands. Returns False if it must wait until they are answered."""
        if isinstance(request, NoCommand) or self._states.commands is SHEDDING or not self._pipeline.has_room:
            return False
        self._call = Call(self._input.started)
        with suppress(MustWait, NeedsThread, WriteRefused):
            if self._may_follow(request):
                self._pipeline.add(self._dispatch(request), self._call)
                return True
        return False

    def _answer_oldest(self) -> None:
        """Queues the reply of the pipeline's oldest command. Blocks until the command is done."""
        outcome, self._call = self._pipeline.unanswered[0]
        if not self._pipeline.can_answer:
            self._waiting.start_pipeline()
            self._flow.send()
        self._run_and_reply(self._reply_of, outcome)
        if self._pipeline.unanswered:  # unless the connection has ended without a reply
            self._pipeline.remove_oldest()

    def _reply_of(self, outcome: Reply | Pending[Reply]) -> Reply:
        if not isinstance(outcome, Pending):
            return outcome
        reply: Reply = outcome.result()
        is_error = not outcome.acks.is_enough and self._executor.fails_without_acks
        return self._encoded_error(self.no_majority_error) if is_error else reply

    def _begin_next_turn(self, overrun_seconds: float) -> bool:
        """Returns whether the client may go on at once after a turn. If not, `flush` schedules its next turn."""
        if self._states.thread is not ON_LOOP:
            self._waiting.send_progress()
            return True
        if overrun_seconds > TURN_SECONDS and self._input.parser.unread_bytes:
            raise NeedsThread  # this client's commands are slow, so a worker thread runs its pipeline
        return False

    # Shares of memory

    def _acquire_input(self, size: int) -> None:
        """Blocks until `size` bytes are acquired for a large command from the memory budget that clients share."""
        self._executor.await_room()
        try:
            self._input.acquire_share(size, self.server.limits.request_seconds)
        except Overloaded as error:
            self._fail(ProtocolError(str(error), 503))

    def _release_shares(self) -> None:
        """Releases the shares of a command whose reply is queued, as soon as their memory is free or counted."""
        if self._input.share.size and self._replies.held:
            self._input.share.keep_until_acked()
        else:
            self._input.share.release()
        if self._account.has_share and len(self._pipeline.unanswered) <= 1:  # no other command is pending
            self._flow.send()  # from now on, the client's account counts the reply
            self._account.release_share()

    # What the server calls besides `serve_ready`

    @override
    def flush(self) -> bool:
        states, output, flow = self._states, self._output, self._flow
        if states.commands is IDLE:  # a command has taken the fast path, and only its reply is left to send
            output.send()
            if not output.backlog_bytes:
                return True
            states.on_commands(Event.WORK)
        if self._pipeline.unanswered:
            self._waiting.park_for_pipeline(self._answer_oldest)
        if self._replies.held:
            self._waiting.park_for_acks()
        flow.send()
        flow.set_deadlines(self.server.limits.request_seconds)
        is_sent, owes_replies = not output.backlog_bytes, self._pipeline.unanswered or self._shedding.errors_owed
        is_over = states.commands is CLOSING or (states.input is ENDED and not owes_replies)
        self._schedule(read=is_sent or (flow.may_receive() and not is_over), write=not is_sent)
        is_done = is_sent and not (is_over or owes_replies or self._replies.held)
        if is_done and states.input is EMPTY and self._input.parser.is_idle:
            states.on_commands(Event.DONE)
            if self._replies.acks.impatient_until and not self.has_input():
                self._replies.acks.end_impatience()
        return not (is_over and is_sent)

    def _schedule(self, read: bool, write: bool) -> None:
        """Has the event loop serve the connection for these events of its socket, its ack timeout, and work it has."""
        has_new_events = read != self.waits_to_read or write != self.waits_to_write
        self.waits_to_read, self.waits_to_write = read, write
        self.deadline = self._replies.acks.deadline if self._replies.held else math.inf
        if self._states.thread is ON_LOOP:  # otherwise the loop does all this when it gets the connection back
            if has_new_events:
                self.server.update_events(self)
            if self._replies.held:
                self.server.wake_at(self.deadline)
            if self.has_work:
                self.server.notify(self)

    @override
    def serve_blocking(self) -> bool:
        self._states.on_thread(Event.HAND_OVER)
        self._replies.count_in(self.server.requests.of_this_thread)
        self._replies.record_latencies()  # the time for which this thread was idle belongs to no command
        try:
            self._waiting.take_saved_step()
            with blocking_allowed(False):
                self._run_commands()
            if self.server.stopping:  # the event loop has ended, so this thread sends the remaining replies
                while self._pipeline.unanswered:
                    self._answer_oldest()
                self._waiting.await_acks()
                self._states.on_commands(Event.END)
                self._waiting.send_until(lambda: not self._output.backlog_bytes, self.server.limits.request_seconds)
            return self.flush()
        finally:
            self._replies.record_latencies()
            self._replies.count_in(self._loop_tally)
            self._states.on_thread(Event.HAND_BACK)

    @property
    @override
    def is_busy(self) -> bool:
        return self._input.parser.is_within_command or bool(self._replies.held or self._pipeline.unanswered)

    @property
    @override
    def is_timed_out(self) -> bool:
        now = time.monotonic()
        return not self.lingering and (0 < self._input.command_deadline <= now or 0 < self._flow.stall_deadline <= now)

    @property
    @override
    def has_work(self) -> bool:
        if self._replies.held and self._replies.acks.can_finish:
            return True
        if self._pipeline.unanswered:
            return self._pipeline.can_answer and self._flow.may_run()
        has_commands = self._states.input in HAS_COMMANDS or self._shedding.errors_owed > 0
        return has_commands and self._states.commands is not CLOSING and self._flow.may_run()

    @property
    @override
    def has_pending_replies(self) -> bool:
        return bool(self._pipeline.unanswered) or super().has_pending_replies

    # Ending

    def _on_timeout(self) -> None:
        if 0 < self._input.command_deadline <= time.monotonic():
            self._fail(ProtocolError("the command didn't arrive in time; send it faster", 408))
        else:
            self._shedding.on_stall()

    def _fail(self, error: ProtocolError | ForeignProtocol) -> None:
        """Logs unparsable input, queues a final error reply, and marks the connection for closing."""
        self._states.on_commands(Event.END)
        self._call = Call(time.monotonic())
        self._input.share.release()
        # Commands that were shed still await their error replies. The client would take the parse error for one of
        # those, so disconnect it without a reply.
        if self._shedding.errors_owed:
            raise ClientGone
        if isinstance(error, ForeignProtocol):
            log.warning(error.warning)
            self._replies.add((error.reply,), self._call, 400)
        else:
            log.warning(self.disconnected, extra={"error": str(error)})
            chunks, status = self._encode(self._error(error.status, str(error)))
            self._replies.add(chunks, self._call, status)

    @override
    def _send_overloaded(self, message: str) -> None:
        self._states.on_commands(Event.END)
        self._output.add(self._encode(self._error(503, message))[0])

    def _disconnect(self) -> None:
        """Shuts down the socket and frees the unsent replies of a client that holds too much memory. Thread-safe."""
        with suppress(OSError):  # the client may have disconnected already
            self.socket.shutdown(socket.SHUT_RDWR)
        self._output.discard()
        self.server.notify(self)

    @override
    def on_close(self) -> None:
        self._account.close()
        self._account.release_share()
        tally = self.server.requests.of_this_thread
        self._replies.count_in(tally)
        self._replies.close()
        if tally is not self._loop_tally:
            self._replies.record_latencies()
        self._output.discard()
        self._input.close()
        self._executor.close()
        self._flow.close()
        self._waiting.close()
        self._account.detach()
