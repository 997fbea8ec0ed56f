"""Histories: the operations of concurrent clients, the order among them, and their form in a failure message."""

from collections.abc import Sequence
from enum import Enum
from typing import NamedTuple

from tests.integration.atomic.linearizability.model import Command, Transaction


class Outcome(Enum):
    ANSWERED = "answered"
    """The command took effect once, between the operation's start and end."""
    REFUSED = "refused"
    """The command had no effect."""
    UNKNOWN = "unknown"
    """The command took effect at any time after the operation's start, or never."""


class Operation(NamedTuple):
    """One command of a client, and its reply. A client is one connection.

    `start` is before the client sent the command, and `end` after it read the reply, in milliseconds.
    """

    client: int
    start: float
    end: float
    command: Command
    reply: object
    outcome: Outcome = Outcome.ANSWERED
    position: int = 0
    """The number of the client's earlier commands. It orders a pipeline, whose commands have the same start."""
    port: int = 0

    def precedes(self, other: Operation) -> bool:
        """Returns whether this operation must take effect before `other`."""
        is_sent_before = self.client == other.client and self.position < other.position
        return self.outcome is Outcome.ANSWERED and (self.end < other.start or is_sent_before)

    def overlaps(self, other: Operation) -> bool:
        return not self.precedes(other) and not other.precedes(self)

    def __str__(self) -> str:
        outcome = "" if self.outcome is Outcome.ANSWERED else f" ({self.outcome.value})"
        who = f"client {self.client} :{self.port}"
        return f"{self.start:7.2f} to {self.end:7.2f} ms  {who}  {_text(self.command)} -> {self.reply!r}{outcome}"


History = Sequence[Operation]


def _text(command: Command) -> str:
    if not isinstance(command, Transaction):
        return " ".join(command)
    watched = f" (watching {' '.join(command.watched)})" if command.watched else ""
    return f"MULTI; {'; '.join(map(_text, command.commands))}; EXEC{watched}"
