"""One process of the sidecar: the product's `Node`, on virtual time and a simulated network.

Only what holds sockets is replaced: HTTP and signatures between the nodes, the resolver, and the replicator's links.
"""

import math
import random
from collections import deque
from functools import partial
from types import SimpleNamespace

from gossip.clock import MICROS, HybridClock
from gossip.frontends.http.reports import status
from gossip.net.http.response import HttpError
from gossip.node import Node
from gossip.parsing.address import Address
from gossip.security.credentials import Credentials
from gossip.sync.peers import readiness
from gossip.sync.peers.discovery import LOOKUP_SECONDS, DnsDiscovery, ReadyPods, known_peers
from gossip.sync.push.broadcast import Broadcaster
from gossip.sync.push.group_commit import GroupCommit
from gossip.sync.push.pusher import push_timeout
from gossip.sync.push.renewals import Renewals
from gossip.sync.push.replicator import announce_leave
from gossip.sync.wire import codec
from gossip.sync.wire.http_heads import head_of
from gossip.sync.wire.messages import PeerFault, SignatureRejected
from tests.simulation.lives.virtual_time import Process
from tests.support.outside import FakeNetwork, fake_context

MESSAGE_BUDGET = 1000
"""So small that the copy of a few dozen keys takes several messages."""


class Sidecar(Process):
    """A running node in a pod."""

    def __init__(self, pod, name, settings, timeline, network, dns, rng):
        super().__init__(timeline)
        self.pod, self.name, self.settings = pod, name, settings
        self.started_at = timeline.now
        self.has_crashed = self.has_been_ready = False
        self.shared_leads = set()
        """The leads of its wrong clocks with which a peer has agreed."""
        self.synced_at = 0.0
        """When it last finished a sync with a peer, on the monotonic clock."""
        self.partners = set()
        """The sidecars with which it has finished a sync that it began."""
        self.successor = None
        """The sidecar to which it has handed its entries over."""
        self.peer = None
        """The sidecar whose message arrived last."""
        self.peer_answered = 0.0
        """When the answer that arrived last was sent, on the wall clock."""
        self._network = network
        clock = HybridClock(self._wall_micros, lambda: round(timeline.age * MICROS))
        rng = random.Random(rng.getrandbits(64))
        context = fake_context(rng.getrandbits(64), clock, timeline.monotonic, rng, settings, threads=self)
        self._discoveries = discoveries = [_SimulatedDns(self, dns["peers"])]
        outside = FakeNetwork(
            partial(known_peers, (), discoveries),
            discoveries=discoveries,
            ready_pods=_ReadyPods(self, dns["ready"]) if settings.ready_dns_name else None,
            own_addresses={Address(settings.my_pod_ip, settings.default_peer_port)},
            message_budget=MESSAGE_BUDGET,
            deliver=self.post,
            ask_each=self.ask_each,
            ask_readiness=partial(readiness.ask_readiness, settings, self._get),
            ask_foreign_map=partial(readiness.ask_foreign_map, settings, self._get, None),
            open_replicator=partial(_Replicator, self, rng),
        )
        self.node = Node(context, Credentials(None, None, tuple), outside)
        self.store, self.bootstrap = self.node.storage.store, self.node.sync.bootstrap
        self.node.sync.pauses._wall = lambda: 0  # a fast wall clock would look like pauses

    def __str__(self):
        return self.name

    @property
    def listed_pods(self):
        """The pods in its latest answer for SERVICE_DNS_NAME."""
        return self._discoveries[0].pods

    def _wall_micros(self):
        return self.timeline.wall_micros() + round(self.pod.machine.clock_lead * MICROS)

    def start(self):
        self.timeline.call_later(0, self.node.start, self)

    def terminate(self, on_exit):
        """Sends SIGTERM."""

        def stop():
            self.node.stop()
            self.timeline.call_later(self.pod.exit_seconds, on_exit)

        self.new_thread("main", stop).start()

    def readyz(self, headers=None):
        """Returns the response to `GET /readyz`."""
        try:
            return status.ready(self.node.ports.status, SimpleNamespace(head=SimpleNamespace(headers=headers or {})))
        except HttpError as error:
            return error.response

    def post(self, address, message, timeout):
        def answer(receiver):
            if abs(self.pod.machine.clock_lead - receiver.pod.machine.clock_lead) > self.settings.max_clock_skew:
                return SignatureRejected("the clocks of the two nodes differ"), 0
            if self.pod.machine.clock_lead and receiver is not self:
                for each in (self, receiver):
                    each.shared_leads.add(self.pod.machine.clock_lead)
            try:
                response = receiver.node.ports.peer_services.responder.answer(message, self.settings.my_pod_ip)
            except PeerFault as fault:
                return fault, 0
            return response, len(response)

        response = self._network.request(self, address, len(message), timeout, answer)
        if isinstance(response, PeerFault):
            raise response
        return response

    def ask_each(self, addresses, ask):
        answered = []
        threads = [self.new_thread("ask", lambda at=at: ask(at) and answered.append(at)) for at in addresses]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        return [address for address in addresses if address in answered]

    def _get(self, address, path, timeout, limit, headers):
        assert path == "/readyz"
        if address.port != self.settings.default_peer_port:
            raise ConnectionRefusedError("the health port is closed")
        fields = {name.lower().encode(): value.encode() for name, value in headers.items()}
        response = self._network.request(self, address, 0, timeout, lambda peer: (peer.readyz(fields), 0))
        head = head_of(response.status, False, [("Content-Type", response.content_type), *response.headers])
        return head, b"".join(response.body)


