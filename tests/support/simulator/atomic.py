"""A deterministic simulation of atomic commands: the real scheduler, protocol and wire format, on a simulated network.

One thread runs a queue of timed events, and one seed decides everything. The network is worse than TCP: it may lose,
delay, duplicate and reorder messages. Nodes may pause, crash, join and leave, and their clocks and views differ.
"""

import heapq
import itertools
import math
import random
from collections import deque
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial

from gossip.atomic.errors import Unconfirmed
from gossip.atomic.execution import Execution
from gossip.atomic.job import Job
from gossip.atomic.scheduler import Environment, Scheduler
from gossip.clock import MICROS, HybridClock
from gossip.keyspace.atomic import RESERVE_SECONDS
from gossip.parsing.address import Address
from gossip.store.errors import WriteRefused
from gossip.store.store import Store
from gossip.sync.peers.silence import SILENCE_SECONDS
from gossip.sync.push.wait_setting import ALL, MAJORITY
from gossip.sync.wire import codec
from gossip.sync.wire.messages import Kind, PeerDead, PeerFault
from tests.support.fakes import NOON
from tests.support.outside import FakeNetwork, sync_layer

PORT = 46747


@dataclass
class Outcome:
    """What a client saw of its command."""

    result: object = None
    error: Exception | None = None
    is_done: bool = False
    seconds: float = 0.0

    @property
    def is_acked(self):
        return self.is_done and not self.error


class World:
    """The nodes, the network between them, and the time."""

    def __init__(self, seed, nodes=3, skew_seconds=0.0, folds=False):
        self.folds = folds
        """Whether the nodes fold counters."""
        self.rng = random.Random(seed)
        self.now = 1000.0
        self.skew_seconds = skew_seconds
        self.nodes = {}
        """The running nodes by address."""
        self.loss = self.lateness = self.duplication = 0.0
        """The probabilities that a message is lost, arrives seconds late, or arrives twice."""
        self.cut = set()
        """The (source, destination) addresses between which all messages are lost."""
        self.run_seconds = lambda: 0.0
        """Returns how long the next script or slow command runs."""
        self._events, self._numbers, self._hosts = [], itertools.count(), itertools.count(1)
        for _ in range(nodes):
            self.start_node()
        self.update_dns()

    def later(self, seconds, action):
        heapq.heappush(self._events, (self.now + seconds, next(self._numbers), action))

    def run(self, seconds):
        end = self.now + seconds
        while self._events and self._events[0][0] <= end:
            self.step()
        self.now = end

    def step(self):
        self.now, _, action = heapq.heappop(self._events)
        action()

    def pick(self):
        return self.rng.choice([*self.nodes.values()])

    def start_node(self):
        node = Node(self, Address(f"10.0.0.{next(self._hosts)}", PORT))
        self.nodes[node.address] = node
        return node

    def update_dns(self, nodes=None):
        """Makes DNS list the running nodes, as seen by these nodes, or by all."""
        for node in nodes or self.nodes.values():
            node.listed = tuple(self.nodes)

    def join(self, source=None):
        """Starts a node as the bootstrap does: it copies the map, announces itself, and syncs once more."""
        source, node = source or self.pick(), self.start_node()
        self.update_dns([node])
        node.store.merge(source.store.items())
        for peer in self.nodes.values():
            if peer is not node:
                peer.peers.heard(node.protocol.ping_message(joining=True).sender, node.address.host)
                node.store.observe_time(peer.store.clock.latest)
        node.store.merge(source.store.items())
        return node

    def crash(self, node):
        del self.nodes[node.address]

    def leave(self, node):
        """Stops a node as SIGTERM does: it refuses writes, tells its peers, and hands its entries over."""
        node.store.start_draining()
        others = [peer for peer in self.nodes.values() if peer is not node]
        for peer in others:
            peer.peers.heard(node.protocol.ping_message().sender, node.address.host)
        others[0].store.merge(node.store.items())
        self.later(0.2, partial(self.crash, node))

    def partition(self, side):
        inside = {node.address for node in side}
        self.cut = {
            pair for pair in itertools.permutations(self.nodes, 2) if (pair[0] in inside) != (pair[1] in inside)
        }

    def heal(self, seconds=30):
        """Ends all faults, lets the running commands finish, and syncs all nodes."""
        self.loss = self.lateness = self.duplication = 0.0
        self.cut = set()
        self.run(seconds)
        for first, second in [*itertools.permutations(self.nodes.values(), 2)] * 2:
            first.store.counters.flush()
            second.store.merge(first.store.items())

    def transmit(self, source, destination, arrive):
        """Calls `arrive` once for each copy of a message that reaches the address `destination`."""
        rng = self.rng
        if (source, destination) in self.cut or rng.random() < self.loss:
            return
        for _ in range(1 + (rng.random() < self.duplication)):
            self.later(rng.uniform(0.5, 6) if rng.random() < self.lateness else rng.uniform(0.0002, 0.004), arrive)


