"""Follows the comparisons that peers begin, so that a node notices when it has all entries of a peer.

Equal fingerprints show that, too. But a node that takes writes all the time may never see them.
"""

from gossip.bounded import BoundedDict
from gossip.clock import UnixMicros
from gossip.sync.wire.messages import Kind, Message

MAX_COMPARISONS = 1_000
"""Number of peers whose comparisons are followed at once."""


class IncomingComparisons:
    """The running comparisons that have left nothing out so far. Safe to use from any thread."""

    def __init__(self) -> None:
        self._running: BoundedDict[int, tuple[int, UnixMicros]] = BoundedDict(MAX_COMPARISONS)
        """By the peer's node ID: `StalenessGuard.epoch` at the opening, and the time of the latest request."""

    def record(self, request: Message, reply: Message, epoch: int) -> bool:
        """Records an exchange. Returns whether it completes a comparison, so that the peer has no more to send."""
        peer = request.sender
        opened_in, latest = self._running.pop(peer.node_id, (None, 0))
        # An older request has timed out at the peer, and belongs to an earlier comparison.
        is_followed = request.kind is Kind.OPENING or (opened_in == epoch and peer.time >= latest)
        if not is_followed or request.is_empty or request.truncated or reply.truncated or reply.refused:
            return False
        if reply.child_hashes or reply.key_digests or reply.wants:
            self._running[peer.node_id] = epoch, peer.time
            return False
        return True
