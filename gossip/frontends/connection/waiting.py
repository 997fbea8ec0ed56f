"""How a connection waits without blocking the event loop: it is parked, or it moves to a worker thread.

Invariants:

- Parking: a client whose writes wait for acks, or whose commands are pending, stays on the event loop and needs no
  thread. The loop resumes it when the wait ends.
- Steps: any other wait is a *step*, which a worker thread runs before the client's further commands.
- Writes first: the client's earlier writes are sent before it blocks, so that their wait for acks runs meanwhile.
"""

import logging
import selectors
import socket
import time
from collections.abc import Callable
from contextlib import suppress

from gossip.frontends.connection.flow_control import FlowControl
from gossip.frontends.connection.input_share import InputShare
from gossip.frontends.connection.replies import Replies
from gossip.frontends.connection.states import AT_EOF, ON_WORKER, SERVING, States
from gossip.keyspace.pipeline import Pipeline
from gossip.net.blocking import blocking_allowed
from gossip.net.errors import ClientGone, NeedsThread
from gossip.sync.read_gate import ReadGate

type Step = Callable[[], None]

log = logging.getLogger("gossipcar.serving")


class Waiting:
    """The waits of one connection: for acks, pending commands, the read gate, and its client. Not thread-safe."""

    def __init__(
        self,
        client: socket.socket,
        states: States,
        flow: FlowControl,
        pipeline: Pipeline,
        replies: Replies,
        share: InputShare,
        resume: Callable[[], object],
        disconnected: str,
    ) -> None:
        """`resume` has the event loop serve the connection. It is called on any thread. `disconnected` is the log
        message for a client that is given up."""
        self._socket = client
        self._states = states
        self._flow = flow
        self._pipeline = pipeline
        self._replies = replies
        self._share = share
        self._resume = resume
        self._disconnected = disconnected
        self._step: Step | None = None
        """The step that would have blocked the event loop, until a worker thread takes it."""

    # Parked on the event loop

    def park_for_acks(self) -> None:
        """Sends the writes whose replies are held, and resumes the client on their acks. Raises NeedsThread."""
        self._replies.acks.send(self._resume)
        # The event loop would busy-poll the socket of a connection that is closing, at EOF or shedding.
        can_park = self._states.commands is SERVING and self._states.input not in AT_EOF
        if not can_park or self._replies.acks.unsent_writes:
            self.block(self.await_acks)

    def release_acked(self) -> None:
        """Passes the replies whose wait for acks has ended to the send buffer."""
        self._replies.release_acked()
        self._share.release_acked()

    def park_for_pipeline(self, answer_oldest: Step) -> None:
        """Starts the pending commands, and resumes the client when one is done. Raises NeedsThread."""
        self.start_pipeline()
        if self._states.input in AT_EOF:
            self._pipeline.on_client_closed()
        # The event loop would busy-poll a socket that is not to be read.
        while self._pipeline.unanswered and not (self._flow.may_receive() or self._flow.is_backed_up):
            self.block(answer_oldest)

    def start_pipeline(self) -> None:
        """Starts the pending commands, behind the client's earlier writes."""
        self._replies.acks.send(self._resume)
        self._pipeline.start(on_done=self._resume)

    # Moving to a worker thread

    def try_or_block(self, step: Step) -> None:
        """Calls `step`, and if that raises NeedsThread, has `block` call it again."""
        with suppress(NeedsThread):
            step()
            return
        self.block(step)

    def block(self, step: Step) -> None:
        """Calls `step`, which may block. On the event loop, saves it for `take_saved_step` and raises NeedsThread."""
        self._replies.acks.send(self._resume)
        if self._states.thread is ON_WORKER:
            with blocking_allowed(True):
                step()
            return
        self._flow.count_memory()
        self._step = step
        raise NeedsThread

    # On a worker thread

    def take_saved_step(self) -> None:
        """Calls the step for which the connection has left the event loop, if there is one. Blocks."""
        if step := self._step:
            self._step = None
            self._flow.send()  # replies to earlier commands go out before this thread blocks
            step()

    def await_acks(self) -> None:
        """Blocks until the peers have acked the client's writes or the wait times out, then sends their replies."""
        self._replies.await_acks()
        self._share.release_acked()
        self._flow.send()

    def await_reads(self, reads: ReadGate, has_reply: bool) -> str | None:
        """Sends the earlier replies, and blocks while the read gate is closed. Returns why the command must fail.

        Raises ClientGone if the client gives up meanwhile. It may send the command again, which would then run twice.
        A client that closes its side right after its command, as `nc` does, or that reads no reply, hasn't given up.
        """
        has_waited = False

        def check_client() -> None:
            nonlocal has_waited
            if not self._has_client_closed():
                has_waited = has_reply
            elif has_waited:
                raise ClientGone

        self.await_acks()
        return reads.wait_for_command(check_client)

    def _has_client_closed(self) -> bool:
        try:
            return not self._socket.recv(1, socket.MSG_PEEK)
        except OSError as error:
            return not isinstance(error, BlockingIOError)

    def send_progress(self) -> bool:
        """Sends the writes and replies of a pipeline that is still running. Raises OSError.

        So the writes' ack timeout runs while the pipeline continues, and the client's read timeout doesn't expire.
        Returns whether replies are left.
        """
        self._replies.acks.send(self._resume)
        if self._replies.acks.can_finish:
            self.release_acked()
        self._flow.send()
        return self._flow.has_unsent_replies

    def send_until(self, is_done: Callable[[], bool], seconds: float) -> None:
        """Sends replies and receives input until `is_done()`. Blocks.

        Raises OSError if the connection fails, or if `seconds` pass first.
        """
        deadline = time.monotonic() + seconds
        self._flow.send()
        while not is_done():
            read = selectors.EVENT_READ if self._flow.may_receive() else 0
            with selectors.DefaultSelector() as selector:
                selector.register(self._socket, selectors.EVENT_WRITE | read)
                left = deadline - time.monotonic()
                if left <= 0 or not selector.select(left):
                    log.warning(self._disconnected, extra={"error": "it did not read a long reply in time"})
                    raise ClientGone
            self._flow.receive()
            self._flow.send()

    def close(self) -> None:
        """Drops the references to the closed connection, cycles that would never be collected after `gc.freeze`."""
        self._step, self._resume = None, lambda: None
