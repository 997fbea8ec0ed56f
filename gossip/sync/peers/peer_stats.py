"""The latest metadata and measurements of each peer, which `/peers`, the status page and the metrics display.

This module decides whether a peer is shown as in sync. Equal root hashes can't tell, because healthy nodes always
differ by the writes that are on their way. So it goes by the syncs that this node begins, as the alert
GossipcarNotAgreeing does: one has *succeeded* if it left out no difference that it found.

Invariant: the stats are for display only. `gossip.sync.peers.membership` decides which peers get traffic.
"""

import math
import threading
from collections.abc import Callable, Collection
from enum import Enum
from typing import NamedTuple

from gossip.clock import MonotonicSeconds
from gossip.parsing.address import Address
from gossip.sync.peers.name_log import NameLog
from gossip.sync.wire.messages import NodeMeta

KEEP_SECONDS = 300.0
"""How long a peer's stats are displayed after the last sync with it. Those of a failing peer are kept longer."""

KEEP_INBOUND_ONLY_SECONDS = 60.0
"""How long stats are displayed for a peer that has sent requests, but never answered one. The time is short, because
the peer's address is unknown, so no failed request can show that it has left."""

KEEP_BRIEF_CALLER_SECONDS = 5.0
"""How long stats are displayed for an unknown node that has called only briefly, as before a crash."""

MAX_INBOUND_ONLY = 1_000
"""Limit on the peers with stats that have sent requests, but never answered one. Any client of the peer port can pose
as many such peers, so they have their own limit and evict only each other."""

LASTING_SECONDS = 10.0
"""A difference is lasting if syncs that were this far apart have not succeeded, nor has any between them. Time
alone doesn't make it so, because the next sync with a peer of a large cluster may be minutes away."""

STRANDED_SECONDS = 3.0
"""How long a node must have sent requests without being a peer, before it is reported. A joining node takes less."""


class SyncState(Enum):
    """Whether a peer is in sync with this node. The values appear in `/peers`."""

    IN_SYNC = "in sync"
    """The latest sync succeeded."""
    DIFFERENT = "different"
    """The difference is lasting. This is the only state that is a problem."""
    UNKNOWN = "unknown"
    """There was no sync yet, or none since a bulk load, or the difference is not lasting yet."""
    STARTING = "starting"
    LEAVING = "leaving"


class Streak(NamedTuple):
    """The latest syncs with a peer that all succeeded, or all didn't."""

    succeeded: bool
    first: MonotonicSeconds
    last: MonotonicSeconds


class PeerStats(NamedTuple):
    """A peer's latest metadata, and this node's measurements of it. `last_heard` and `since` are on the monotonic
    clock."""

    node_id: int
    """ID of the peer's process. A restarted peer has a new ID, and so separate stats."""
    sender: NodeMeta
    last_heard: float
    in_sync: bool
    """Whether the peer stored the same entries as this node in their last sync."""
    since: float
    """When `in_sync` last changed, or when the peer was first heard from, in monotonic seconds."""
    address: Address | None = None
    """The address at which the peer answered; None if it has only sent requests."""
    round_trip: float | None = None
    """Round-trip time in seconds of the fastest request in the last sync that this node began with the peer."""
    offset: int | None = None
    """Microseconds by which the peer's clock was ahead of this node's, measured in the last sync that this node
    began."""
    streak: Streak | None = None
    """None before the first sync that this node began with the peer, after `stayed_silent` and `forget_successes`."""
    uncalled_since: MonotonicSeconds | None = None
    """Since when the node has sent requests although it is not known to be a peer; None if it is known."""

    @property
    def sync_state(self) -> SyncState:
        """Whether the peer is in sync, apart from writes that are on their way."""
        if self.sender.leaving:
            return SyncState.LEAVING
        if self.sender.starting or self.sender.joining:
            return SyncState.STARTING
        if self.streak is None:
            return SyncState.UNKNOWN
        if self.streak.succeeded:
            return SyncState.IN_SYNC
        return SyncState.DIFFERENT if self.streak.last - self.streak.first >= LASTING_SECONDS else SyncState.UNKNOWN


