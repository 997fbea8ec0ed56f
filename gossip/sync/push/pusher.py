"""Pushes the writes that don't wait for acks, and pub/sub publications, over the broadcast tree. Relays peers' pushes.

Invariants:

- Best effort: pushing makes replication fast, not safe. So every queue is bounded; a push that doesn't fit is dropped
  and counted, and anti-entropy repairs it.
- Batching: a short burst goes at once, and a lasting load in batches (`gossip.pacing`). Bursts need a direct push to
  each peer, because relays would reorder them.
- Publication order: no peer gets a publication before the earlier writes of this node. The connection to a peer is
  FIFO, but two broadcasts take different paths through the cluster. So the writes that may still be on their way travel
  in the same message as the publication, or, if they are too many, go straight to each peer before the publication is
  sent.
- Deferred acks: the pushes in flight never reach their limits without one whose ack `Links` reads at once.
"""

import math
import threading
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from gossip.clock import MonotonicSeconds
from gossip.pacing import Pacer
from gossip.pubsub.bridge import Bridge
from gossip.store.outbox import BATCH_KEYS, BULK_KEYS, GROUP_KEYS
from gossip.store.store import Store
from gossip.sync.peers.member import Member
from gossip.sync.peers.peer_client import PeerClient
from gossip.sync.peers.silence import SILENCE_SECONDS
from gossip.sync.push.broadcast import Broadcaster, Delivery
from gossip.sync.push.group_commit import GroupCommit
from gossip.sync.push.links import MAX_LINKS, Links
from gossip.sync.wire.codec import entries_bytes
from gossip.sync.wire.messages import MESSAGE_BUDGET, NO_RELAY, Message


class Pace(NamedTuple):
    """The pause after a push, and the push's cost (`gossip.pacing`).

    The tokens take longer to refill than the pause lasts, so that a lasting load gets no bursts.
    """

    pause_seconds: float
    tokens: int


ONE_KEY = Pace(0.02, tokens=1)
SEVERAL_KEYS = Pace(0.04, tokens=2)
BULK_LOAD = Pace(0.0, tokens=2)
PUBLICATIONS = Pace(0.01, tokens=2)
"""Each batch of publications occupies one of a few internal keys for a while. A faster pace would use them all up."""

FIRST_WRITE_SECONDS = 0.001
"""Seconds by which a first write waits for the rest of its request, in two cases. A request that wakes the replicator
early needs the time to claim the key of a write that waits for acks, or the value would be sent twice. And where relays
rule bursts out, the next writes would wait for a whole pause."""

ALONE_PAUSE = 0.1
"""Seconds between two checks for writes to push while there are no peers. Each takes the GIL from the clients."""

FAILING_PEER_SECONDS = 0.3
"""Seconds that a peer whose latest request has failed gets to ack a small push. A peer that hangs then doesn't hold up
the pushes to other peers again after each backoff."""

RETRY_PAUSE = 0.5
"""Seconds before writes that no peer has acked are pushed again. This is done only if some peer is suspect: it accepts
connections but failed its last request, maybe from overload."""

GOSSIP_ONLY_PAUSE = 1.0
"""Seconds between two batches of pub/sub messages written to the store if pushes are off (fanout 0). Only gossip rounds
carry the batches to peers then, so writing them more often would gain little."""

RELAY_SECONDS = 2.0
"""Seconds after its first hop by which a relayed broadcast is assumed to have reached all peers."""

BULK_SECONDS = 2.0
"""Seconds for which a bulk load is assumed to go on after a push that announces more pushes."""

MAX_IN_FLIGHT, MAX_IN_FLIGHT_BYTES = 16, 64 * 1024
"""Limits on the number and the bytes of broadcasts that wait for acks; at either, or at `BATCH_KEYS` entries, no
further one starts. Relayed broadcasts count separately. So do bursts, which would otherwise use the limits up sooner
while one peer hangs."""

MAX_QUEUED_RELAYS, MAX_QUEUED_RELAY_BYTES = 100, 4 * 2**20
"""Limits on peers' pushes that wait to be relayed: their number, and the bytes of memory for their keys. A single push
may exceed the byte limit."""

_KEY_OVERHEAD = 64
"""Bytes of memory that a queued key takes besides its content."""


