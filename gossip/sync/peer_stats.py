"""What the peers last said of themselves, for people: `/peers`, the status page and the metrics show it.

It decides nothing. `gossip.sync.membership` says whether a peer is still there.
"""

import threading
from collections.abc import Callable
from typing import NamedTuple

from gossip.address import Address
from gossip.sync.wire.messages import NodeMeta

KEEP_SECONDS = 300.0
"""How long to show the report of a peer from which nothing is heard."""

KEEP_CALLER_SECONDS = 60.0
"""The same for a peer that has only sent requests. Its address is unknown, so no failed request shows that it left."""

MAX_CALLERS = 1_000
"""Peers kept that have only sent requests. Anybody who reaches the peer port can pose as any number of them, so they
have a limit of their own and replace only each other."""


class PeerStats(NamedTuple):
    """What a node last said of itself. All times are on the monotonic clock."""

    node_id: int
    """Identifies the process: a restarted peer is another one."""
    sender: NodeMeta
    last_heard: float
    in_sync: bool
    """Whether it stored the same as this node."""
    since: float
    """The time since when `in_sync` has had its value."""
    address: Address | None = None
    """Where it answered; None while it has only sent requests."""
    round_trip: float | None = None
    """Seconds that the fastest request took in the last exchange that this node began with it."""
    offset: int | None = None
    """Microseconds by which its clock was ahead, measured by that request."""


class PeerStatsTable:
    """The last report of each peer. Safe to use from any thread."""

    def __init__(self, now: Callable[[], float], last_failure: Callable[[Address], float]) -> None:
        """`last_failure` returns when a request to an address last failed; infinity if it is no peer any more."""
        self._now = now
        self._last_failure = last_failure
        self._lock = threading.Lock()
        self._latest: dict[int, PeerStats] = {}
        """By node ID, the last heard at the end."""

    def answered(self, sender: NodeMeta, in_sync: bool, address: Address, round_trip: float, offset: int) -> None:
        """Records an exchange that this node began."""
        with self._lock:
            report = self._update(sender, in_sync)
            for other in [*self._latest.values()]:
                if other.address == address or report.last_heard - other.last_heard > KEEP_SECONDS:
                    del self._latest[other.node_id]
            self._latest[sender.node_id] = report._replace(address=address, round_trip=round_trip, offset=offset)

    def called(self, sender: NodeMeta, in_sync: bool) -> None:
        """Records an exchange that the peer began."""
        with self._lock:
            self._latest[sender.node_id] = self._update(sender, in_sync)
            callers = [report.node_id for report in self._latest.values() if report.address is None]
            if len(callers) > MAX_CALLERS:
                del self._latest[callers[0]]

    def latest(self) -> list[PeerStats]:
        """Returns those of the peers that are probably running, the last heard first."""
        with self._lock:
            reports = [*self._latest.values()]
        return sorted(filter(self._is_current, reports), key=lambda report: report.last_heard, reverse=True)

    def _is_current(self, report: PeerStats) -> bool:
        silence = self._now() - report.last_heard
        if report.address is None:
            return silence <= KEEP_CALLER_SECONDS
        return silence <= KEEP_SECONDS and self._last_failure(report.address) <= report.last_heard

    def _update(self, sender: NodeMeta, in_sync: bool) -> PeerStats:
        now, before = self._now(), self._latest.pop(sender.node_id, None)
        if before is None:
            return PeerStats(sender.node_id, sender, now, in_sync, now)
        since = before.since if before.in_sync == in_sync else now
        if not sender.version:  # most messages don't have it
            sender = sender._replace(name=before.sender.name, version=before.sender.version)
        return before._replace(sender=sender, last_heard=now, in_sync=in_sync, since=since)