class _Records(list):
    """An answer of dnspython."""

    def __init__(self, pods, ttl):
        super().__init__(SimpleNamespace(address=pod.host) for pod in pods)
        self.rrset = SimpleNamespace(ttl=ttl)


class _SimulatedDns(DnsDiscovery):
    def __init__(self, sidecar, dns):
        settings, now = sidecar.settings, sidecar.timeline.monotonic
        super().__init__("peers", settings.default_peer_port, settings.gossip_interval, lambda: None, now, sidecar)
        self._sidecar = sidecar
        self._dns = dns
        self.pods = []

    def _resolve(self, name, record_type):
        if not self._sidecar.pod.machine.reaches_dns:
            self._sidecar.sleep(LOOKUP_SECONDS)
            raise TimeoutError("DNS does not answer")
        self.pods, ttl = self._dns()
        return _Records(self.pods, ttl) if self.pods and record_type == "A" else None


class _ReadyPods(_SimulatedDns, ReadyPods):
    pass


class _Replicator:
    """Sends each batch of plain writes from a thread of its own.

    It also drives the product's group commit and atomic commands, and takes the place of their links.
    """

    def __init__(self, sidecar, rng, store, bridge, protocol, client):
        self._sidecar, self._store, self._protocol, self._client = sidecar, store, protocol, client
        self._broadcaster = Broadcaster(protocol, client.peers, sidecar.settings.gossip_fanout, rng)
        self.renewals = Renewals(client.now, lambda: sidecar.new_thread("renewals", self._push_renewals).start())
        no_renewals, fanout = Renewals(client.now, wake=lambda: None), sidecar.settings.gossip_fanout
        links = SimpleNamespace(send=lambda to, pushes, _, on_ack: self.send(to, pushes, on_ack), open_addresses=tuple)
        self._group_commit = GroupCommit(store.table, no_renewals, protocol, client, links, fanout)
        self._links = {}
        """By address: the unacked pushes, each with its callback."""
        self._step_at = math.inf

    def start(self):
        self._store.outbox.start(lambda: self._sidecar.new_thread("push", self._push_own).start())

    def relay(self, message):
        if steps := self._broadcaster.relay(message):
            self._sidecar.new_thread("relay", partial(self._push, steps)).start()

    def drain(self, timeout):
        deadline = self._client.now() + timeout
        self._push_own()
        self._push_batches(until=math.inf)
        announce_leave(self._protocol, self._client, deadline)

    def in_bulk_load(self):
        return False

    def stop(self, timeout):
        pass

    # Writes that wait for acks, and atomic commands

    def drive(self, step):
        self._step_atomic = step

    def replicate(self, write):
        self._group_commit.submit(write)
        self.wake()

    def wake(self):
        self._step_by(self._client.now())

    def _step_by(self, time):
        if time < self._step_at:
            self._step_at = time
            seconds = max(0, time - self._client.now()) + 1e-6  # as on a real clock, each step takes some time
            self._sidecar.timeline.call_later(seconds, self._step, self._sidecar)

    def _step(self):
        now = self._client.now()
        if now >= self._step_at:
            self._step_at = math.inf
            self._step_by(min(self._step_atomic(now), self._group_commit.step(now)))

    def send(self, address, messages, on_ack):
        if address not in self._links:
            self._links[address] = deque()
            self._sidecar.new_thread("link", partial(self._serve_link, address)).start()
        self._links[address] += [(message, on_ack) for message in messages]

    def _serve_link(self, address):
        pushes = self._links[address]
        while pushes:
            ack = self._exchange(address, pushes[0][0])
            for _ in range(1 if ack else len(pushes)):  # a connection fails as a whole
                pushes.popleft()[1](ack)
            self.wake()
        del self._links[address]

    # Plain writes

    def _push_own(self):
        self._push(self._broadcaster.deliver(self._store.outbox.take_all()))

    def _push_renewals(self):
        due_at = self.renewals.due_at
        if due_at < math.inf:
            self._sidecar.sleep(max(0, due_at - self._client.now()))
            self._push_batches(until=due_at)

    def _push_batches(self, until):
        self._push(self._broadcaster.deliver([key for batch in self.renewals.take(until) for key in batch.keys]))

    def _push(self, steps):
        for deliveries in steps:
            self._sidecar.ask_each(deliveries, self._deliver)

    def _deliver(self, delivery):
        delivery.accepted = self._exchange(delivery.address, delivery.message) is not None

    def _exchange(self, address, push):
        """Returns the ack of a push; None if the peer fails, or is leaving."""
        client = self._client
        began, timeout = client.now(), push_timeout(client.peers[address])
        try:
            client.verify(client.connection_to(address), push.sender, timeout)
            ack = client.read_ack(address, push, self._sidecar.post(address, codec.encode(push), timeout))
        except PeerFault as fault:
            client.failed(address, fault, began)
            return None
        return None if ack.sender.leaving else ack
