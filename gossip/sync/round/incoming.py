"""Follows the comparisons that peers begin, so that a node notices when it has all entries of a peer.

Equal fingerprints show that, too. But a node that takes writes all the time may never see them.
"""

from gossip.bounded import BoundedDict
from gossip.sync.wire.messages import Kind, Message

MAX_COMPARISONS = 1_000
"""Number of peers whose comparisons are followed at once."""


class IncomingComparisons:
    """The running comparisons that have left nothing out so far. Safe to use from any thread."""

    def __init__(self) -> None:
        self._epochs: BoundedDict[int, int] = BoundedDict(MAX_COMPARISONS)
        """By the peer's node ID: `StalenessGuard.epoch` at the opening."""

    def record(self, request: Message, reply: Message, epoch: int) -> bool:
        """Records an exchange. Returns whether it completes a comparison, so that the peer has no more to send."""
        peer = request.sender.node_id
        is_followed = self._epochs.pop(peer, None) == epoch or request.kind is Kind.OPENING
        if not is_followed or request.is_empty or request.truncated or reply.truncated or reply.refused:
            return False
        if reply.child_hashes or reply.key_digests or reply.wants:
            self._epochs[peer] = epoch
            return False
        return True