class Node:
    """One process."""

    def __init__(self, world, address):
        self.world, self.address = world, address
        self.listed = ()
        """The addresses that DNS gives this node."""
        self._paused_until = self._frozen_seconds = 0.0
        self.skew_seconds = world.rng.uniform(-world.skew_seconds, world.skew_seconds)
        clock = HybridClock(
            lambda: NOON + round((world.now + self.skew_seconds) * MICROS), lambda: round(self.now() * MICROS)
        )
        self.store = Store(world.rng.getrandbits(64), clock)
        sync = sync_layer(self.store, FakeNetwork(lambda: self.listed, own_addresses={address}), self.now, world.rng)
        self.peers, self.protocol, self.client = sync.peers, sync.protocol, sync.client
        environment = Environment(
            now=self.now,
            rng=world.rng,
            mutex=nullcontext(),
            isolate=lambda keys: nullcontext(),
            consents=self.consents,
            send=self._send_request,
            wake=self._wake,
            start_thread=self._start_thread,
            keys_are_locked=lambda: False,
            cpu_seconds=self.now,
            view=lambda draft, wait: draft,
            on_group=lambda: None,
        )
        self._scheduler = scheduler = Scheduler(
            self.store, sync.peers, sync.protocol, sync.replicator.renewals, environment
        )
        self.folder, self.reservations, self.turns = scheduler.folder, scheduler.node.reservations, scheduler.node.turns
        self.receiver = sync.new_responder(scheduler.node.participant, stats=dict)
        self._step_at = math.inf
        """The world's time of the scheduler's next step."""
        self.unfinished = 0
        self._after(world.rng.random(), self._gossip)
        if world.folds:
            self._after(1.0, self._tick)

    def consents(self, keys, nodes):
        return nodes == self.peers.node_count() and self.peers.has_all_peers()

    def _tick(self):
        self.folder.tick()
        self._after(1.0, self._tick)

    def now(self):
        return self.world.now - self._frozen_seconds

    def pause(self, seconds, stops_clock=False):
        """Stops the process. With `stops_clock`, its monotonic clock stops, too, as in a suspended virtual machine."""
        self._paused_until = self.world.now + seconds
        self._frozen_seconds += seconds if stops_clock else 0

    def _do(self, action):
        """Runs an action in this process: now, after its pause, or never if it has ended."""
        if self.world.now < self._paused_until:
            self._after(self._paused_until - self.world.now + self.world.rng.random() / 100, action)
        elif self.address in self.world.nodes:
            action()

    def _after(self, seconds, action):
        self.world.later(seconds, partial(self._do, action))

    def _start_thread(self, work):
        seconds = self.world.run_seconds() if isinstance(work, Execution) else 0.0
        self._after(seconds + self.world.rng.uniform(0, 0.001), work)

    def _gossip(self):
        """Sends the whole map to a random peer, which spreads even the writes of failed commands."""
        if addresses := self.peers.view().known:
            self.store.counters.flush()
            message = self.protocol.push_message(deque(key for key, _ in self.store.items()))
            message.kind = Kind.DIFF
            message.encoded = codec.encode(message)
            self._send(self.world.rng.choice(addresses), message, lambda ack: None)
        self._after(1.0, self._gossip)

    def _send(self, address, message, on_ack):
        """Sends a message as a link does: `on_ack` is called once, with the ack, or with None after a failure."""
        world, is_answered = self.world, False

        def finish(answer):
            nonlocal is_answered
            if is_answered:
                return
            is_answered = True
            if isinstance(answer, PeerFault):
                self.client.failed(address, answer)
                on_ack(None)
            else:
                ack = self.client.read_ack(address, message, answer)
                on_ack(None if ack.sender.leaving else ack)

        def respond(answer):
            world.transmit(address, self.address, partial(self._do, partial(finish, answer)))

        def arrive():
            if peer := world.nodes.get(address):
                peer._do(lambda: respond(peer.receiver.answer(codec.encode(message), self.address.host)))
            else:
                respond(PeerDead("connection refused"))

        world.transmit(self.address, address, arrive)
        self._after(SILENCE_SECONDS, partial(finish, PeerFault("timed out")))

    # Commands

    def submit(self, keys, command, wait, **traits):
        """Starts a client's atomic command, which gets a draft. Returns the outcome, which is filled in later."""
        return self.pipeline([(keys, command)], wait, **traits)[0]

    def pipeline(self, commands, wait, **traits):
        """Starts several (keys, command) of one client, which must run in this order. Returns their outcomes."""
        jobs, outcomes = [], [Outcome() for _ in commands]
        for (keys, command), outcome in zip(commands, outcomes, strict=True):
            previous = jobs[-1] if jobs else None
            job = Job(
                keys={*keys},
                command=command,
                wait=MAJORITY if wait == "majority" else ALL,
                timeout_seconds=RESERVE_SECONDS,
                previous=previous,
                **traits,
            )
            job.on_done = partial(self._answer, job, outcome, self.world.now)
            jobs.append(job)
        self.unfinished += len(jobs)
        self._scheduler.submit(jobs)
        return outcomes

    def _answer(self, job, outcome, started):
        if job.error and not isinstance(job.error, WriteRefused):
            raise job.error
        outcome.error = job.error if job.is_confirmed else Unconfirmed()
        outcome.result = None if outcome.error else job.result
        outcome.is_done, outcome.seconds = True, self.world.now - started
        self.unfinished -= 1
        self._scheduler.on_answered(job)

    def _wake(self, seconds=0.0):
        at = self.world.now + seconds
        if at < self._step_at:
            self._step_at = at
            self._after(seconds, partial(self._step, at))

    def _step(self, at):
        if at == self._step_at:
            self._step_at = math.inf
            # A microsecond more, or rounding could leave the scheduler waiting for a time that never comes.
            self._wake(max(0.0, self._scheduler.step(self.now()) - self.now()) + 1e-6)

    def _send_request(self, address, messages, on_ack):
        def on_ack_then_step(ack):
            on_ack(ack)
            self._wake()

        # The delay lets a pause fall between a command's decision and its commit.
        for message in messages:
            self._after(self.world.rng.uniform(0, 0.002), partial(self._send, address, message, on_ack_then_step))
