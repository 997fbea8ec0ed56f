"""The connection limit of a server: whether a new client is accepted, waits or is rejected, and which connection ends.

Evicting an idle connection can lose a request that its client sends at that very moment. So a server that queues
clients (`Limits.queues_clients`) takes these steps, each only if the one before is not enough:

1. It accepts a few *overflow* connections beyond its limit, and answers them with `Connection: close`. So they never
   stay idle, and the clients with older connections don't notice a burst.
2. Further clients wait in the listen backlog. That takes none of the container's memory, whatever they have sent.
3. If long requests hold the overflow, it evicts the connection that has been idle for longest.
4. If no connection has ended by itself for `Limits.request_seconds`, it rejects new clients.

A server that doesn't queue rejects at once. If it has no idle timeout, it tries step 3 first.
"""

import math
import socket
import time
from collections.abc import Collection, Iterable
from contextlib import suppress
from enum import Enum, auto

from gossip.clock import MonotonicSeconds
from gossip.net.connection import ClientConnection
from gossip.net.limits import Limits
from gossip.net.polling import MAX_SOCKETS

_OVERFLOW_FRACTION = 1 / 16
"""The number of overflow connections, as a fraction of the limit."""

_EVICT_AFTER_SECONDS = 0.25
"""Seconds at the limit after which a server that queues clients evicts idle connections."""

_MIN_IDLE_SECONDS = 1.0
"""Idle seconds before a connection may be evicted. A connection in use is likely to have its next request
in flight."""


class AcceptDecision(Enum):
    """A server's decision about the next client in its listen backlog."""

    ACCEPT = auto()
    REPLACE = auto()
    """The client is accepted in place of an idle connection."""
    WAIT = auto()
    REJECT = auto()


class Capacity:
    """Decides about the new clients of one server. Event loop only."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._max_open = max_open(limits)
        self._last_accept: MonotonicSeconds = time.monotonic()
        """When a client was last accepted without replacing another."""

    def decide(
        self, accepted: Collection[socket.socket], polled: Iterable[ClientConnection]
    ) -> tuple[AcceptDecision, list[ClientConnection]]:
        """Returns the verdict on the next client, and the connections that the server must close first.

        `accepted` are the sockets of all open connections but rejected ones. `polled` are the event loop's connections.
        """
        limits, now = self._limits, time.monotonic()
        finished = []
        if len(accepted) >= self._max_open:
            # A client that has its last response may be slow to close its side, for example in a burst of its own.
            finished = [each for each in polled if each.lingering and each.socket in accepted and not each.has_input()]
        if len(accepted) - len(finished) < self._max_open:
            self._last_accept = now
            return AcceptDecision.ACCEPT, finished
        full_seconds = now - self._last_accept
        may_evict = full_seconds >= _EVICT_AFTER_SECONDS if limits.queues_clients else limits.idle_seconds == math.inf
        if may_evict and (idle := self._longest_idle(polled, now)):
            return AcceptDecision.REPLACE, [idle]
        may_wait = limits.queues_clients and full_seconds < limits.request_seconds
        return AcceptDecision.WAIT if may_wait else AcceptDecision.REJECT, []

    def _longest_idle(self, polled: Iterable[ClientConnection], now: MonotonicSeconds) -> ClientConnection | None:
        """Returns the connection that has been idle for longest; None if each may have a request in flight."""
        # In a burst, a client opens all its connections before it sends the first request, which can take seconds.
        first_request_seconds = self._limits.request_seconds if self._limits.queues_clients else _MIN_IDLE_SECONDS
        idle = {
            each: seconds
            for each in polled
            if not (each.is_busy or each.lingering)
            and (seconds := each.measure_idle_seconds(now))
            >= (first_request_seconds if each.is_unused else _MIN_IDLE_SECONDS)
        }
        return next((each for each in sorted(idle, key=lambda each: -idle[each]) if not each.has_input()), None)


def max_open(limits: Limits) -> int:
    """Returns how many connections a server has open at most, with the overflow and without rejected ones."""
    return limits.connections + (math.ceil(limits.connections * _OVERFLOW_FRACTION) if limits.queues_clients else 0)


def max_rejected(limits: Limits) -> int:
    """Returns how many rejected connections may linger, so that their clients can read the error."""
    return min(limits.connections, MAX_SOCKETS // 16)


def cap_to_selector(limits: Limits) -> Limits:
    """Returns `limits` with so few connections that they, the overflow and the rejected ones fit in one selector."""
    return limits._replace(connections=min(limits.connections, MAX_SOCKETS * 7 // 8))


def defer_accept(listener: socket.socket, seconds: float) -> None:
    """Sets TCP_DEFER_ACCEPT, with which Linux reports a connection only when data arrives, or after `seconds` or more.

    Spare connections that a client's pool has opened and never used then don't count against the limit.
    """
    with suppress(AttributeError, OSError):
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, math.ceil(seconds))
