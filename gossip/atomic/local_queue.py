"""Makes the atomic commands of this node's clients take turns, so that one command per key talks to the peers.

Invariants:

- FIFO: commands that share a key run in the order of their arrival.
- No deadlock: a command joins the queues of all its keys in one step.
"""

import threading
import time
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from gossip.atomic.errors import KeysBusy


@dataclass(eq=False)
class _Ticket:
    """One command's place in the queues of its keys."""

    keys: Collection[bytes]
    turn: threading.Lock = field(default_factory=threading.Lock)
    """Held until the command is the first in each of its queues. A lock is the cheapest one-time event."""
    blocked_keys: int = 0
    """Number of the command's keys for which an earlier command is queued."""


class LocalQueue:
    """A queue of waiting commands for each key. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._queues: dict[bytes, list[_Ticket]] = {}

    @property
    def is_empty(self) -> bool:
        """Whether no command with keys is running or waiting."""
        return not self._queues

    @contextmanager
    def turn(self, keys: Collection[bytes], deadline: float) -> Iterator[None]:
        """Runs the `with` block once all earlier commands on these distinct keys have ended.

        Raises KeysBusy if they have not by `deadline`, in seconds on the monotonic clock.
        """
        ticket = _Ticket(keys)
        ticket.turn.acquire()
        must_wait = self._join(ticket)
        try:
            if must_wait and not ticket.turn.acquire(timeout=max(0.0, deadline - time.monotonic())):
                raise KeysBusy
            yield
        finally:
            self._leave(ticket)

    def _join(self, ticket: _Ticket) -> bool:
        """Queues a command. Returns whether it must wait for others."""
        with self._lock:
            for key in ticket.keys:
                queue = self._queues.setdefault(key, [])
                ticket.blocked_keys += bool(queue)
                queue.append(ticket)
            return ticket.blocked_keys > 0

    def _leave(self, ticket: _Ticket) -> None:
        with self._lock:
            for key in ticket.keys:
                queue = self._queues[key]
                was_first = queue[0] is ticket
                queue.remove(ticket)
                if not queue:
                    del self._queues[key]
                elif was_first:
                    following = queue[0]
                    following.blocked_keys -= 1
                    if not following.blocked_keys:
                        following.turn.release()