@dataclass(eq=False)
class _Broadcast:
    """One batch of keys on its way to the first hops of the broadcast tree."""

    steps: Iterator[list[Delivery]]
    """Yields lists of pushes to send concurrently. A list is requested only after the previous one is answered, because
    it may retry each failed push with another peer."""
    on_end: Callable[[_Broadcast], None]
    deliveries: list[Delivery] = field(default_factory=list)
    """The list that `steps` yielded last: each `Delivery` is one message to one peer, and whether it was acked."""
    missing_acks: int = 0
    is_acked: bool = False
    """Whether any peer has acked any message of this broadcast."""
    ended_at: MonotonicSeconds = math.inf


def push_timeout(peer: Member) -> float:
    """Returns the seconds that a peer has to ack a small push."""
    return FAILING_PEER_SECONDS if peer.failures else SILENCE_SECONDS


def _has_capacity(in_flight: set[_Broadcast]) -> bool:
    size = entries = 0
    for broadcast in in_flight:
        if broadcast.deliveries:
            message = broadcast.deliveries[0].message
            size += len(message.encoded) or entries_bytes(message.entries)
            entries += len(message.entries)  # a write that waits for acks queues behind them
    return len(in_flight) < MAX_IN_FLIGHT and size < MAX_IN_FLIGHT_BYTES and entries < BATCH_KEYS


