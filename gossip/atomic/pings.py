"""The pings by which all nodes find a silent peer at about the same time, while commands wait for their keys.

Otherwise each node would wait for that peer while it holds the keys, one after the other. And a key that the silent
peer holds would stay reserved for the whole lease.

- A node whose jobs wait pings all peers.
- A pinged node pings the holders of its reservations, because only its own failed request ends a lease early. So does
  a node at which a command without a job waits for a reservation.
"""

import math
from collections.abc import Callable, Iterable
from functools import partial

from gossip.atomic.coordinator import RETRY_SECONDS, LocalNode
from gossip.atomic.round_trip import Send
from gossip.clock import MonotonicSeconds
from gossip.parsing.address import Address
from gossip.sync.peers.membership import Membership
from gossip.sync.peers.silence import SILENCE_SECONDS
from gossip.sync.round.protocol import PeerProtocol
from gossip.sync.wire import codec
from gossip.sync.wire.messages import Message

PING_SECONDS = SILENCE_SECONDS / 15
"""Seconds between the pings of a node whose jobs wait, and before the first. Beside a hung peer, a job that queues is
answered this much later than other jobs."""

_OVERDUE_SECONDS = PING_SECONDS / 2
"""The age from which a lease's holder is pinged. It is below `PING_SECONDS`, so that a job's first ping suffices."""

_PUNCTUAL_SECONDS = 1.2 * SILENCE_SECONDS
"""A timeout that is noticed later than this after its request may be due to a pause of this process."""


def only_peer_hangs(peers: Membership, seconds: float) -> bool:
    """Whether the node has one peer, and that peer probably hangs, given a request that has failed after `seconds`."""
    return peers.view().size == 1 and RETRY_SECONDS < seconds < _PUNCTUAL_SECONDS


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
        self.should_ping_holders = False
        """Whether the next step pings the holders of this node's reservations. Any thread may set this."""

    def step(self, now: MonotonicSeconds, has_waiting_jobs: bool) -> MonotonicSeconds:
        """Sends the pings that are due, and returns when the next ones are."""
        if self.should_ping_holders:
            self.should_ping_holders = False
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
        if holders := self._node.reservations.holders_from_before(now - _OVERDUE_SECONDS):
            self._ping(now, [address for node, address in self._node.peers.view().awaited.items() if node in holders])

    def _ping(self, now: MonotonicSeconds, addresses: Iterable[Address]) -> None:
        ping = [self._protocol.ping_message()]
        codec.cache_encodings(ping)
        for address in addresses:
            self._send(address, ping, partial(self._on_answer, now))

    def _on_answer(self, sent_at: MonotonicSeconds, answer: Message | None) -> None:
        if answer is None:
            self._on_failure(self._node.now() - sent_at)
