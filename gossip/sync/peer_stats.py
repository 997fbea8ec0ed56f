"""The latest metadata and measurements of each peer, which `/peers`, the status page and the metrics display.

Invariant: the stats are for display only. `gossip.sync.membership` decides which peers get traffic.
"""

import threading
from collections.abc import Callable
from typing import NamedTuple

from gossip.address import Address
from gossip.sync.wire.messages import NodeMeta

KEEP_SECONDS = 300.0
"""How long a peer's stats are displayed after the last exchange with it."""

KEEP_INBOUND_ONLY_SECONDS = 60.0
"""How long stats are displayed for a peer that has sent requests, but never answered one. The time is short, because
the peer's address is unknown, so no failed request can show that it has left."""

MAX_INBOUND_ONLY = 1_000
"""Limit on the peers with stats that have sent requests, but never answered one. Any client of the peer port can pose
as many such peers, so they have their own limit and evict only each other."""


class PeerStats(NamedTuple):
    """A peer's latest metadata, and this node's measurements of it. `last_heard` and `since` are on the monotonic
    clock."""

    node_id: int
    """ID of the peer's process. A restarted peer has a new ID, and so separate stats."""
    sender: NodeMeta
    last_heard: float
    in_sync: bool
    """Whether the peer stored the same entries as this node in their last exchange."""
    since: float
    """When `in_sync` last changed, or when the peer was first heard from, in monotonic seconds."""
    address: Address | None = None
    """The address at which the peer answered; None if it has only sent requests."""
    round_trip: float | None = None
    """Round-trip time in seconds of the fastest request in the last exchange that this node began with the peer."""
    offset: int | None = None
    """Microseconds by which the peer's clock was ahead of this node's, measured in the last exchange that this node
    began."""


class PeerStatsTable:
    """The latest `PeerStats` of each peer. Safe to use from any thread."""

    def __init__(self, now: Callable[[], float], last_failure: Callable[[Address], float]) -> None:
        """`last_failure` returns the monotonic time of the last failed request to an address; infinity if the address
        is no longer a peer's."""
        self._now = now
        self._last_failure = last_failure
        self._lock = threading.Lock()
        self._latest: dict[int, PeerStats] = {}
        """Stats by node ID, ordered from the least to the most recently heard peer."""

    def answered(self, sender: NodeMeta, in_sync: bool, address: Address, round_trip: float, offset: int) -> None:
        """Records an exchange that this node began. Drops expired records of peers, and the record of an earlier
        process at the address.

        `in_sync` says whether both nodes had the same entries, `round_trip` is in seconds, and `offset` is the
        microseconds by which the peer's clock is ahead.
        """
        with self._lock:
            stats = self._update(sender, in_sync)
            for other in [*self._latest.values()]:
                if other.address == address or stats.last_heard - other.last_heard > KEEP_SECONDS:
                    del self._latest[other.node_id]
            self._latest[sender.node_id] = stats._replace(address=address, round_trip=round_trip, offset=offset)

    def called(self, sender: NodeMeta, in_sync: bool) -> None:
        """Records an exchange that a peer began with this node."""
        with self._lock:
            self._latest[sender.node_id] = self._update(sender, in_sync)
            inbound_only = [stats.node_id for stats in self._latest.values() if stats.address is None]
            if len(inbound_only) > MAX_INBOUND_ONLY:
                del self._latest[inbound_only[0]]

    def latest(self) -> list[PeerStats]:
        """Returns the stats of the peers that are probably running, the most recently heard peer first."""
        with self._lock:
            all_stats = [*self._latest.values()]
        return sorted(filter(self._is_current, all_stats), key=lambda stats: stats.last_heard, reverse=True)

    def _is_current(self, stats: PeerStats) -> bool:
        silence = self._now() - stats.last_heard
        if stats.address is None:
            return silence <= KEEP_INBOUND_ONLY_SECONDS
        return silence <= KEEP_SECONDS and self._last_failure(stats.address) <= stats.last_heard

    def _update(self, sender: NodeMeta, in_sync: bool) -> PeerStats:
        """Pops a peer's stats from `_latest`, and returns them with the current time, the `sender` metadata and
        `in_sync` (whether its map equals this node's). The caller inserts them again, as the most recently heard
        peer."""
        now, before = self._now(), self._latest.pop(sender.node_id, None)
        if before is None:
            return PeerStats(node_id=sender.node_id, sender=sender, last_heard=now, in_sync=in_sync, since=now)
        since = before.since if before.in_sync == in_sync else now
        # Only the first message of a Merkle tree comparison carries the sender's name and version, so the earlier
        # values are kept.
        if not sender.version:
            sender = sender._replace(name=before.sender.name, version=before.sender.version)
        return before._replace(sender=sender, last_heard=now, in_sync=in_sync, since=since)
