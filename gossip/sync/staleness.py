"""Keeps deleted keys from returning with a node that was disconnected for too long.

Nodes drop tombstones after `TOMBSTONE_TTL`, and earlier if there are many. A node that was disconnected for longer is
stale: it may still have values that the others deleted, and no tombstone is left to correct it.

Nodes detect staleness from the metadata that each message has about its sender: its GC watermark, and its *sync
window*. The sender knows all deletes from the window's `since` until its last sync, `until`. A sync is *recent* if
peers still have the tombstones of all deletes since then. A node is *new* while it has met only nodes that have just
started, like itself.

A node is stale compared with a peer if its last sync was before the deletes that the peer still remembers. But if that
sync was before the peer's whole window, the peer belongs to a younger cluster, which can't tell what was deleted.

An example, with a `TOMBSTONE_TTL` of 24 h:

    Monday 20:00     Node B loses its connection. Its sync window ends.
    Monday 21:00     `old` is deleted at node A.
    Tuesday 10:00    `new` is written at B.
    Tuesday 21:00    A drops the tombstone of `old`.
    Wednesday 00:00  B is connected again. It is stale, so it drops everything but `new`. Then both have the same map.

Invariants:

- Stale nodes reset: a stale node drops all entries but its own writes since its last sync, before it processes the
  peer's message. Then it copies the peer's map.
- Stale entries are refused: from a stale peer, a node accepts only entries written since that peer's last sync.
- Inherited window: the window of a new node begins when the node starts, because its map is empty then. When it meets
  an established node, it adopts that node's window, because it may get older values from there.
- Grace period: new or long-disconnected nodes that meet only each other may be the whole cluster. Their syncs mark them
  as up to date with deletes once they have met no recently synced peer for `GRACE_SECONDS`.
- New nodes announce no sync: during the grace period, a new node doesn't say when it last synced. Otherwise a stale
  node could take new nodes for the cluster, and drop entries that no other node has.
- Shed tombstones count late: a full store may drop young tombstones to make room, but its GC watermark covers them only
  once they would be five minutes old (`gossip.store.retention.tombstones`). Otherwise, a few seconds without a sync
  would make a node drop its whole map.
"""

import threading
from collections.abc import Callable

from gossip.clock import MICROS, MonotonicSeconds, UnixMicros
from gossip.store.store import Store
from gossip.sync.bootstrap.phases import Bootstrap
from gossip.sync.wire.messages import SyncWindow

STALE_AFTER = 3 / 4
"""Fraction of the tombstone lifetime after which a node without a sync is stale. The remainder is a margin for clock
skew, and for deletes that had not reached every node."""

GRACE_SECONDS = 60.0
"""Length of the grace period, in which a new or long-disconnected node looks for a peer with a recent sync."""


