"""The lean model: simulates how a write spreads with arrays in place of nodes, so that a million nodes fit in memory.

Gossip rounds: each node contacts one random other node. If either node had the write when the round began, both have it
afterwards. That takes one request if the contacted node has the write, and a second request if the caller has it.

Broadcast: a node splits its range of the ring of peers into branches. The first peer of each branch gets the message,
and relays it to the rest of the branch. If that peer doesn't reply in time, the sender tries the next peer of the
branch. Each node relays a message only once.

`tests/simulation/test_lean.py` checks both models against the real code.
"""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

Numbers = NDArray[np.int64]
Flags = NDArray[np.bool_]


def rounds(nodes: int, seed: int, loss: float = 0.0, churn: float = 0.0, first: int = 1) -> Iterator[int]:
    """Yields, without end, how many nodes store a write after each round. The `first` nodes store it from the start.

    `loss` is the probability that a message is lost. After each round, the fraction `churn` of the nodes is replaced by
    empty ones, but none of the first.
    """
    rng = np.random.default_rng(seed)
    numbers = np.arange(nodes)
    stored = numbers < first
    while True:
        peers = rng.integers(0, nodes - 1, nodes)
        peers += peers >= numbers  # Skips each node's own number, so that no node contacts itself.
        answered = rng.random(nodes) >= 1 - (1 - loss) ** 2
        second_arrives = rng.random(nodes) >= loss
        peer_stored = stored[peers]
        receives = ~stored & peer_stored & answered
        sends = stored & ~peer_stored & answered & second_arrives
        stored[receives] = True
        stored[peers[sends]] = True
        stored[first + rng.choice(nodes - first, round(churn * nodes), replace=False)] = False
        yield int(stored.sum())


def rounds_to_all(nodes: int, seed: int, loss: float = 0.0, first: int = 1) -> int:
    """Returns after how many rounds all nodes store a write."""
    return next(number for number, stored in enumerate(rounds(nodes, seed, loss, first=first), 1) if stored == nodes)


class BroadcastResult(NamedTuple):
    """The outcome of one simulated broadcast, without help from gossip rounds."""

    reached: int
    """Number of nodes that have the write in the end, including the writer."""
    messages: int
    """Number of messages that arrived, including duplicates."""
    hops: int
    """Number of hops on the longest path from the writer to a node."""
    timeouts: float
    """Median, over the reached nodes, of the number of timeouts that delayed the write on its path to the node."""


class _Deliveries(NamedTuple):
    """Delivered messages as parallel arrays, with one index per message. Nodes are numbered in ring order."""

    node: Numbers
    last: Numbers
    """For each message, the last node of the branch to which the receiver must relay the message."""
    timeouts: Numbers
    """For each message, the number of timeouts on its path from the writer."""
    hops: Numbers

    def only(self, which: Flags | Numbers) -> "_Deliveries":
        """Returns the messages that a boolean mask or an array of indexes selects."""
        return _Deliveries(*(column[which] for column in self))


def broadcast(nodes: int, fanout: int, seed: int, loss: float = 0.0) -> BroadcastResult:
    """Simulates the broadcast of one write. `loss` is the probability that a message or a reply is lost."""
    rng = np.random.default_rng(seed)
    # For each node except the writer: the timeouts on the write's path to the node, or -1 while it is not reached.
    timeouts = np.full(nodes - 1, -1)
    messages = hops = 0
    # The writer is node -1, so that its branch, up to the last node, holds all other nodes.
    waiting = _Deliveries(node=np.array([-1]), last=np.array([nodes - 2]), timeouts=np.array([0]), hops=np.array([0]))
    while waiting.node.size:
        now = waiting.timeouts == waiting.timeouts.min()
        arrived = _relay(waiting.only(now), fanout, loss, rng)
        messages += arrived.node.size
        new = arrived.only(timeouts[arrived.node] < 0)
        _, first_per_node = np.unique(new.node, return_index=True)
        new = new.only(first_per_node)
        timeouts[new.node] = new.timeouts
        hops = max(hops, int(new.hops.max(initial=0)))
        waiting = _join([waiting.only(~now), new])
    reached = timeouts[timeouts >= 0]
    return BroadcastResult(reached.size + 1, messages, hops, float(np.median(reached)) if reached.size else 0.0)


def _relay(received: _Deliveries, fanout: int, loss: float, rng: np.random.Generator) -> _Deliveries:
    """Returns the messages that arrive when each receiver of `received` relays to all of its branches in parallel."""
    peers = received.last - received.node
    branches = np.minimum(fanout, peers)
    made = [received.only(branches < 0)]  # Begins with an empty selection, because `_join` needs at least one.
    for number in range(fanout):
        senders = np.flatnonzero(branches > number)
        node, last = (received.node[senders] + peers[senders] * n // branches[senders] for n in (number, number + 1))
        node += 1
        timeouts = received.timeouts[senders]
        while senders.size:
            arrives, answered = (rng.random(senders.size) >= loss for _ in range(2))
            made.append(_Deliveries(node, last, timeouts, received.hops[senders] + 1).only(arrives))
            fails = ~(arrives & answered)
            again = fails & (node < last)
            senders, node, last, timeouts = senders[again], node[again] + 1, last[again], timeouts[again] + 1
    return _join(made)


def _join(groups: list[_Deliveries]) -> _Deliveries:
    """Returns all messages of several `_Deliveries` as one."""
    return _Deliveries(*map(np.concatenate, zip(*groups, strict=True)))
