"""Whether a new node holds what its cluster holds. Until then it must not answer reads.

A node starts with an empty map. An application that read from it would believe that no key exists. The node has copied
the map as soon as one of these is true:

1. The node is in sync with a peer whose own first sync is over. Either of them may have begun the exchange. It doesn't
   matter whether discovery has found all peers, because this one has what the cluster has.
2. No peer has anything more to give. So the nodes of a new cluster don't wait for each other. But discovery must be
   sure that there are no other peers. A peer has nothing more to give if one of these is true:
   - It is not running, or it belongs to another cluster.
   - An exchange with it brought nothing.
   - Its own first sync goes on, and this node has everything from it.
3. The map has not grown for too long. An incomplete map is better than a Deployment that never comes up.

While the map grows, there is no limit of time.

**A write that `wait=all` confirmed must be there when the node answers reads.** But a write can be confirmed without
this node while it copies the map. So after that, it joins its peers: it tells them that it is there, and they answer.
From then on, their writes wait for it. Then it compares maps with one of them once more, which brings the earlier
writes.

A node that was paused may have missed such writes, too. So it *holds* reads while it catches up, for at most
`CATCH_UP_SECONDS`, and then serves what it has. It stays ready meanwhile, for its probe and for its peers. So the ports
for clients ask `serves_reads`, `read_delay_reason` and `wait`, and all others ask `is_ready` and `not_ready_reason`.
"""

import logging
import math
import threading
import time
from collections.abc import Callable, Collection, Sequence
from typing import Any

from gossip.address import Address
from gossip.bounded import BoundedDict
from gossip.sync.discovery import Discovery
from gossip.sync.membership import ENOUGH_PEERS, Membership
from gossip.sync.wire.messages import MESSAGE_BUDGET, NodeMeta, State, SyncResult

PATIENCE_SECONDS = 40.0
"""How long to wait for a peer that has sent entries, but now sends hardly anything. Kubernetes takes 30 s to restart a
node that hangs."""
ANSWER_SECONDS = 10.0
"""How long to wait for the first answer of any peer. If discovery doubts the addresses for longer, the node waits for
as long. But peers that refuse connections don't get more than this time."""
SILENT_SECONDS = 5.0
"""How long to wait for silent addresses, once all others have answered that they are new, too. A network policy may let
new pods through to each other at once, but to older pods much later. During a rollout, there are usually more old pods
than new ones. So this short time applies only if there are at least as many new nodes as silent addresses."""
JOIN_SECONDS = 10.0
"""How long joining may take. It usually takes some milliseconds, or five seconds if a peer hangs."""
PROGRESS_BYTES = MESSAGE_BUDGET
"""By how much the map must grow within `PATIENCE_SECONDS`: by one full message. A peer that has more to send fills its
messages. So one that sends a key now and then can't keep this node waiting."""

REQUEST_SECONDS = 4.0
"""How long a client's request waits. `gossip.client` times out after 5 s, most other clients later. A response that
says what is missing helps more than a timeout."""

CATCH_UP_SECONDS = 2.0
"""How long reads are held after a pause at most. It is below `REQUEST_SECONDS`, so that none of them fails."""

HOLD_BACKOFF_SECONDS = 10.0
"""How long no reads are held after a catch-up has timed out. An overloaded node would otherwise hold most of them."""

REPORT_SECONDS = 2.0
"""After this time, the log says what the node waits for."""

PAUSE_SECONDS = 0.02
"""The time between the first attempts, one for each peer. Also how often to ask whether discovery has found any."""
_CHECK_SECONDS = 0.1
"""How often a waiting request checks whether too much time has passed."""

log = logging.getLogger("gossipcar.gossip")


