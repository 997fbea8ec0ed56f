"""The replicator: one thread that sends every write of this node to its peers, on one persistent connection each.

Writes that wait for acks, and `Renewals`, go through `GroupCommit`. Other writes, publications and relayed pushes go
through `Pusher`. Both send on `Links`, as does the scheduler of atomic commands, which this thread drives, too. Other
threads only queue work and wake this thread, so a stuck replicator blocks no read and no plain write.
"""

import logging
import math
import random
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import override

from gossip.clock import MonotonicSeconds
from gossip.net.wake_ups import defer_wake_ups, defers_wake_ups, send_wake_ups, wake_soon
from gossip.parsing.address import Address
from gossip.pubsub.bridge import Bridge
from gossip.store.store import Store
from gossip.sync.peers.peer_client import PeerClient
from gossip.sync.peers.silence import SILENCE_SECONDS
from gossip.sync.push.acks import PendingWrite
from gossip.sync.push.broadcast import Broadcaster
from gossip.sync.push.group_commit import GroupCommit
from gossip.sync.push.links import Links
from gossip.sync.push.pusher import Pusher
from gossip.sync.push.renewals import Renewals
from gossip.sync.round.protocol import PeerProtocol
from gossip.sync.wire.link import OnAck
from gossip.sync.wire.messages import Message, State
from gossip.sync.wire.transport import Transport
from gossip.threads import Daemon, seconds_until

MAX_LEAVE_MESSAGES = 100
"""Maximum number of peers that a stopping node tells that it is leaving. The others find out when they push to it."""

_LEAVE_SECONDS = 0.3
"""Timeout for telling a peer that this node is leaving. It is short, because the node holds reads during its stop."""

_PAUSE_AFTER_BUG = 0.01
"""Seconds that the replicator thread sleeps after an unexpected exception, so that a repeating one doesn't take a whole
CPU."""

type Step = Callable[[float], float]
"""Gets the time, does the work that is due, and returns when to call it again. Times are in monotonic seconds."""

log = logging.getLogger("gossipcar.push")


def announce_leave(protocol: PeerProtocol, client: PeerClient, deadline: MonotonicSeconds) -> None:
    """Tells the peers that this node is leaving, because DNS may list its address for 30 s more. Blocks.

    Dead addresses are told, too. A node may just have started there, and would wait for this node to let it join.
    """
    peers = client.peers
    dead = [address for address in peers.view().known if peers[address].state is State.DEAD]
    told = [*dict.fromkeys([*peers.view().push_targets, *dead])][:MAX_LEAVE_MESSAGES]
    client.ping_all(told, protocol.ping_message(), deadline, _LEAVE_SECONDS)


