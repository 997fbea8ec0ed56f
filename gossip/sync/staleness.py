"""Keeps deleted keys from returning with a node that was disconnected for too long.

Nodes drop tombstones after `TOMBSTONE_TTL`, and earlier if there are many. A node that was disconnected for longer may
still have values that the others deleted, and no tombstone is left to correct it. Such a node is *stale*.

Nodes recognize it by what each message says about its sender:

- its *sync window*: it knows all deletes from `since` until its last sync, `until`;
- the time up to which it has dropped tombstones.

A node is stale compared with a peer if its last sync was before the deletes that the peer still remembers. But if that
sync was before the peer's whole window, the peer belongs to a younger cluster, which can't tell what was deleted.

An example, with a `TOMBSTONE_TTL` of 24 h:

    Monday 20:00     Node B loses its connection. Its sync window ends.
    Monday 21:00     `old` is deleted at node A.
    Tuesday 10:00    `new` is written at B.
    Tuesday 21:00    A drops the tombstone of `old`.
    Wednesday 00:00  B is connected again. It is stale, so it drops everything but `new`. Then both have the same map.

Rule 1: a stale node drops everything but its own writes since its last sync, before it processes the peer's message.
        Then it copies the peer's map.
Rule 2: from a stale peer, a node accepts only what was written since the peer's last sync.
Rule 3: the window of a new node begins when it starts, because it is empty then. When it meets a node that is not new,
        it takes over that window, because it may get older values from there.
Rule 4: if nodes that are new or were disconnected meet only each other, they may be the whole cluster. Their syncs
        count once they have met no better peer for a minute.
Rule 5: until then, a new node does not say when it synced last. Otherwise a stale node could take new nodes for the
        cluster, and drop entries that nobody else has.
Rule 6: tombstones that a full store sheds count only once they would be five minutes old (`gossip.store.tombstones`).
        Otherwise, a node would drop its whole map for a few seconds without a sync.
"""

import threading
import time
from collections.abc import Callable

from gossip.clock import MICROS
from gossip.store.store import Store
from gossip.sync.bootstrap import Bootstrap
from gossip.sync.wire.messages import SyncWindow

STALE_AFTER = 3 / 4
"""The part of the tombstones' lifetime after which a node is stale. The margin is for clocks that differ, and for
deletes that had not reached every node."""

ALONE_SECONDS = 60.0
"""How long a node without a recent sync looks for a peer that has one."""


class StalenessGuard:
    """This node's sync window. Safe to use from any thread."""

    def __init__(self, store: Store, bootstrap: Bootstrap, now: Callable[[], float] = time.monotonic) -> None:
        self.window = SyncWindow(store.clock.wall(), 0)
        """The time for which this node knows all deletes."""
        self.own_until = 0
        """Peers have this node's own writes up to this time."""
        self._store = store
        self._now = now
        self._bootstrap = bootstrap
        self._lock = threading.Lock()
        self._is_new = True
        """Whether this node has met only new nodes, and Rule 5 applies."""
        self._alone_since: float | None = None
        """When this node first synced with another one to which Rule 4 applies."""
        self._recent_micros = int(STALE_AFTER * store.tombstones.min_lifetime)
        """Every tombstone is kept for longer than this, unless it is shed (Rule 6)."""
        # So none is dropped before the syncs of new nodes count.
        self._alone_seconds = min(ALONE_SECONDS, self._recent_micros / MICROS)

    def announced(self) -> SyncWindow:
        """The window for messages (Rule 5). Read it before the entries of a message, because both may change."""
        is_hidden = self._is_new and not self._was_alone_for_long()
        return self.window._replace(until=0) if is_hidden else self.window

    def on_peer_window(self, theirs: SyncWindow, gc_watermark: int = 0) -> bool:
        """Compares this node with a peer. Returns whether this node was stale and has dropped entries.

        The peer has dropped tombstones up to `gc_watermark`.
        """
        if not self._is_new and self._is_recent(self.window):
            return False  # the usual case, for each message
        with self._lock:
            own, theirs = self.window, self._limit_to_clock(theirs)
            if self._is_behind(theirs, gc_watermark):
                self._bootstrap.restart()  # first, so that no client reads an empty map
                self._store.drop_before(self._store.clock.latest, self.own_until)
                self._join(theirs)
                return True
            if self._is_new and theirs.until:
                self._join(theirs._replace(until=min(own.until or theirs.until, theirs.until)))
            elif self._is_new:  # it may get values from the peer, written after that one started
                self.window = own._replace(until=max(own.until, theirs.since))
            return False

    def _is_recent(self, window: SyncWindow) -> bool:
        """Whether a node with this window is not stale, whatever its peers have forgotten (see `_may_lack_deletes`)."""
        return window.until >= self._store.clock.wall() - self._recent_micros

    def _is_behind(self, theirs: SyncWindow, gc_watermark: int) -> bool:
        """Whether this node is stale. If both nodes lack deletes of each other, only the one that synced earlier is."""
        own, own_forgotten_until = self.window, self._store.tombstones.gc_watermark
        return self._may_lack_deletes(own, theirs, gc_watermark) and (
            own.until < theirs.until or not self._may_lack_deletes(theirs, own, own_forgotten_until)
        )

    def _join(self, window: SyncWindow) -> None:
        self.window, self._is_new, self._alone_since = window, False, None

    def is_stale(self, theirs: SyncWindow, gc_watermark: int = 0) -> bool:
        """Whether a peer with this window is stale. This node has dropped tombstones up to `gc_watermark`."""
        if self._is_recent(theirs):
            return False
        own = self._limit_to_clock(self.window)
        return theirs.until < own.until and self._may_lack_deletes(theirs, own, gc_watermark)

    def on_in_sync(self, theirs: SyncWindow, started: int) -> None:
        """Extends the window after a sync with a peer.

        `started` is the latest timestamp here when the sync began: the peer got all of this node's writes up to then.
        """
        with self._lock:
            wall = self._store.clock.wall()
            staleness = max(0 if self._is_new else self.window.until, min(theirs.until, wall))
            is_long_ago = staleness < wall - self._recent_micros  # see Rule 4
            if is_long_ago and self._alone_since is None:
                self._alone_since = self._now()
            if not is_long_ago or self._was_alone_for_long():
                self._is_new, self._alone_since = False, None
            elif not self._is_new:
                return
            since = min(since for since in (self.window.since, theirs.since, wall) if since)
            self.window = SyncWindow(since, max(wall, self._store.clock.latest))
            self.own_until = started

    def _was_alone_for_long(self) -> bool:
        return self._alone_since is not None and self._now() - self._alone_since >= self._alone_seconds

    def _limit_to_clock(self, window: SyncWindow) -> SyncWindow:
        """Removes the future: a window that ends there comes from a wrong clock, and makes others look stale."""
        now = self._store.clock.wall()
        return window if window.until <= now else window._replace(until=now)

    def _may_lack_deletes(self, one: SyncWindow, other: SyncWindow, gc_watermark: int) -> bool:
        """Whether the first node may have missed deletes that the other one has forgotten."""
        limits = self._store.tombstones
        # A later time comes from a wrong clock.
        gc_watermark = min(gc_watermark, self._store.clock.wall() - limits.min_lifetime)
        complete_since = max(
            other.until - limits.lifetime * STALE_AFTER, gc_watermark + limits.min_lifetime * (1 - STALE_AFTER)
        )
        return 0 < other.since <= one.until < complete_since
