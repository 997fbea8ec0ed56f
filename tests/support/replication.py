"""A node's group commit and pusher with fake links and a fake clock, so that tests decide when each peer acks."""

import random
from collections import defaultdict, deque

from gossip.clock import MICROS
from gossip.observability.logs import FaultReporter
from gossip.observability.metrics import Metrics
from gossip.parsing.address import Address
from gossip.pubsub.broker import Broker
from gossip.sync.peers.membership import Membership
from gossip.sync.peers.peer_client import PeerClient
from gossip.sync.push.acks import PendingWrite
from gossip.sync.push.broadcast import Broadcaster
from gossip.sync.push.group_commit import GroupCommit
from gossip.sync.push.pusher import Pusher
from gossip.sync.push.renewals import Renewals
from gossip.sync.push.wait_setting import WaitSetting
from gossip.sync.wire import codec
from gossip.sync.wire.messages import MESSAGE_BUDGET, Message, PeerDead, PeerFault
from tests.support.fakes import FakeMonotonicClock, FakeWallClock, make_protocol, make_store


class Cluster:
    """A node and its peers, each with a store. It also takes the place of the node's `Links`. Peers don't relay."""

    def __init__(self, peers=5, fanout=8, budget=MESSAGE_BUDGET):
        self.wall, self.clock = FakeWallClock(), FakeMonotonicClock()
        self.store = make_store(1000, wall=self.wall)
        self.broker = Broker(self.store, is_alone=lambda: False, is_ready=lambda: True)
        self.stores = {
            Address(f"10.0.0.{number}", 1): make_store(number, wall=self.wall) for number in range(1, peers + 1)
        }
        self.addresses = [*self.stores]
        self.dead = set()
        """Peers that refuse connections."""
        self.failing = set()
        """Peers whose pushes fail at once, although they accept connections."""
        self.hanging = set()
        """Peers whose pushes stay on their link."""
        self.refused_key = b""
        """Peers refuse an entry of each message that has this key."""
        self.received = []
        """(peer, message) for each push that has arrived."""
        self.urgencies = []
        """For each call of `send`, whether its acks were to be read at once."""
        self.links = defaultdict(deque)
        self.metrics, self.faults = Metrics(), FaultReporter()
        self.peers = Membership(lambda: self.addresses, (), random.Random(1), self.clock, port=1)
        self._client = PeerClient(self.peers, None, self.faults, self.metrics, self.clock)
        protocol = make_protocol(self.store, budget=budget)
        self.renewals = Renewals(self.clock, wake=lambda: None)
        self.group_commit = GroupCommit(self.store.table, self.renewals, protocol, self._client, self, fanout)
        broadcaster = Broadcaster(protocol, self.peers, fanout, random.Random(1))
        self.pusher = Pusher(self.store, self.broker.bridge, broadcaster, self._client, self, self.group_commit)
        if fanout:
            self.store.outbox.start(lambda: None)

    def open_addresses(self):
        return self.links.keys()

    def send(self, address, messages, timeout, on_ack, is_urgent=True):
        self.urgencies.append(is_urgent)
        self.links[address] += [(message, on_ack) for message in messages]

    def write(self, *keys, wanted="all", seconds=1.0):
        """Writes keys as a client that waits for acks. Returns the write."""
        for key in keys:
            self.store.put(key, b"v")
        return self.replicate(keys, wanted, seconds)

    def replicate(self, keys, wanted, seconds=1.0):
        self.store.outbox.claim(keys)
        write = Write(keys, WaitSetting.parse(wanted), self.clock.now + seconds)
        self.group_commit.submit(write)
        return write

    def run(self, seconds=0.0):
        """Does the work of the replicator thread now, and in each millisecond of so many seconds."""
        self._settle()
        for _ in range(round(seconds * 1000)):
            self.clock.now += 0.001
            self.wall.now += MICROS // 1000
            self._settle()

    def _settle(self):
        while True:
            self.group_commit.send_renewals(self.clock.now)
            due = min(self.group_commit.step(self.clock.now), self.pusher.step(self.clock.now))
            ready = [address for address, pushes in self.links.items() if pushes and address not in self.hanging]
            if not ready and due > self.clock.now:
                return
            for address in ready:
                message, on_ack = self.links[address].popleft()
                on_ack(self._deliver(address, message))

    def _deliver(self, address, message):
        try:
            if address in self.dead or address in self.failing:
                raise PeerDead("down") if address in self.dead else PeerFault("no answer")
            push = codec.decode(codec.encode(message))
            self.received.append((address, push))
            ack, _ = make_protocol(self.stores.get(address, self.store)).handle_push(push)
            refused = ack.refused + (self.refused_key in dict(push.entries))
            ack = self._client.read_ack(address, message, codec.encode(Message(ack.sender, refused=refused)))
        except PeerFault as fault:
            self._client.failed(address, fault)
            return None
        return None if ack.sender.leaving else ack

    def keys_at(self, address):
        """Returns the keys that a peer was sent, in order, with repetitions."""
        return [key for peer, message in self.received if peer == address for key, _ in message.entries]

    @property
    def keys(self):
        return [key for _, message in self.received for key, _ in message.entries]


class Write(PendingWrite):
    """A write whose outcome a test can read without waiting."""

    is_finished = is_enough = False

    def finish(self, is_enough):
        assert not self.is_finished
        self.is_finished, self.is_enough = True, is_enough

    @property
    def result(self):
        """(acks, whether they are enough), as the client would see it if its deadline passed now."""
        return len(self.acked_by), self.is_enough
