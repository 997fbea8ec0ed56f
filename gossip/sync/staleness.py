"""Keeps deleted keys from returning with a node that was disconnected for too long.

Nodes drop tombstones after `TOMBSTONE_TTL`, and earlier if there are many. A node that was disconnected for longer is
*stale*: it may still have values that the others deleted, and no tombstone is left to correct it. With a TTL of 24 h:

    Monday 20:00     Node B loses its connection.
    Monday 21:00     `old` is deleted at node A.
    Tuesday 10:00    `new` is written at B.
    Tuesday 21:00    A drops the tombstone of `old`.
    Wednesday 00:00  B is connected again. It is stale, so it drops everything but `new`. Then both have the same map.

Each message has its sender's `History` and GC watermark, which `histories.py` compares. A sync is *recent* while peers
must still have the tombstones of all deletes since then: 225 s by default. A *gap* is a longer time without a sync.

Invariants:

- Stale nodes reset: a node is stale if its last sync was before the deletes that a peer remembers, and their entries
  differ. It drops all but its own writes since that sync, and copies the map again. Peers refuse its older entries.
- Only the same map counts: a node that has a map is stale only compared with a peer that has the same
  `History.founded`, which spreads by complete syncs alone. So a node that has never had a map removes nothing from it.
- Gaps end slowly: a sync can't show that a gap hid no deletes, because both nodes may have been cut off. So nodes that
  copy entries from before a gap share that gap. They can still turn out stale for one *grace period* after its end,
  60 s by default. Their new syncs make no peer stale for two grace periods, so none of them makes another stale.

Releases up to 0.11 send a `SyncWindow` instead of a history. It has no gap, and they adopt it without the map.
"""

import logging
import threading
from datetime import datetime, timezone

from gossip.clock import MICROS, UnixMicros
from gossip.store.entries.entry import NEVER
from gossip.store.store import Store
from gossip.sync import compat
from gossip.sync.bootstrap.phases import Bootstrap, Phase
from gossip.sync.histories import NO_GAP, Gap, HistoryRules, Side
from gossip.sync.wire.messages import History, NodeMeta, SyncWindow

log = logging.getLogger("gossipcar.gossip")


def _with_gap(history: History, gap: Gap) -> History:
    return History(history.founded, history.synced, *(() if gap == NO_GAP else gap))