class StalenessGuard:
    """Keeps this node's sync window, and decides whether this node or a peer is stale. Safe to use from any thread."""

    def __init__(self, store: Store, bootstrap: Bootstrap, now: Callable[[], MonotonicSeconds]) -> None:
        self.window = SyncWindow(store.clock.wall(), 0)
        """This node's sync window: from its own start, or one adopted from a peer, until its last complete sync."""
        self.own_until: UnixMicros = 0
        """The timestamp up to which this node's own writes are known to have reached a peer."""
        self._store = store
        self._now = now
        self._bootstrap = bootstrap
        self._lock = threading.Lock()
        self._is_new = True
        """Whether this node is new. It then announces its last sync as 0, for up to `GRACE_SECONDS` after its first
        sync, in case a longer-running peer turns up."""
        self._grace_started_at: MonotonicSeconds | None = None
        """Start of the grace period, at the first sync of two new or long-disconnected nodes; None outside it."""
        self._recent_micros = int(STALE_AFTER * store.tombstones.min_lifetime)
        """The age up to which a sync is recent. This holds even if a full store has shed younger tombstones."""
        # The grace period is capped below the tombstones' minimum lifetime. This node's syncs are not announced during
        # the period, so a longer one could make it seem stale.
        self._grace_seconds = min(GRACE_SECONDS, self._recent_micros / MICROS)

    def announced(self) -> SyncWindow:
        """Returns the sync window to send to peers. Its `until` is 0 while this node is new, until the grace period
        ends.

        Call it before reading the entries for a message. Otherwise this node might drop those entries as stale in
        between, and send them with its renewed window, so that the peer would trust them.
        """
        is_hidden = self._is_new and not self._grace_period_is_over()
        return self.window._replace(until=0) if is_hidden else self.window

    def on_peer_window(self, theirs: SyncWindow, gc_watermark: UnixMicros = 0, may_remove: bool = True) -> bool:
        """Returns whether this node is stale compared with a peer that has this sync window and GC watermark.

        If so, drops this node's old entries and restarts the bootstrap. A new node adopts the peer's window. Only a
        peer that `may_remove` entries makes this node stale.
        """
        if not self._is_new and self._is_recent(self.window):
            # Fast path, taken for almost every message: a node with a recent sync is not stale.
            return False
        with self._lock:
            own, theirs = self.window, self._limit_to_clock(theirs)
            if may_remove and self._is_behind(theirs, gc_watermark):
                # Reads are blocked before this node drops its outdated entries, so that no client reads an empty map.
                self._bootstrap.restart()
                self._store.drop_before(self._store.clock.latest, self.own_until)
                self._adopt_window(theirs)
                return True
            if self._is_new and theirs.until:
                self._adopt_window(theirs._replace(until=min(own.until or theirs.until, theirs.until)))
            # Both nodes have just started, so no value from the peer is older than the peer's start (`theirs.since`).
            # Earlier deletes can't affect such values, so this node's window may extend to that time.
            elif self._is_new:
                self.window = own._replace(until=max(own.until, theirs.since))
            return False

    def _is_recent(self, window: SyncWindow) -> bool:
        """Returns whether the last sync of the node with this sync window is recent."""
        return window.until >= self._store.clock.wall() - self._recent_micros

    def _is_behind(self, theirs: SyncWindow, gc_watermark: UnixMicros) -> bool:
        """Returns whether this node is stale compared with a peer that has this sync window and GC watermark.

        If each node may lack deletes of the other, only the node that synced earlier is stale.
        """
        own, own_gc_watermark = self.window, self._store.tombstones.gc_watermark
        return self._may_lack_deletes(own, theirs, gc_watermark) and (
            own.until < theirs.until or not self._may_lack_deletes(theirs, own, own_gc_watermark)
        )

    def _adopt_window(self, window: SyncWindow) -> None:
        self.window, self._is_new, self._grace_started_at = window, False, None

    def is_stale(self, theirs: SyncWindow, gc_watermark: UnixMicros = 0) -> bool:
        """Returns whether a peer with the sync window `theirs` is stale. `gc_watermark` is this node's."""
        if self._is_recent(theirs):
            return False
        own = self._limit_to_clock(self.window)
        return theirs.until < own.until and self._may_lack_deletes(theirs, own, gc_watermark)

    def on_in_sync(self, theirs: SyncWindow, started: UnixMicros) -> None:
        """Extends this node's sync window after a complete sync with a peer whose window is `theirs`.

        `started` is this node's latest timestamp when the sync began: the peer got all of its writes up to then.
        """
        with self._lock:
            wall = self._store.clock.wall()
            last_sync = max(0 if self._is_new else self.window.until, min(theirs.until, wall))
            # If neither node has synced recently, both may have missed deletes. The sync then marks this node as up to
            # date only after it has spent the grace period (`_grace_seconds`) looking for a peer that has.
            is_long_ago = last_sync < wall - self._recent_micros
            if is_long_ago and self._grace_started_at is None:
                self._grace_started_at = self._now()
            if not is_long_ago or self._grace_period_is_over():
                self._is_new, self._grace_started_at = False, None
            elif not self._is_new:
                return
            since = min(since for since in (self.window.since, theirs.since, wall) if since)
            self.window = SyncWindow(since, max(wall, self._store.clock.latest))
            self.own_until = started

    def _grace_period_is_over(self) -> bool:
        return self._grace_started_at is not None and self._now() - self._grace_started_at >= self._grace_seconds

    def _limit_to_clock(self, window: SyncWindow) -> SyncWindow:
        """Returns a sync window with its end capped at this node's wall clock. An end in the future comes from a wrong
        clock, and would make other nodes seem stale."""
        now = self._store.clock.wall()
        return window if window.until <= now else window._replace(until=now)

    def _may_lack_deletes(self, one: SyncWindow, other: SyncWindow, gc_watermark: UnixMicros) -> bool:
        """Returns whether the node with the sync window `one` may have missed deletes whose tombstones the node with
        the window `other` has dropped. `gc_watermark` is that of the other node."""
        tombstones = self._store.tombstones
        # No tombstone is dropped before its minimum lifetime, so a peer's GC watermark beyond that age limit comes from
        # a wrong clock.
        gc_watermark = min(gc_watermark, self._store.clock.wall() - tombstones.min_lifetime)
        complete_since = max(
            other.until - tombstones.lifetime * STALE_AFTER, gc_watermark + tombstones.min_lifetime * (1 - STALE_AFTER)
        )
        return 0 < other.since <= one.until < complete_since