class Replicator(Daemon):
    """Owns the replicator thread. Safe to use from any thread."""

    def __init__(
        self,
        transport: Transport,
        fanout: int,
        rng: random.Random,
        store: Store,
        bridge: Bridge,
        protocol: PeerProtocol,
        client: PeerClient,
    ) -> None:
        """`fanout` is how many peers get a push directly. With 0, only `GroupCommit` sends writes."""
        self._store = store
        self._bridge = bridge
        self._protocol = protocol
        self._client = client
        self._links = links = Links(transport, client)
        self._fanout = fanout
        self.wake = partial(wake_soon, links.wake)
        """Makes the replicator thread take its next step soon."""
        self.renewals = Renewals(client.now, self.wake)
        self._group_commit = GroupCommit(store.table, self.renewals, protocol, client, links, fanout)
        broadcaster = Broadcaster(protocol, client.peers, fanout, rng)
        self._pusher = Pusher(store, bridge, broadcaster, client, links, self._group_commit)
        self.in_bulk_load = self._pusher.in_bulk_load
        self._step_atomic: Step = lambda _: math.inf
        self._drain_is_requested = False
        self._stepped = threading.Condition()
        """Notified after each iteration of the replicator's loop during shutdown, so that `drain` sees the progress."""
        super().__init__("replicator", self._run, links.wake)

    def drive(self, step: Step) -> None:
        """Has the thread call `step`, the scheduler of atomic commands, each time it wakes."""
        self._step_atomic = step

    @override
    def start(self) -> None:
        """Starts the replicator thread, and makes the store queue the keys of new writes for it."""
        if self._fanout:
            self._store.outbox.start(partial(self._wake_pusher, self._wake_unless_claimed))
        self._bridge.start(partial(self._wake_pusher, self._links.wake))
        self._links.start()
        super().start()

    def replicate(self, write: PendingWrite) -> None:
        """Sends a write to the peers, and finishes it once enough of them have acked. Returns at once."""
        if self._group_commit.submit(write):
            self.wake()

    def send(self, address: Address, messages: Sequence[Message], on_ack: OnAck) -> None:
        """Queues pushes for a peer. Only the replicator thread may call this.

        `on_ack` gets the ack of each push, or None on failure, and runs on the replicator thread, too.
        """
        self._links.send(address, messages, SILENCE_SECONDS, on_ack)

    def relay(self, message: Message) -> None:
        """Passes a peer's push on to the next hops of its broadcast tree, if it asks for that. Returns at once."""
        if self._pusher.relay(message):
            self.wake()

    def drain(self, timeout: float) -> None:
        """Pushes the remaining writes, and then tells the peers that this node is leaving. Blocks up to `timeout` s.

        The replicator thread goes on until `stop`, for clients that still wait for acks.
        """
        deadline = time.monotonic() + timeout
        self._drain_is_requested = True
        self._wait_until(lambda: not (self._pusher.has_own_work or self._group_commit.has_work), deadline)
        if self._fanout:  # without pushes, no peer needs to be told
            announce_leave(self._protocol, self._client, deadline)
        self._wait_until(lambda: not self._pusher.has_relays, deadline)

    def _wait_until(self, condition: Callable[[], bool], deadline: float) -> None:
        """Waits until `condition` holds between two iterations of the replicator, or `deadline` (monotonic seconds)."""
        with self._stepped:
            self._links.wake()
            while self.alive and self._stepped.wait(seconds_until(deadline, time.monotonic)) and not condition():
                pass

    def _wake_pusher(self, wake: Callable[[], object]) -> None:
        if not self._pusher.is_scheduled:
            self._pusher.note_waker(is_mid_request=not defers_wake_ups())
            wake_soon(wake)

    def _wake_unless_claimed(self) -> None:
        """Wakes this thread if the outbox still has keys. A write that waits for acks has taken its keys out by now."""
        if self._store.outbox.has_keys:
            self._links.wake()

    def _run(self) -> None:
        while not self._stopping.is_set():
            try:
                defer_wake_ups()
                until = self._step()
                send_wake_ups()
                defer_wake_ups()
                self._links.poll(until)
            except Exception:  # a bug may cost some messages, but must not end the replicator thread
                log.exception("pushing updates failed")
                time.sleep(_PAUSE_AFTER_BUG)
            send_wake_ups()  # acked clients don't wait for a step that encodes a bulk load
        self._links.close()

    def _step(self) -> float:
        """Queues the messages that are due for peers. Returns when the next ones are due, in monotonic seconds."""
        now = time.monotonic()
        # Renewals go first, so that a reservation of their keys follows them on each link.
        self._group_commit.send_renewals(until=math.inf if self._drain_is_requested else now)
        atomic_due = self._step_atomic(now)
        now = time.monotonic()
        if not self._drain_is_requested:
            return min(atomic_due, self._group_commit.step(now), self._pusher.step(now))
        with self._stepped:
            if not self._pusher.is_draining:
                self._pusher.drain()
                self._links.read_deferred_acks()
            self._stepped.notify_all()
            return min(atomic_due, self._group_commit.step(now), self._pusher.step(now))