class PeerStatsTable:
    """The latest `PeerStats` of each peer. Safe to use from any thread."""

    def __init__(self, now: Callable[[], float], last_failure: Callable[[Address], float]) -> None:
        """`last_failure` returns the monotonic time of the last failed request to an address; 0 if none has failed
        since its last answer, and infinity if the address is no longer a peer's."""
        self._now = now
        self._last_failure = last_failure
        self.name_log = NameLog(now)
        self._lock = threading.Lock()
        self._latest: dict[int, PeerStats] = {}
        """Stats by node ID, ordered from the least to the most recently heard peer."""

    def answered(self, sender: NodeMeta, in_sync: bool, address: Address, round_trip: float, offset: int) -> None:
        """Records a sync that this node began. Drops expired records of peers, and the record of an earlier
        process at the address.

        `in_sync` says whether both nodes had the same entries, `round_trip` is in seconds, and `offset` is the
        microseconds by which the peer's clock is ahead.
        """
        self.name_log.note(sender)
        with self._lock:
            stats = self._update(sender, in_sync)
            for other in [*self._latest.values()]:
                is_expired = stats.last_heard - other.last_heard > KEEP_SECONDS and not self._is_failing(other)
                if other.address == address or is_expired:
                    del self._latest[other.node_id]
            self._latest[sender.node_id] = stats._replace(
                address=address, round_trip=round_trip, offset=offset, uncalled_since=None
            )

    def synced(self, address: Address, succeeded: bool) -> None:
        """Records whether a sync that this node began has succeeded. Does nothing if no peer has `answered` at the
        address."""
        with self._lock:
            now = self._now()
            if stats := self._at(address):
                # A peer that is still copying the map is expected to differ, so that time doesn't count.
                streak = None if stats.sender.starting else stats.streak
                first = streak.first if streak and streak.succeeded == succeeded else now
                self._latest[stats.node_id] = stats._replace(streak=Streak(succeeded, first, now))

    def stayed_silent(self, address: Address) -> None:
        """Records that a peer has not answered between two failed requests, and makes its state unknown.

        The peer is shown as failing meanwhile. Its silence is no difference, because the first sync after a pause or a
        partition usually succeeds.
        """
        with self._lock:
            if stats := self._at(address):
                self._latest[stats.node_id] = stats._replace(streak=None)

    def forget_successes(self) -> None:
        """Makes the state of the peers that are in sync unknown, until the next sync with each."""
        with self._lock:
            for stats in [*self._latest.values()]:
                if stats.streak and stats.streak.succeeded:
                    self._latest[stats.node_id] = stats._replace(streak=None)

    def called(self, sender: NodeMeta, in_sync: bool) -> None:
        """Records a sync that a peer began with this node."""
        self.name_log.note(sender)
        with self._lock:
            stats = self._update(sender, in_sync)
            if stats.uncalled_since is None and (not stats.address or self._last_failure(stats.address) == math.inf):
                stats = stats._replace(uncalled_since=stats.last_heard)
            self._latest[sender.node_id] = stats
            inbound_only = [stats.node_id for stats in self._latest.values() if stats.address is None]
            if len(inbound_only) > MAX_INBOUND_ONLY:
                del self._latest[inbound_only[0]]

    def latest(self) -> list[PeerStats]:
        """Returns the stats of the peers that are probably running, the most recently heard peer first."""
        return [stats for stats in self.all() if self._is_current(stats)]

    def all(self) -> list[PeerStats]:
        """Returns all stats, also those of failing and former peers, the most recently heard peer first."""
        with self._lock:
            return sorted(self._latest.values(), key=lambda stats: stats.last_heard, reverse=True)

    def is_unknown_caller(self, stats: PeerStats) -> bool:
        """Returns whether a node that is no peer still seems to run: it has just called, or keeps calling."""
        if stats.address is not None or stats.uncalled_since is None:
            return False
        keeps_calling = stats.last_heard - stats.uncalled_since > STRANDED_SECONDS and not stats.sender.leaving
        return keeps_calling or self._now() - stats.last_heard <= KEEP_BRIEF_CALLER_SECONDS

    def stranded(self, peers: Collection[int | Address]) -> list[PeerStats]:
        """Returns the *stranded* nodes: they keep syncing with this node, but get no pushes, because they are none of
        its `peers`. A peer is given by its node ID, or by its address if the ID is unknown. Call this each second:
        it also notes which callers are peers, so that none of them is reported after it has crashed."""
        with self._lock:
            for stats in [*self._latest.values()]:
                if stats.uncalled_since is not None and stats.node_id in peers:
                    self._latest[stats.node_id] = stats._replace(uncalled_since=None)
            latest: dict[int | Address, PeerStats] = {stats.node_id: stats for stats in self._latest.values()}
        # An unknown caller may be a peer that has restarted with a new ID. So each peer must have been heard since.
        checked = min((latest[peer].last_heard if peer in latest else -math.inf for peer in peers), default=math.inf)
        return [
            stats
            for stats in latest.values()
            if stats.uncalled_since is not None
            and stats.uncalled_since < min(checked, stats.last_heard - STRANDED_SECONDS)
            and self._now() - stats.last_heard <= KEEP_INBOUND_ONLY_SECONDS
            and stats.sync_state not in (SyncState.STARTING, SyncState.LEAVING)
        ]

    def _at(self, address: Address) -> PeerStats | None:
        return next((stats for stats in self._latest.values() if stats.address == address), None)

    def _is_failing(self, stats: PeerStats) -> bool:
        """Returns whether the node's address is still a peer's, but doesn't answer."""
        return stats.address is not None and 0 < self._last_failure(stats.address) < math.inf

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
        # Not each message carries the sender's name and version, so the earlier values are kept.
        if not sender.version:
            sender = sender._replace(name=before.sender.name, version=before.sender.version)
        return before._replace(sender=sender, last_heard=now, in_sync=in_sync, since=since)