class Bootstrap:
    """The state of a node's first sync. Safe to use from any thread."""

    def __init__(
        self,
        peers: Membership,
        discoveries: Sequence[Discovery] = (),
        now: Callable[[], float] = time.monotonic,
        on_copied: Callable[[], object] = lambda: None,
    ) -> None:
        """`on_copied` is called once the map is copied, before anybody reads it. It may be called several times."""
        self.serves_reads = False
        """Whether reads could be served at the last check. A plain attribute, because it is read for each request."""
        self.holds = 0
        """How often reads were held after a pause. It identifies the latest hold."""
        self._held_until: float | None = None
        """When the current hold times out; None without one."""
        self._backoff_until = -math.inf
        self._changed = threading.Condition()
        """Held to change `serves_reads` and what it depends on."""
        self._peers = peers
        self._discoveries = discoveries
        self._now = now
        self._on_copied = on_copied
        self.round_is_due = threading.Event()
        """Set to begin the next gossip round without a pause."""
        self.cached_requests: list[BoundedDict[Any, Any]] = []
        """What the client port remembers of requests. Those that it knows would not wait for another first sync."""
        self._begin()
        self.read_delay_reason()  # a node without peers need not wait

    def restart(self) -> None:
        """Begins again, because this node was stale and must copy the map once more."""
        self._begin()
        self._clear_cached_requests()
        self.round_is_due.set()

    def _clear_cached_requests(self) -> None:
        for requests in self.cached_requests:
            requests.clear()

    def hold_reads(self) -> int:
        """Makes reads wait after a pause, until `release_reads` or for `CATCH_UP_SECONDS`. Returns the hold's ID."""
        with self._changed:
            self.holds += 1
            if self._now() >= self._backoff_until:
                self._held_until = self._now() + CATCH_UP_SECONDS
                self._update()
                self._clear_cached_requests()
            return self.holds

    def release_reads(self, hold: int) -> None:
        """Ends a hold, unless there was another pause since it began."""
        with self._changed:
            if hold == self.holds:
                self._held_until = None
                self._update()

    def _update(self) -> None:
        """Sets `serves_reads`, and wakes waiting requests. Call it with the lock."""
        self.serves_reads = self._is_ready and self._held_until is None
        self._changed.notify_all()

    def _begin(self) -> None:
        self._began = self._last_progress = self._now()
        self._next_progress = 0
        """The size of the map that counts as the next progress."""
        self._drained: set[Address] = set()
        """The peers that have nothing more to give, though their own first sync is not over."""
        self._has_met_peer = False
        """Whether another node of the cluster has answered."""
        self._has_met_complete_peer = False
        """Whether this node has what a peer has whose own first sync is over."""
        self._joins_until = math.inf
        """Until when this node may join its peers, after it has copied the map."""
        self._joined: set[Address] = set()
        """The peers that know that this node is there."""
        self._must_compare = False
        """Whether a peer has learned it since this node last compared maps."""
        self._reported: str | None = None
        """What the log says that this node waits for."""
        self._gave_up: str | None = None
        """What this node still lacked when it had waited for too long."""
        with self._changed:
            self._is_ready = False
            self._update()

    @property
    def is_ready(self) -> bool:
        """Whether the first sync was over at the last check, even if reads are held after a pause."""
        return self.serves_reads or self._is_ready

    def read_delay_reason(self) -> str | None:
        """Returns what reads wait for, as a sentence for people; None if they can be served."""
        if self.serves_reads:
            return None
        if reason := self.not_ready_reason():
            return reason
        with self._changed:
            if self._held_until is not None and self._now() >= self._held_until:
                self._backoff_until = self._held_until + HOLD_BACKOFF_SECONDS
                self._held_until = None
                self._update()
            return None if self._held_until is None else "this node was paused, and is catching up with its peers"

    def not_ready_reason(self) -> str | None:
        """Returns what the first sync waits for, as a sentence for people; None once it is over."""
        if self.is_ready:
            return None
        if not self.has_copied:
            if reason := self._may_lack():
                return reason
            self._on_copied()
            self._joins_until = self._now() + JOIN_SECONDS
        if self._now() < self._joins_until and (self._must_compare or self._unaware()):
            return "this node has copied the map, and is joining its peers"
        with self._changed:
            self._is_ready = True
            self._update()
        return None

    @property
    def has_copied(self) -> bool:
        """Whether this node has copied the map, so that it joins its peers or has joined them."""
        return self._joins_until < math.inf

    def _may_lack(self) -> str | None:
        """Returns why there may be more to copy, or None if all has been done."""
        if self._has_met_complete_peer:
            return None
        idle_seconds = self._now() - self._last_progress
        patience = self._search_seconds(self._anybody_answers())
        if candidates := self._candidates():  # after asking discovery, because it may just find the last one
            if self._has_met_peer and all(self._peers[address].state is State.UNREACHABLE for address in candidates):
                # This node and those that have nothing to give are new. See `SILENT_SECONDS`.
                may_be_blocked = len(candidates) > len(self._drained) + 1
                patience = PATIENCE_SECONDS if may_be_blocked else SILENT_SECONDS
                reason = "nobody answers at some of the known addresses, but a node there may have the map"
            elif self._has_met_peer:
                patience, reason = PATIENCE_SECONDS, "this node is still copying the map from its peers"
                if not self._next_progress:
                    reason = "this node is asking its peers for the map"
            else:
                # Even if DNS lists this node, a network policy may not let it through to its peers yet.
                patience = max(ANSWER_SECONDS, self._search_seconds(False))
                reason = "this node needs a copy of the map, but its peers have not answered yet"
        elif known := self._peers.known():
            refusing = sum(self._peers[address].state is State.DEAD for address in known)
            if refusing > len(self._drained):
                # Their pods may be starting, or a network policy refuses connections until it knows this pod.
                patience = max(patience, min(ANSWER_SECONDS, self._search_seconds(False)))
            reason = "this node is looking for peers, because none runs at the known addresses, which may be outdated"
        else:
            reason = "this node has just started and is still looking for peers"
        if idle_seconds < patience:
            return reason
        self._gave_up = reason if patience else None
        return None

    def report(self) -> None:
        """Logs what the node waits for if it takes long, and how the wait ended."""
        missing = self.not_ready_reason()
        if missing == self._reported or (missing and self._now() - self._began < REPORT_SECONDS):
            return
        if missing:
            log.info("not ready yet", extra={"because": missing})
        elif self._gave_up:
            log.warning("ready, but the map may be incomplete", extra={"because": self._gave_up})
        else:
            log.info("ready")
        self._reported = missing

    def is_searching(self) -> bool:
        """Whether no node of the cluster has answered yet at any known address, not even this one."""
        return not self.is_ready and not self._anybody_answers()

    def wait(self) -> str | None:
        """Waits until reads can be served, for at most `REQUEST_SECONDS`. Returns what the first sync lacks."""
        deadline = time.monotonic() + REQUEST_SECONDS
        while (missing := self.read_delay_reason()) and (left := deadline - time.monotonic()) > 0:
            with self._changed:
                self._changed.wait_for(lambda: self.serves_reads, min(left, _CHECK_SECONDS))
        return missing and self.not_ready_reason()  # a hold only delays a read, also if another pause has prolonged it

    def next_peer(self) -> Address | None:
        """Returns the peer to try next: one with few failures that may have something to give."""
        if self.not_ready_reason() is None:
            return None
        if self.has_copied:
            return next((address for address in self._peers.best_first() if address in self._joined), None)
        return next(iter(self._candidates()), None)

    def pause(self) -> float | None:
        """Returns the seconds until the next attempt, or None for the usual gossip interval."""
        if self.not_ready_reason() is None:
            return None
        address = self.next_peer()
        is_first_try = not (self._peers.is_suspect(address) if address else self._peers.known())
        return PAUSE_SECONDS if is_first_try else None

    def on_entries(self, peer: NodeMeta, size: int) -> bool:
        """Records that a peer has sent entries. Returns whether the map, which now has this size in bytes, has grown
        enough since the last progress."""
        self._has_met_peer = True
        if self.is_ready or size < self._next_progress:
            return False
        self._last_progress = self._now()
        self._next_progress = size + PROGRESS_BYTES
        if not peer.starting:
            self._drained.clear()  # other new nodes copy the map, too, and may soon be the only ones that have it
        return True

    def on_exchange(self, address: Address, result: SyncResult) -> None:
        """Records an exchange that did not fail."""
        self._has_met_peer = True
        has_everything = result.in_sync or result.complete
        is_complete = has_everything and result.peer is not None and not result.peer.starting
        if is_complete or (has_everything and not self._has_met_complete_peer):
            self._must_compare = False
        if is_complete:
            self._has_met_complete_peer = True
        elif has_everything or not result.merged.applied:
            self._drained.add(address)

    def on_message(self, peer: NodeMeta, in_sync: bool) -> None:
        """Records a message from a peer, after its entries were merged.

        A peer that joins says to earlier releases that it is no longer starting, but its first sync goes on.
        """
        if in_sync and not (peer.starting or peer.joining):
            self._has_met_complete_peer = True

    def peers_to_join(self) -> list[Address]:
        """Returns the peers that must learn that this node is there, once it has copied the map."""
        return self._unaware() if self.not_ready_reason() and self.has_copied else []

    def on_joined(self, peers: Collection[Address]) -> None:
        """Records that these peers know that this node is there."""
        self._joined.update(peers)
        self._must_compare |= bool(peers)

    def _unaware(self) -> list[Address]:
        unaware = [address for address in self._peers.awaited().values() if address not in self._joined]
        return unaware[: max(0, ENOUGH_PEERS - len(self._joined))]

    def _search_seconds(self, anybody_answers: bool) -> float:
        return max((found.search_seconds(anybody_answers) for found in self._discoveries), default=0.0)

    def _anybody_answers(self) -> bool:
        return self._has_met_peer or self._peers.includes_self()

    def _candidates(self) -> list[Address]:
        """Returns the peers that may have something to give, the best first."""
        return [
            address
            for address in self._peers.best_first()
            if address not in self._drained and not self._peers[address].is_gone
        ]