class StalenessGuard:
    """Keeps this node's history, and decides whether this node or a peer is stale. Safe to use from any thread."""

    def __init__(self, store: Store, bootstrap: Bootstrap) -> None:
        self.warning = ""
        """A sentence about the latest time that this node was stale; empty if it never was."""
        self.resets = 0
        """How often this node has dropped its entries. A comparison that began before a reset shows nothing."""
        self._store = store
        self._wall = store.clock.wall
        self._bootstrap = bootstrap
        self._rules = HistoryRules(store.tombstones, store.clock.wall)
        self._lock = threading.Lock()
        self._copy_began = self._wall()
        self._history = History(founded=0, synced=self._copy_began)
        """Its `founded` is 0 until a complete sync in which one of the two nodes has a map."""
        self._own_until: UnixMicros = 0
        """This node's latest timestamp when its last complete sync began."""
        self._reset_by: Side | None = None
        """The peer that last made this node stale, as it was then."""

    # Questions

    @property
    def history(self) -> History:
        """This node's history. A node that has ended its copy without a map has founded one."""
        history = self._history
        if history.founded or self._bootstrap.phase is Phase.COPYING:
            return history
        return history._replace(founded=self._copy_began)

    @property
    def own_until(self) -> UnixMicros:
        """The timestamp up to which this node's own writes are known to have reached the cluster."""
        return min(self._own_until, self._rules.last_sync(self._history))

    def sync_window(self, for_stale_peer: bool = False) -> SyncWindow:
        """Returns this node's history for releases up to 0.11.

        They reset for any peer with a later window, even if it lacks the map or shares their gap. So such a node
        leaves `since` at 0, except in its answer to a peer that it has found stale.
        """
        history, bootstrap = self._history, self._bootstrap
        if not history.founded:
            return SyncWindow(0, 0)
        if for_stale_peer:
            return SyncWindow(history.founded, self._rules.last_sync(history, grace_periods=2))
        has_map, has_gap = bootstrap.is_ready and not bootstrap.incomplete_reason, self._rules.gap_of(history) != NO_GAP
        return SyncWindow(history.founded if has_map and not has_gap else 0, history.synced)

    def stale_since(self, peer: NodeMeta) -> UnixMicros | None:
        """Returns the last sync of a peer that is stale; None if it is not."""
        history = compat.history_of(peer)
        if self._rules.is_recent(self._rules.last_sync(history)) or not (peer.history or history.founded):
            return None
        own, theirs = self._sides(peer)
        if self._reset_by and not own.history.founded and self._wall() < self._copy_began + self._rules.grace_micros:
            own = self._reset_by  # or two nodes that have just reset would give each other their old entries back
        if not compat.resets_for_gc_watermark(peer):
            own = own._replace(gc_watermark=0)
        is_stale = self._rules.is_stale(theirs, own, by_last_sync_alone=not peer.history)
        return self._rules.last_sync(theirs.history) if is_stale else None

    def _is_stale(self, peer: NodeMeta) -> bool:
        return self._rules.is_stale(*self._sides(peer), by_last_sync_alone=not peer.history)

    def _sides(self, peer: NodeMeta) -> tuple[Side, Side]:
        own = self._rules.side(self.history, self._store.tombstones.gc_watermark)
        return own, self._rules.side(compat.history_of(peer), compat.gc_watermark_of(peer).until)

    # Events

    def on_message(self, peer: NodeMeta, brings_copy: bool) -> None:
        """Resets this node if it is stale compared with a message's sender.

        Call it before the message is merged. `brings_copy` says whether it is part of a sync, and has entries.
        """
        if self.history.founded and self._rules.is_recent(self._rules.last_sync(self._history)):
            return  # almost every message takes this path
        with self._lock:
            # After a pause, the peer may only be ahead with its sweep. The fingerprint sweeps here, so ask again.
            if self._is_stale(peer) and self._store.fingerprint() != peer.fingerprint and self._is_stale(peer):
                self._reset(peer)
            if brings_copy and not self.history.founded and not self.stale_since(peer):
                # A copy that makes progress counts as a sync, or a slow one would start again and again.
                own, theirs = self._history._replace(synced=self._wall()), self._sides(peer)[1].history
                starts, ends = zip(self._rules.gap_of(own), self._rules.gap_of(theirs), strict=True)
                self._history = _with_gap(own, self._shared(Gap(min(starts), max(ends)), peer))

    def on_in_sync(self, peer: NodeMeta, started: UnixMicros) -> None:
        """Records a complete sync with a peer. If they had different maps, the history of the older map goes on.

        `started` is this node's latest timestamp when the sync began: the peer got all of its writes up to then.
        """
        with self._lock:
            own, theirs = (side.history for side in self._sides(peer))
            if not (own.founded or theirs.founded):
                return
            founded, wall = min(own.founded or NEVER, theirs.founded or NEVER), self._wall()
            history = History(min(founded, wall), synced=max(wall, self._store.clock.latest))
            if own.founded and not self._rules.is_recent(peer.time):
                # The message has waited, as through a pause of this node. It says nothing of the peer's later deletes.
                gap = self._rules.gap_of(own)
            elif peer.history:
                # Two nodes of one map have just found each other not stale, so each has seen the other's deletes.
                gaps = [self._rules.gap_of(history) for history in (own, theirs) if history.founded == founded]
                gap = Gap(max(gap.start for gap in gaps), min(gap.end for gap in gaps))
            else:
                gap = self._shared(min(self._rules.gap_of(own), self._rules.gap_of(theirs)), peer)
            self._history, self._own_until = _with_gap(history, gap), started

    def _shared(self, gap: Gap, peer: NodeMeta) -> Gap:
        """Returns the form of a gap that this node shares with a peer.

        A release up to 0.11 forgets the gap, and would then make this node stale. So the first grace period is skipped.
        """
        return gap if peer.history else self._rules.without_first_grace_period(gap)

    def _reset(self, peer: NodeMeta) -> None:
        """Drops this node's old entries, and starts a new copy of the map."""
        store, now = self._store, self._wall()
        seconds = (now - self._rules.last_sync(self._history)) / MICROS
        self._bootstrap.restart()  # first, so that no client reads an empty map
        keys_before, self._own_until = store.key_count, self.own_until
        store.maintenance.drop_before(store.clock.latest, self._own_until)
        self._history, self._copy_began, self._reset_by = History(founded=0, synced=now), now, self._sides(peer)[1]
        self.resets += 1

        keys = max(0, keys_before - store.key_count)  # clients may write meanwhile
        cause = (
            f"it was out of sync for {seconds:.0f} s, so it may have missed deletes that the peer "
            f"{peer.node_id:016x} no longer remembers"
        )
        log.warning(
            "dropped the local replica", extra={"keys": keys, "because": cause, "so": "it copies the map again"}
        )
        when = datetime.fromtimestamp(now // MICROS, timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")
        self.warning = (
            f"at {when}, the node dropped {keys} {'key' if keys == 1 else 'keys'} to copy its peers' map, because "
            f"{cause}; see docs/runbook.md#a-pod-has-dropped-its-replica"
        )
