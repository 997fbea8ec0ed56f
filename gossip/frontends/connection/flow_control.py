"""Flow control: decides when a connection receives and runs commands, by what its client reads and what it holds.

Invariants:

- Backpressure: while the socket does not accept the replies, no further command runs, so a slow reader costs little
  memory.
- Pipelining: many clients send a whole pipeline before they read. If input piles up behind unsent replies, commands run
  despite the backpressure, and their replies are queued within the limits of `memory.py`. A client that still doesn't
  read when that queue is full has *stalled* (`shedding.py`).
"""

import time
from collections.abc import Callable
from typing import Any

from gossip.clock import MonotonicSeconds
from gossip.frontends.connection.input import Input
from gossip.frontends.connection.login import Login
from gossip.frontends.connection.memory import Account
from gossip.frontends.connection.output import Output
from gossip.frontends.connection.replies import Replies
from gossip.frontends.connection.states import AT_EOF, CLOSING, EMPTY, HAS_COMMANDS, ON_WORKER, SHEDDING, States
from gossip.keyspace.pipeline import Pipeline
from gossip.net.errors import ClientGone
from gossip.net.limits import RECEIVE_BYTES, SMALL_BODY_BYTES

_MAX_BACKLOG_BYTES = 64 * 1024
"""With more bytes of unsent replies than this, a connection is backed up, and its further commands wait."""

_MAX_UNREAD_BYTES = 64 * 1024
"""A client whose commands wait for it to read replies, and that has more bytes of unparsed input than this, is assumed
to send without reading. Its replies are then queued further, because waiting would deadlock."""

STALL_SECONDS = 1.0
"""Seconds that a client with a full reply queue may read nothing before it has stalled."""


class FlowControl:
    """Moves the bytes of one connection within the limits of its buffers. Not thread-safe."""

    def __init__(
        self,
        states: States,
        input_: Input[Any],
        pipeline: Pipeline,
        replies: Replies,
        output: Output,
        account: Account,
        login: Login,
        session_bytes: Callable[[], int],
    ) -> None:
        """`session_bytes` returns the memory that the client holds outside of these buffers."""
        self._states = states
        self._input = input_
        self._pipeline = pipeline
        self._replies = replies
        self._output = output
        self._account = account
        self._login = login
        self._session_bytes = session_bytes
        self.stall_deadline: MonotonicSeconds = 0.0
        """When a client with a full reply queue must have read some bytes; 0 if the queue is not full."""

    @property
    def has_unsent_replies(self) -> bool:
        return bool(self._replies.held or self._output.backlog_bytes)

    @property
    def is_backed_up(self) -> bool:
        return self._output.backlog_bytes > _MAX_BACKLOG_BYTES

    @property
    def _is_pipelining(self) -> bool:
        """Whether an authenticated client has so much unparsed input that it seems to be sending without reading."""
        return self._input.parser.unread_bytes > _MAX_UNREAD_BYTES and self._login.is_valid()

    def may_run(self) -> bool:
        """Whether backpressure from unsent replies allows the next command to be processed (run, or refused)."""
        if self._output.backlog_bytes <= _MAX_BACKLOG_BYTES:
            return True
        if self._states.commands is SHEDDING:
            return self._states.input in HAS_COMMANDS
        return self._is_pipelining and self._account.may_queue

    def may_receive(self) -> bool:
        """Whether the socket is to be read: for the next command, or to find out whether the client is pipelining."""
        if self._states.input in AT_EOF or self._states.commands is CLOSING:
            return False
        if self._states.input is EMPTY:
            return True
        is_paused = self.is_backed_up or bool(self._pipeline.unanswered)
        return is_paused and self._input.parser.unread_bytes <= _MAX_UNREAD_BYTES

    def receive(self) -> bool:
        """Passes the bytes that have arrived to the parser, if it may. Returns whether it did. Raises OSError."""
        if self._account.is_closed:
            raise ClientGone
        if not self.may_receive():
            return False
        packet = self._input.read(SMALL_BODY_BYTES if self._input.parser.is_within_command else RECEIVE_BYTES)
        self._input.feed(packet)
        if self._replies.held:
            self._replies.count_input(len(packet))
        return bool(packet)

    def send(self) -> None:
        """Sends as many reply bytes as the socket accepts. Raises OSError, also if the client was disconnected for
        holding too much memory."""
        if self._output.send():
            self.stall_deadline = 0.0
        if self._states.thread is ON_WORKER:
            self._replies.record_latencies()
        self.count_memory()

    def count_memory(self) -> None:
        """Recounts the bytes held for this client, and enforces the memory limit that all clients share.

        Raises ClientGone if this client is disconnected for holding too much.
        """
        account = self._account
        buffered = self._input.private_bytes + self._pipeline.held_bytes + self._replies.private_bytes
        private = buffered + self._session_bytes()
        if private != account.private_bytes:
            account.set_private(private)
        if account.size:
            account.enforce_limit()
        if account.is_closed:
            raise ClientGone

    def set_deadlines(self, request_seconds: float) -> None:
        """Starts or clears the timeouts for a partly received command, and for a client that does not read."""
        is_closing = self._states.commands is CLOSING
        if self._input.parser.is_within_command or self._input.command_deadline:
            is_paused = is_closing or bool(self._replies.held or self._pipeline.unanswered)
            self._input.set_deadline(request_seconds, is_paused)
        if self._states.input not in HAS_COMMANDS or is_closing or self.may_run() or not self._is_pipelining:
            self.stall_deadline = 0.0
        elif not self.stall_deadline:
            self.stall_deadline = time.monotonic() + STALL_SECONDS

    def try_to_end_stall(self) -> bool:
        """Returns whether a stalled client reads again, or has room after larger clients were disconnected.

        Clears `stall_deadline`. Raises OSError.
        """
        self.send()
        has_ended = not self.stall_deadline or self._account.evict_larger_to_queue()
        self.stall_deadline = 0.0
        return has_ended

    def close(self) -> None:
        """Drops the reference to the closed connection, a cycle that would never be collected after `gc.freeze`."""
        self._session_bytes = lambda: 0
