"""Load shedding: the commands of a client that has stalled (`flow_control.py`) get an error instead of running.

Invariant: the connection stays open, because clients resend a pipeline whose connection was lost.
"""

import logging

from gossip.frontends.connection.flow_control import FlowControl
from gossip.frontends.connection.replies import Call, Replies
from gossip.frontends.connection.states import SHEDDING, Event, States

_ERRORS_PER_BATCH = 100

log = logging.getLogger("gossipcar.serving")


class Shedding:
    """The error replies that one connection owes for the commands that it has shed. Not thread-safe."""

    def __init__(self, states: States, flow: FlowControl, replies: Replies, error: bytes, limit: int) -> None:
        """`error` is the encoded reply to each command. `limit` is the size of a full reply queue, for the log."""
        self._states = states
        self._flow = flow
        self._replies = replies
        self._error = error
        self._limit = limit
        self.errors_owed = 0
        """Number of error replies still to send. They are counted instead of queued, so that they take no memory."""

    def on_stall(self) -> None:
        """Begins to shed commands, unless their replies can be queued after all. Raises OSError."""
        if not self._flow.try_to_end_stall():
            log.warning(
                "commands are refused, because a client does not read its replies", extra={"limit": self._limit}
            )
            self._states.on_commands(Event.STALL)

    def refuse(self, call: Call) -> None:
        """Counts and logs a command that is shed, and owes its client the error."""
        self.errors_owed += 1
        self._replies.count_and_log(call, 503, (self._error,))

    def send_errors(self) -> None:
        """Sends the owed errors as far as the client reads. With the last one, commands run again. Raises OSError."""
        while self._states.commands is SHEDDING and not self._flow.is_backed_up and not self._replies.held:
            count = min(self.errors_owed, _ERRORS_PER_BATCH)
            self.errors_owed -= count
            if not self.errors_owed:
                self._states.on_commands(Event.RESUME)
            self._replies.add((self._error * count,))
            self._flow.send()