class Pusher:
    """Decides when to broadcast which keys. Only the replicator thread uses it, unless a method says otherwise."""

    def __init__(
        self,
        store: Store,
        bridge: Bridge,
        broadcaster: Broadcaster,
        client: PeerClient,
        links: Links,
        group_commit: GroupCommit,
    ) -> None:
        self._store = store
        self._outbox = store.outbox
        self._bridge = bridge
        self._broadcaster = broadcaster
        self._peers = client.peers
        self._links = links
        self._group_commit = group_commit
        self._metrics = client.metrics
        self._now = client.now
        self.is_scheduled = False
        """Whether the replicator thread will look for new writes and pub/sub messages by itself, and needs no
        wake-up."""
        self._pacer = Pacer()
        self._held_until: MonotonicSeconds = 0.0
        """Until when no push starts, not even in a burst: as before a retry, or while there are no peers."""
        self._is_woken_mid_request = False
        self._bulk_until = 0.0
        self._own: set[_Broadcast] = set()
        """Broadcasts of this node's writes that wait for acks."""
        self._bursts: set[_Broadcast] = set()
        """The broadcasts in `_own` that began during a pause."""
        self._barrier: _Broadcast | None = None
        """The broadcast of earlier writes that must end before queued pub/sub messages are sent, to keep their
        order."""
        self._overtakable: deque[tuple[_Broadcast, list[bytes]]] = deque()
        """This node's recent broadcasts of writes, with their keys, that a later pub/sub message could overtake on the
        way to a peer."""
        self._relaying: set[_Broadcast] = set()
        self._relay_queue: deque[tuple[Iterator[list[Delivery]], int]] = deque()
        """Peers' pushes that wait to be relayed, each with its memory in bytes."""
        self._relay_bytes = 0
        self._relay_lock = threading.Lock()
        """Guards `_relay_queue` and `_relay_bytes`."""
        self.is_draining = False
        """Whether the node is stopping. Pushes then have no pauses, and are not retried."""

    def relay(self, message: Message) -> bool:
        """Queues a peer's push if it asks to be relayed. Returns whether to wake the replicator thread. Thread-safe."""
        self._note_bulk_load(message)
        steps = self._broadcaster.relay(message)
        if steps is None:
            return False
        size = sum(_KEY_OVERHEAD + len(key) for key, _ in message.entries)
        with self._relay_lock:
            fits = not self._relay_bytes or self._relay_bytes + size <= MAX_QUEUED_RELAY_BYTES
            if fits and len(self._relay_queue) < MAX_QUEUED_RELAYS:
                self._relay_bytes += size
                self._relay_queue.append((steps, size))
                return True
        self._metrics.pushes_dropped.add()
        return False

    def note_waker(self, is_mid_request: bool) -> None:
        """Notes whether a write wakes the replicator before its request has ended. Thread-safe."""
        self._is_woken_mid_request = is_mid_request

    def in_bulk_load(self) -> bool:
        """Returns whether this node or a peer probably has many more writes to push. Thread-safe."""
        return self._now() < self._bulk_until

    def _note_bulk_load(self, message: Message) -> None:
        if message.more_follows:
            self._bulk_until = self._now() + BULK_SECONDS

    @property
    def has_own_work(self) -> bool:
        """Whether writes or pub/sub messages of this node are still to be pushed, or wait for acks."""
        return bool(self._own or self._barrier) or (self._has_unsent and self._held_until < math.inf)

    @property
    def has_relays(self) -> bool:
        """Whether pushes of peers are still to be relayed, or wait for acks."""
        return bool(self._relaying or self._relay_queue)

    @property
    def _has_unsent(self) -> bool:
        return self._outbox.has_keys or (self._bridge.has_changes and not self._barrier)

    def drain(self) -> None:
        """Pushes all remaining writes without batching pauses from now on, because the node is stopping."""
        self.is_draining, self.is_scheduled, self._held_until = True, True, 0.0

    def step(self, now: float) -> float:
        """Starts the broadcasts that are due. Returns when to call this again, unless an ack or a write comes first.

        `now` and the returned time are in seconds on the monotonic clock.
        """
        while self._relay_queue and _has_capacity(self._relaying):
            with self._relay_lock:
                steps, size = self._relay_queue.popleft()
                self._relay_bytes -= size
            broadcast = _Broadcast(steps, self._relaying.discard)
            self._relaying.add(broadcast)
            self._advance(broadcast)
        return self._step_own(now)

    def _step_own(self, now: float) -> float:
        """Pushes this node's writes and publications if they are due. Returns when to look for them again."""
        if self.is_scheduled and now < (due := self._due_at(now)):
            return due
        was_scheduled = self.is_scheduled
        # Cleared before `_has_unsent` is read: a concurrent write is then either seen there, or wakes this thread.
        self.is_scheduled = False
        if not self._has_unsent:
            return math.inf
        self.is_scheduled = True
        if not was_scheduled and (self._is_woken_mid_request or self._needs_relays):
            self._held_until = max(self._held_until, now + FIRST_WRITE_SECONDS)
        if now < (due := self._due_at(now)):
            return due
        if not _has_capacity(self._own - self._bursts):
            return math.inf
        self._push(now)
        return max(now, self._due_at(now)) if self.is_scheduled else self._step_own(now)

    @property
    def _needs_relays(self) -> bool:
        return len(self._peers.view().push_targets) > self._broadcaster.fanout

    def _due_at(self, now: MonotonicSeconds) -> MonotonicSeconds:
        """Returns when the next push may start."""
        if self.is_draining:
            return self._held_until
        paced = self._pacer.pause_end
        if now < paced and not self._needs_relays and _has_capacity(self._bursts):
            paced = self._pacer.next_at
        return max(paced, self._held_until)

    def _push(self, now: MonotonicSeconds) -> None:
        """Broadcasts one batch of writes, or the pending pub/sub messages, and sets when the next batch may follow."""
        while self._overtakable and self._overtakable[0][0].ended_at + RELAY_SECONDS < now:
            self._overtakable.popleft()
        may_publish = self._bridge.has_changes and not self._barrier
        publication_bytes = self._bridge.seal() if may_publish else 0
        if publication_bytes:
            broadcast, pace = self._push_publications(publication_bytes), PUBLICATIONS
        else:
            keys = self._outbox.take() + (self._bridge.write_sealed() if may_publish else [])
            broadcast = self._push_writes(keys)
            pace = BULK_LOAD if self._outbox.has_backlog else ONE_KEY if len(keys) <= 1 else SEVERAL_KEYS
        if not self.is_draining:
            self._pace_after(broadcast, pace, now)

    def _pace_after(self, broadcast: _Broadcast, pace: Pace, now: MonotonicSeconds) -> None:
        if now < self._pacer.pause_end and broadcast in self._own:
            self._bursts.add(broadcast)
        self._pacer.pause(now, pace.pause_seconds)
        self._pacer.charge(now, pace.tokens)
        if not self._broadcaster.fanout:
            self._held_until = max(self._held_until, now + GOSSIP_ONLY_PAUSE)
        elif not self._peers.view().push_targets and not self._outbox.has_backlog:
            self._held_until = max(self._held_until, now + ALONE_PAUSE)
        # A single write is seldom followed by another within the pause, so the next write has to wake the thread.
        self.is_scheduled = pace is not ONE_KEY

    def _push_writes(self, keys: list[bytes]) -> _Broadcast:
        is_bulk = len(keys) >= BULK_KEYS and self._outbox.has_backlog
        # A stopping node may run out of time, so it sends its latest writes first.
        broadcast = self._start_own(keys[::-1] if self.is_draining else keys, more=is_bulk)
        first = broadcast.deliveries
        if first and (len(first) < len(self._peers.view().push_targets) or len(first[0].message.entries) < len(keys)):
            self._overtakable.append((broadcast, keys))
        return broadcast

    def _push_publications(self, publication_bytes: int) -> _Broadcast:
        earlier = [key for _, keys in self._overtakable for key in keys] + self._outbox.take_all()
        earlier = [*dict.fromkeys(earlier)]
        self._overtakable.clear()
        if not earlier or self._fit_one_message(earlier, publication_bytes):
            # Writes that wait for acks go straight to each peer, so pub/sub messages must, too, or they could overtake
            # those writes.
            fanout = self._direct_fanout if self._group_commit.is_sending else None
            return self._start_own(earlier + self._bridge.write_sealed(), fanout=fanout)

        def publish(barrier: _Broadcast) -> None:
            self._barrier = None
            self._on_own_end(earlier, barrier)
            self._start_own(self._bridge.write_sealed())

        steps = self._broadcaster.deliver(earlier, more=len(earlier) > GROUP_KEYS, fanout=self._direct_fanout)
        broadcast = self._barrier = _Broadcast(steps, publish)
        self._advance(broadcast)
        return broadcast

    @property
    def _direct_fanout(self) -> int | None:
        """The fanout that reaches every peer directly, without relays; None if pushes are off or peers are too many."""
        return MAX_LINKS if self._broadcaster.fanout and len(self._peers.view().push_targets) <= MAX_LINKS else None

    def _fit_one_message(self, keys: list[bytes], publication_bytes: int) -> bool:
        if len(keys) > GROUP_KEYS:
            return False
        size = entries_bytes(self._store.get_all_stored(keys))
        # Only half of a message's size limit is used, as clients may write larger values to `keys` before the push.
        return size + publication_bytes <= MESSAGE_BUDGET // 2

    def _start_own(self, keys: list[bytes], more: bool = False, fanout: int | None = None) -> _Broadcast:
        steps = self._broadcaster.deliver(keys, more=more, fanout=fanout)
        broadcast = _Broadcast(steps, partial(self._on_own_end, keys))
        self._own.add(broadcast)
        self._advance(broadcast)
        return broadcast

    def _on_own_end(self, keys: list[bytes], broadcast: _Broadcast) -> None:
        self._own.discard(broadcast)
        self._bursts.discard(broadcast)
        if keys and not broadcast.is_acked and (self.is_draining or self._peers.any_is_suspect()):
            self._outbox.requeue(keys)
            self.is_scheduled = True
            # A stopping node doesn't retry the push, because its final sync with one peer sends the rest.
            self._held_until = math.inf if self.is_draining else self._now() + RETRY_PAUSE

    def _advance(self, broadcast: _Broadcast) -> None:
        """Sends a broadcast's next round of pushes to peers, or ends the broadcast if no round is left."""
        broadcast.deliveries = []
        try:
            broadcast.deliveries = next(broadcast.steps, [])
        finally:
            # No pushes are left to send, or `steps` has raised. The broadcast is ended in both cases, or it would count
            # as waiting for acks forever.
            if not broadcast.deliveries:
                broadcast.ended_at = self._now()
                broadcast.on_end(broadcast)
        if not broadcast.deliveries:
            return
        broadcast.missing_acks = len(broadcast.deliveries)
        self._note_bulk_load(broadcast.deliveries[0].message)
        is_urgent = self._needs_acks_at_once(broadcast)
        for delivery in broadcast.deliveries:
            on_ack = partial(self._on_ack, broadcast, delivery)
            timeout = push_timeout(self._peers[delivery.address])
            self._links.send(delivery.address, [delivery.message], timeout, on_ack, is_urgent)

    def _needs_acks_at_once(self, broadcast: _Broadcast) -> bool:
        """Returns whether further pushes may depend on the acks of a broadcast's current deliveries.

        None does after a small push of this node's own writes that goes straight to each peer, while the pushes in
        flight are well below their limits.
        """
        in_flight = max(len(self._own) - len(self._bursts), len(self._bursts) + 1)  # it may count as either
        if broadcast not in self._own or in_flight >= MAX_IN_FLIGHT // 2 or self.is_draining:
            return True
        message = broadcast.deliveries[0].message  # the messages differ only in their relay ranges
        share = max(len(message.encoded) / MAX_IN_FLIGHT_BYTES, len(message.entries) / BATCH_KEYS)
        is_large = message.more_follows or not message.encoded or share > 2 / MAX_IN_FLIGHT
        return is_large or any(delivery.message.relay_to != NO_RELAY for delivery in broadcast.deliveries)

    def _on_ack(self, broadcast: _Broadcast, delivery: Delivery, ack: Message | None) -> None:
        delivery.accepted = ack is not None
        broadcast.is_acked |= delivery.accepted
        broadcast.missing_acks -= 1
        if not broadcast.missing_acks:
            self._advance(broadcast)
