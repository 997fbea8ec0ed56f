"""Warns if only this node has the map, and a successor may need longer than STOP_SECONDS to copy it."""

import logging
import math

from gossip.clock import MonotonicSeconds
from gossip.config.settings import MAX_STOP_SECONDS
from gossip.context import Context
from gossip.store.store import Store
from gossip.sync.peers.peer_stats import PeerStatsTable

_SECONDS_PER_ENTRY = 60e-6
"""From docs/operate/performance.md#copying-the-map. Values with TTLs are the slower case, and sessions have them."""
_SECONDS_PER_BYTE = 25e-9
_REPLACEMENT_SECONDS = 60
"""How long a peer's replacement may take to start. Two healthy pods must get no warning when one is drained."""

log = logging.getLogger("gossipcar.limits")


def estimate_copy_seconds(entries: int, total_bytes: int, cores: float | None) -> float:
    """Returns roughly how long a new node with a CPU limit of `cores` copies a map. It can use only one core."""
    return (entries * _SECONDS_PER_ENTRY + total_bytes * _SECONDS_PER_BYTE) / min(cores or 1, 1)


class CopyTime:
    """The warning about the time that a successor needs. One thread calls `check`."""

    def __init__(self, context: Context, store: Store, peers: PeerStatsTable) -> None:
        self._context, self._store, self._peers = context, store, peers
        self._alone_since: MonotonicSeconds = -math.inf
        self.warning = ""
        """A sentence with the estimate at the latest check, and the remedies; empty if the map was not at risk."""

    def check(self, is_ready: bool) -> None:
        """Updates the warning, and logs when it begins. Call this each second."""
        context, store = self._context, self._store
        if not context.settings.wait_for_successor:
            return
        if any(peer.sender.has_map and not peer.sender.leaving for peer in self._peers.latest()):
            self._alone_since = context.now()
        seconds = math.ceil(estimate_copy_seconds(store.entries, store.total_bytes, context.cpu_limit.cores))
        is_alone = context.now() - self._alone_since > _REPLACEMENT_SECONDS + seconds
        has_map = is_ready and store.key_count > 0
        warning = self._describe(seconds) if is_alone and has_map and seconds > context.settings.stop_seconds else ""
        if warning and not self.warning:
            log.warning("a successor may not copy the map in time", extra={"problem": warning})
        self.warning = warning

    def _describe(self, seconds: int) -> str:
        remedies, limit = ["run a second pod"], ""
        advised = 2 * seconds + 25  # the map may grow, and the successor's pod has to start first
        if advised <= MAX_STOP_SECONDS:
            remedies.append(f"set STOP_SECONDS={advised} and terminationGracePeriodSeconds: {advised + 5}")
        if (cores := self._context.cpu_limit.cores) and cores < 1:
            limit = f" with a CPU limit of {cores * 1000:.0f}m"
            remedies.append("raise the CPU limit")
        return (
            f"only this node has the map, and a successor may need {seconds} s to copy it{limit}, but STOP_SECONDS is "
            f"{self._context.settings.stop_seconds:g}, so a drain can lose keys: {', or '.join(remedies)}"
        )
