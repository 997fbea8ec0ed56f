"""Follows the comparisons that peers begin, so that a node notices when it has all entries of a peer.

Equal fingerprints show that, too. But a node that takes writes all the time may never see them.
"""

from typing import NamedTuple

from gossip.bounded import BoundedDict
from gossip.clock import UnixMicros
from gossip.sync.wire.messages import Kind, Message

MAX_COMPARISONS = 1_000
"""Number of peers whose comparisons are followed at once."""


class _Comparison(NamedTuple):
    epoch: int
    """`StalenessGuard.epoch` at the opening."""
    opened_at: UnixMicros
    latest_request: UnixMicros


class IncomingComparisons:
    """The running comparisons that have left nothing out so far. Safe to use from any thread."""

    def __init__(self) -> None:
        self._running: BoundedDict[int, _Comparison] = BoundedDict(MAX_COMPARISONS)
        """By the peer's node ID."""

    def record(self, request: Message, reply: Message, epoch: int) -> UnixMicros | None:
        """Records an exchange. Returns None unless it completes a comparison, so that the peer has no more to send.

        Then it returns when the comparison opened, by the peer's clock.
        """
        peer = request.sender
        running = self._running.pop(peer.node_id, None)
        if request.kind is Kind.OPENING:
            running = _Comparison(epoch, peer.time, peer.time)
        # An older request has timed out at the peer, and belongs to an earlier comparison.
        if not running or running.epoch != epoch or peer.time < running.latest_request:
            return None
        if request.is_empty or request.truncated or reply.truncated or reply.refused:
            return None
        if reply.child_hashes or reply.key_digests or reply.wants:
            self._running[peer.node_id] = running._replace(latest_request=peer.time)
            return None
        return running.opened_at
