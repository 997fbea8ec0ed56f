"""Warns about stranded nodes (`PeerStatsTable.stranded`), which a list of PEERS has left out."""

import logging

from gossip.sync.peers.membership import Membership

_NAMED = 3
"""The most nodes that the warning names."""

log = logging.getLogger("gossipcar.gossip")


class StrandedNodes:
    """The warning about this node's stranded nodes. One thread calls `check`."""

    def __init__(self, peers: Membership) -> None:
        self._peers = peers
        self.warning = ""
        """A sentence that names the nodes at the latest check, and the remedy; empty if there were none."""

    def check(self) -> None:
        """Updates the warning, and logs it if it has changed. Call this each second."""
        stranded = sorted(self._peers.stats.stranded(self._peers.view().callers), key=lambda stats: stats.node_id)
        warning = ""
        if stranded:
            names = ", ".join(f"{stats.sender.name!a} ({stats.node_id:016x})" for stats in stranded[:_NAMED])
            more = f" and {len(stranded) - _NAMED} more" if len(stranded) > _NAMED else ""
            warning = (
                f"reads at {names}{more} can be stale: that node syncs with this one, but is not among its peers, so "
                "no write waits for it; add its peer port to PEERS on all nodes, or let the Service select its pod"
            )
            if warning != self.warning:
                log.warning("a node is missing from the peers", extra={"problem": warning})
        self.warning = warning
