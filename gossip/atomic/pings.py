"""The pings by which all nodes find a silent peer at about the same time, while commands wait for their keys.

Otherwise each node would wait for that peer while it holds the keys, one after the other. And a key that the silent
peer holds would stay reserved for the whole lease.

- A node whose jobs wait pings all peers.
- A node that gets a ping pings the nodes whose leases run at it, because it must find a holder silent itself.

Without a waiting job, no node pings.
"""

import math
from collections.abc import Callable, Iterable
from functools import partial

from gossip.atomic.coordinator import LocalNode
from gossip.atomic.round_trip import Send
from gossip.clock import MonotonicSeconds
from gossip.parsing.address import Address
from gossip.sync.peers.silence import SILENCE_SECONDS
from gossip.sync.round.protocol import PeerProtocol
from gossip.sync.wire import codec
from gossip.sync.wire.messages import Message

PING_SECONDS = SILENCE_SECONDS / 15
"""Seconds between the pings of a node whose jobs wait, and before the first. Beside a hung peer, a job that queues is
answered this much later than other jobs."""

_OVERDUE_SECONDS = PING_SECONDS / 2
"""The age from which a lease's holder is pinged. A lease that has delayed a job until its first ping is older."""


class Pings:
    """Sends one node's pings. Only the scheduler's thread calls `step`."""

    def __init__(
        self, node: LocalNode, protocol: PeerProtocol, send: Send, on_failure: Callable[[float], object]
    ) -> None:
        """`on_failure` gets the seconds after which a ping has failed."""
        self._node = node
        self._protocol = protocol
        self._send = send
        self._on_failure = on_failure
        self._due_at: MonotonicSeconds = math.inf
        self._holders_due_at: MonotonicSeconds = -math.inf
        self.has_got_ping = False
        """Whether a peer's ping has arrived since the last step. Any thread may set this."""

    def step(self, now: MonotonicSeconds, has_waiting_jobs: bool) -> MonotonicSeconds:
        """Sends the pings that are due, and returns when the next ones are."""
        if self.has_got_ping:
            self.has_got_ping = False
            if now >= self._holders_due_at:
                self._holders_due_at = now + _OVERDUE_SECONDS
                self._ping_holders(now)
        if not has_waiting_jobs:
            self._due_at = math.inf
        elif now >= self._due_at:
            self._due_at = now + PING_SECONDS
            self._ping(now, self._node.peers.view().awaited.values())
        elif self._due_at == math.inf:  # the first job has just begun to wait
            self._due_at = now + PING_SECONDS
        return self._due_at

    def _ping_holders(self, now: MonotonicSeconds) -> None:
        if holders := self._node.reservations.holders_since(now - _OVERDUE_SECONDS):
            self._ping(now, [address for node, address in self._node.peers.view().awaited.items() if node in holders])

    def _ping(self, now: MonotonicSeconds, addresses: Iterable[Address]) -> None:
        ping = [self._protocol.ping_message()]
        codec.cache_encodings(ping)
        for address in addresses:
            self._send(address, ping, partial(self._on_answer, now))

    def _on_answer(self, sent_at: MonotonicSeconds, answer: Message | None) -> None:
        if answer is None:
            self._on_failure(self._node.now() - sent_at)
