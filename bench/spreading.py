"""How a write spreads in a simulated cluster that runs the real code, for `bench/simulate.py`."""

import math
from collections.abc import Callable
from statistics import mean
from typing import NamedTuple

from gossip.store.entry import Entry
from tests.support.simulator.world import World

KEY, VALUE = b"key", b"v" * 100
DELAY = 0.002
"""Longest time that a message takes, in seconds; half of that on average."""
NEVER = 1e6
"""An interval so long that no gossip round begins."""
IDLE_KEYS = 20
"""Keys of an idle cluster: enough that nodes compare digests, not lists of keys."""

Known = Callable[[World], None]
"""Sets the addresses that discovery gives each node."""


class Propagation(NamedTuple):
    """How one write spread."""

    stored: int
    """Nodes that store it in the end."""
    rounds: float
    """Gossip rounds until all nodes stored it; infinite if they never did."""
    bytes: float
    """Bytes that a node sent meanwhile, on average."""
    copies: float
    """Copies of the entry that a node received, on average."""
    messages: int
    """Pushes that arrived."""
    hops: int
    """Length of the longest path of pushes."""
    p50: float
    """Seconds until half of the nodes that pushes reached had the write."""
    last: float
    """Seconds until all of them had it."""


def _result(world: World, written: Entry, rounds: float, began: float) -> Propagation:
    depth = {0: 0}
    times: dict[int, float] = {}
    for at, sender, receiver in world.pushes:
        depth.setdefault(receiver, depth[sender] + 1)
        times.setdefault(receiver, at - began)
    nodes = len(world.nodes)
    copies = sum(node.metrics.entries_received.total for node in world.nodes) / nodes
    seconds = sorted(times.values()) or [0.0]
    stored = sum(node.store.get_stored(KEY) == written for node in world.nodes)
    sent = sum(node.sent for node in world.nodes) / nodes
    p50, last = seconds[len(seconds) // 2], seconds[-1]
    return Propagation(stored, rounds, sent, copies, len(world.pushes), max(depth.values()), p50, last)


def propagate(nodes: int, seed: int, loss: float = 0.0, fanout: int = 0, known: Known | None = None) -> Propagation:
    """Writes at one node of a running cluster, and waits until all nodes store it."""
    world = World(nodes, seed, fanout=fanout)
    if known:
        known(world)
    world.run(1)
    for node in world.nodes:
        node.sent = 0
    world.network.loss, world.network.delay = loss, DELAY * bool(fanout)
    began = world.now
    written = world.nodes[0].put(KEY, VALUE)
    waiting = world.nodes
    while waiting := [node for node in waiting if node.store.get_stored(KEY) != written]:
        world.run(0.1)
    return _result(world, written, world.now - began, began)


def push_only(
    nodes: int, fanout: int, seed: int, loss: float = 0.0, known: Known | None = None, seconds: float = 2.0
) -> Propagation:
    """Writes at one node, and lets pushes alone spread it. All others know which address is the writer's."""
    world = World(nodes, seed, fanout=fanout, interval=NEVER)
    if known:
        known(world)
    for node in world.nodes:
        node.peers.succeeded(world.nodes[0].address, world.nodes[0].store.node_id)
    world.network.loss, world.network.delay = loss, DELAY
    written = world.nodes[0].put(KEY, VALUE)
    world.run(seconds / NEVER)
    return _result(world, written, math.inf, 0.0)


def random_subsets(fraction: float) -> Known:
    """Each node knows this fraction of all nodes, at random."""

    def know(world: World) -> None:
        for node in world.nodes:
            world.known_to[node.number] = world.rng.sample(world.addresses, round(fraction * len(world.nodes)))

    return know


def same_subset(fraction: float) -> Known:
    """All nodes know the same fraction of all nodes, without the writer."""

    def know(world: World) -> None:
        some = world.addresses[-round(fraction * len(world.nodes)) :]
        world.known_to = {node.number: some for node in world.nodes}

    return know


def idle(nodes: int, rounds: int = 10) -> tuple[float, float]:
    """Returns the bytes that a node of an idle cluster sends in a round: the average, and those of the busiest node."""
    world = World(nodes, seed=1)
    first = world.nodes[0]
    for number in range(IDLE_KEYS):
        first.put(b"key %d" % number, VALUE)
    for node in world.nodes[1:]:
        node.store.merge(first.store.items())
    world.run(rounds)
    sent = [node.sent / rounds for node in world.nodes]
    return mean(sent), max(sent)
