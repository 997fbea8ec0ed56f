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

import logging
import math
import socket
import time
from collections.abc import Iterable
from contextlib import suppress
from enum import Enum, auto
from typing import Protocol

from gossip.clock import MonotonicSeconds
from gossip.net.limits import Limits
from gossip.net.polling import MAX_SOCKETS

_OVERFLOW_FRACTION = 1 / 16
"""The number of overflow connections, as a fraction of the limit."""

_EVICT_AFTER_SECONDS = 0.25
"""Seconds at the limit after which a server that queues clients evicts idle connections."""

_MIN_IDLE_SECONDS = 1.0
"""Idle seconds before a connection may be evicted. A connection in use is likely to have its next request
in flight."""

log = logging.getLogger("gossipcar.serving")


class AcceptDecision(Enum):
    """A server's decision about the next client in its listen backlog."""

    ACCEPT = auto()
    REPLACE = auto()
    """The client is accepted in place of an idle connection."""
    WAIT = auto()
    REJECT = auto()


class OpenConnection(Protocol):
    """An open client connection of any protocol, which `Capacity` may choose to close."""

    lingering: bool
    """Whether the connection has sent its last response, and waits for the client to close its side."""

    @property
    def is_unused(self) -> bool:
        """Whether the client has sent nothing since the connection was accepted."""

    def measure_idle_seconds(self, now: MonotonicSeconds) -> float:
        """Returns for how long the connection has waited for a request; 0 if it is busy."""

    def has_input(self) -> bool:
        """Returns whether the socket holds received bytes. Consumes none, and doesn't block."""


class Capacity:
    """Decides about the new clients of one server, and warns. Only the thread that accepts them uses it."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._max_open = max_open(limits)
        self._last_accept: MonotonicSeconds = time.monotonic()
        """When a client was last accepted without replacing another."""

    def decide[C: OpenConnection](self, count: int, closable: Iterable[C]) -> tuple[AcceptDecision, list[C]]:
        """Returns the decision about the next client, and the connections that the server must close first.

        `count` is the number of open connections, without rejected ones. `closable` are those that may be closed.
        """
        limits, now = self._limits, time.monotonic()
        candidates = [*closable] if count >= self._max_open else []
        finished = _finished(candidates)
        if count - len(finished) < self._max_open:
            self._last_accept = now
            return AcceptDecision.ACCEPT, finished
        full_seconds, queues = now - self._last_accept, limits.queues_clients
        may_evict = full_seconds >= _EVICT_AFTER_SECONDS if queues else limits.idle_seconds == math.inf
        if may_evict and (idle := self._longest_idle(candidates, now)):
            log.warning("idle connections are closed, because there are too many", extra=self._for_log)
            return AcceptDecision.REPLACE, idle
        if queues and full_seconds < limits.request_seconds:
            return AcceptDecision.WAIT, []
        log.warning("connections are rejected, because there are too many", extra=self._for_log)
        return AcceptDecision.REJECT, []

    @property
    def _for_log(self) -> dict[str, int]:
        return {"limit": self._limits.connections}

    def _longest_idle[C: OpenConnection](self, connections: list[C], now: MonotonicSeconds) -> list[C]:
        """Returns the connection that has been idle for longest; none if each may have a request in flight."""
        # In a burst, a client opens all its connections before it sends the first request, which can take seconds.
        first_request_seconds = self._limits.request_seconds if self._limits.queues_clients else _MIN_IDLE_SECONDS
        idle = {
            each: seconds
            for each in connections
            if not each.lingering
            and (seconds := each.measure_idle_seconds(now))
            >= (first_request_seconds if each.is_unused else _MIN_IDLE_SECONDS)
        }
        return next(([each] for each in sorted(idle, key=lambda each: -idle[each]) if not each.has_input()), [])


def _finished[C: OpenConnection](connections: list[C]) -> list[C]:
    """Returns the connections whose client has its last response, but is slow to close, as in a burst of its own."""
    return [each for each in connections if each.lingering and not each.has_input()]


def max_open(limits: Limits) -> int:
    """Returns how many connections a server has open at most, with the overflow and without rejected ones."""
    return limits.connections + (math.ceil(limits.connections * _OVERFLOW_FRACTION) if limits.queues_clients else 0)


def max_rejected(limits: Limits) -> int:
    """Returns how many rejected connections may linger, so that their clients can read the error."""
    return min(limits.connections, MAX_SOCKETS // 16)


def cap_to_selector(limits: Limits) -> Limits:
    """Returns `limits` with so few connections that they and the rejected ones fit in one selector."""
    return limits._replace(connections=min(limits.connections, MAX_SOCKETS * 7 // 8))


def defer_accept(listener: socket.socket, seconds: float) -> None:
    """Sets TCP_DEFER_ACCEPT, with which Linux reports a connection only when data arrives, or after `seconds` or more.

    Spare connections that a client's pool has opened and never used then don't count against the limit.
    """
    if hasattr(socket, "TCP_DEFER_ACCEPT"):
        with suppress(OSError):
            listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, math.ceil(seconds))
