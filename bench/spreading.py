"""Measures how a write spreads in a simulated cluster that runs the real code, for `python -m bench simulate`."""

import math
from collections.abc import Callable
from statistics import mean
from typing import NamedTuple

from gossip.store.entries.entry import Entry
from tests.support.simulator.world import World

KEY, VALUE = b"key", b"v" * 100
DELAY = 0.002
"""Maximum network latency of a simulated message, in seconds. The average latency is half of the maximum."""
NEVER = 1e6
"""A gossip interval in seconds that is so long that no gossip round begins during a simulation."""
IDLE_KEYS = 20
"""Number of keys in an idle cluster: enough that nodes compare Merkle tree hashes instead of lists of keys."""

Known = Callable[[World], None]
"""A function that sets, for each node of a simulated cluster, which peer addresses discovery returns."""


class Propagation(NamedTuple):
    """The outcome of simulating how one write spreads through a cluster."""

    stored: int
    """Number of nodes that have the write in the end."""
    rounds: float
    """Number of gossip rounds until all nodes had the write; infinite if the simulation had no gossip rounds."""
    bytes: float
    """Average number of bytes that a node sent while the write spread."""
    copies: float
    """Average number of times that a node received the written entry."""
    messages: int
    """Number of push messages that arrived."""
    hops: int
    """Number of pushes on the longest path from the writer to a node."""
    p50: float
    """Median seconds until a push brought the write to a node, over the nodes that pushes reached."""
    last: float
    """Seconds until the last node that pushes reached had the write."""


def _result(world: World, written: Entry, rounds: float, began: float) -> Propagation:
    """Returns the statistics of a finished simulation, whose write was made at the virtual time `began`."""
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
    return Propagation(
        stored=stored,
        rounds=rounds,
        bytes=sent,
        copies=copies,
        messages=len(world.pushes),
        hops=max(depth.values()),
        p50=p50,
        last=last,
    )


def propagate(nodes: int, seed: int, loss: float = 0.0, fanout: int = 0, known: Known | None = None) -> Propagation:
    """Writes at one node of a running cluster, and simulates until all nodes have the write."""
    world = World(nodes, seed, fanout=fanout)
    if known:
        known(world)
    world.run(1)
    for node in world.nodes:
        node.sent = 0
    world.network.loss, world.network.delay = loss, DELAY if fanout else 0.0
    began = world.now
    written = world.nodes[0].put(KEY, VALUE)
    waiting = world.nodes
    while waiting := [node for node in waiting if node.store.get_stored(KEY) != written]:
        world.run(0.1)
    return _result(world, written, world.now - began, began)


def push_only(
    nodes: int, fanout: int, seed: int, loss: float = 0.0, known: Known | None = None, seconds: float = 2.0
) -> Propagation:
    """Simulates one write that spreads only by pushes. All nodes already know the writer's address and node ID."""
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
    """Returns a discovery setup in which each node knows its own random `fraction` of all nodes."""

    def know(world: World) -> None:
        for node in world.nodes:
            world.known_to[node.number] = world.rng.sample(world.addresses, round(fraction * len(world.nodes)))

    return know


def same_subset(fraction: float) -> Known:
    """Returns a discovery setup in which all nodes know one shared `fraction` of the nodes, excluding the writer."""

    def know(world: World) -> None:
        some = world.addresses[-round(fraction * len(world.nodes)) :]
        world.known_to = {node.number: some for node in world.nodes}

    return know


def idle(nodes: int, rounds: int = 10) -> tuple[float, float]:
    """Returns the bytes that a node of an idle cluster sends per gossip round, as (average node, busiest node)."""
    world = World(nodes, seed=1)
    first = world.nodes[0]
    for number in range(IDLE_KEYS):
        first.put(b"key %d" % number, VALUE)
    for node in world.nodes[1:]:
        node.store.merge(first.store.items())
    world.run(rounds)
    sent = [node.sent / rounds for node in world.nodes]
    return mean(sent), max(sent)
