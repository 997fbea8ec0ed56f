"""The broadcast tree: decides which peers get a push from this node, and to which further peers they relay it.

A message reaches N peers with N messages, in about log N hops. Peers are ordered by a hash of their address (their
position on the "hash ring"). The sender splits that order into ranges (branches) and sends to the first peer of each,
which does the same with the rest of its range. A random number in each message (the salt) changes the order, so that
each message takes other routes. See "Push" in `docs/internals/protocol.md`.

Invariants:

- No I/O: this module only decides, so simulations run it, too. `gossip.sync.push.replicator` sends the messages.
- Best effort: where membership views differ, or a peer dies after its ack, some peers get a message twice or not at
  all. Anti-entropy repairs that.
- Peers in backoff are skipped, so that they don't delay the peers behind them in the tree.

Broadcast by ranges of a ring is from El-Ansary et al. 2003, "Efficient Broadcast in Structured P2P Networks".
"""

import random
import re
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache
from hashlib import blake2b
from itertools import pairwise
from typing import NamedTuple

from gossip.bounded import BoundedDict
from gossip.parsing.address import Address
from gossip.pubsub.batches import BATCH
from gossip.store.entries.attributes import is_renewable
from gossip.sync.peers.membership import Membership
from gossip.sync.round.protocol import PeerProtocol
from gossip.sync.wire import codec
from gossip.sync.wire.messages import NO_RELAY, BroadcastRange, Message

RING = 2**64
"""Number of positions on the hash ring: the values 0 to RING - 1 to which peers' addresses are hashed, so that a range
of values can name the peers to relay a push to."""

MAX_RELAYED_SALTS = 10_000
"""Maximum number of message IDs (salts) that a node remembers, so that it relays no message twice. The set of IDs is
cleared when it is full."""

MAX_CHECKED_PEERS = 100
"""Maximum number of peers for which a node checks, on receipt, whether a push must be relayed to any of them. With more
peers the check costs too much CPU, and is left to the replicator thread."""

_is_batch = re.compile(rb"\0" + re.escape(BATCH)).match


class Branch(NamedTuple):
    """A group of peers that are neighbors when sorted by address hash. One gets a push and relays it to the rest."""

    peers: list[tuple[int, Address]]
    """The peers that one of them relays a push to, itself included, as sorted (address hash, address). Never empty."""
    until: int
    """The highest address hash, inclusive, that this group of peers covers. The peer that forwards the push to the
    group also sends it to peers in that range that this node doesn't know."""


# Cached, because each broadcast sorts all peers by this hash to split them into groups, and hashing 10,000 addresses
# takes 17 ms.
@lru_cache(maxsize=2**16)
def _hash(address: Address) -> int:
    return int.from_bytes(blake2b(str(address).encode(), digest_size=8).digest(), "big")


def ring_positions(salt: int, peers: Iterable[Address]) -> list[int]:
    """Returns each peer's position on the hash ring. Each `salt` orders the peers differently."""
    # Each address hash is multiplied by this factor, made from the message's random number, to shuffle the peers. It is
    # odd, so different hashes stay different modulo 2**64.
    factor = 2 * salt + 1
    return [_hash(address) * factor & (RING - 1) for address in peers]


def whole_ring(salt: int) -> BroadcastRange:
    """Returns the range of all address hashes, with which a new broadcast starts so that it covers every peer.

    `salt` is the broadcast's random number, which is mixed into the hashes to shuffle the peers.
    """
    return BroadcastRange(salt, 0, RING - 1)


def peers_within(peers: Sequence[Address], within: BroadcastRange) -> list[tuple[int, Address]]:
    """Returns the peers whose salted address hash is in the relay range `within`, each as (hash, address)."""
    salt, after, until = within
    pairs = zip(ring_positions(salt, peers), peers, strict=True)
    return [(at, address) for at, address in pairs if after < at <= until]


def branches(peers: Sequence[Address], within: BroadcastRange, fanout: int) -> list[Branch]:
    """Splits the peers whose salted address hash is in `within` into at most `fanout` groups, whose sizes differ by at
    most one. One peer of each group gets a push and relays it to the others."""
    found = sorted(peers_within(peers, within))
    count = min(fanout, len(found))
    if not count:
        return []
    bounds = [len(found) * number // count for number in range(count + 1)]
    return [
        Branch(found[start:end], found[end][0] - 1 if end < len(found) else within.until)
        for start, end in pairwise(bounds)
    ]


@dataclass
class Delivery:
    """One push to one peer, as yielded by the generator `Broadcaster.deliver`. If the peer acks, the caller sets
    `accepted` before resuming the generator, which otherwise tries the next of the peers that this one was to relay
    to."""

    address: Address
    message: Message
    accepted: bool = False


class Broadcaster:
    """Decides which peers get which messages from this node. It neither sends nor waits, so simulations run it too."""

    def __init__(self, protocol: PeerProtocol, peers: Membership, fanout: int, rng: random.Random) -> None:
        """`fanout` is the maximum number of peers that get a message directly and relay it; 0 disables pushes."""
        self._protocol = protocol
        self._peers = peers
        self.fanout = fanout
        self._rng = rng
        self._relayed: BoundedDict[int, None] = BoundedDict(MAX_RELAYED_SALTS)
        """The random IDs (salts) of the messages already relayed, for deduplication. A sender retries when an ack is
        lost, and relaying each retry would multiply the traffic on a lossy network."""

    def relay(self, message: Message) -> Iterator[list[Delivery]] | None:
        """Returns the sends that forward a received push to the peers that its `relay_to` names. They come as lists:
        the sends of one list are made concurrently, and their acks decide the next list.

        Returns None if there is nothing to relay, or if the push is a duplicate.
        """
        within = message.relay_to
        if within == NO_RELAY or not (self.fanout and message.entries) or within.salt in self._relayed:
            return None
        # Collects the IDs of the nodes that wrote the entries, to skip a node that has them all. An entry whose TTL or
        # last-use time any node may update gives None instead, as the node that wrote it may lack the update.
        writers = {
            None if is_renewable(entry.attributes) and not _is_batch(key) else entry.origin
            for key, entry in message.entries
        }
        # If one node wrote all the entries, it has them already, so this node doesn't forward the push to it.
        only_writer = writers.pop() if len(writers) == 1 else None
        receivers = self._peers.view().push_targets_except(only_writer)
        if len(receivers) <= MAX_CHECKED_PEERS and not peers_within(receivers, within):
            return None  # there is no peer to relay to, so don't wake the replicator thread
        self._relayed[within.salt] = None
        return self.deliver([key for key, _ in message.entries], within, message.more_follows, only_writer)

    def deliver(
        self,
        keys: Iterable[bytes],
        within: BroadcastRange | None = None,
        more: bool = False,
        except_node: int | None = None,
        fanout: int | None = None,
    ) -> Iterator[list[Delivery]]:
        """Yields the sends that bring these keys' entries to the peers whose address hash is in `within`, or to all.

        The peers are split into groups (branches). The sends of one list can be made concurrently, as each is for
        another branch. In each branch, peers are tried in order until one accepts the message. That peer relays it to
        the rest of its branch.

        `more` says that more messages will follow at once (a bulk load). The writing node then sends each message to
        only one peer, which relays it: peers merge more slowly than this node sends, so sending to more at once gains
        nothing. `except_node` is the ID of a node to skip. `fanout` overrides the number of branches.
        """
        if not self.fanout:
            return
        fanout = fanout or (1 if more and within is None else self.fanout)
        waiting = deque(keys)
        while waiting:
            view = self._peers.view()
            peers = view.push_targets_except(except_node)
            if not peers:
                return
            message = self._protocol.push_message(waiting)
            if not message.entries:
                continue
            message.more_follows = more
            codec.cache_encodings((message,))
            # The last peer of each branch gets the push as it is, and relays it to nobody. But if this node skips any
            # peer because of failures, that last peer may still reach it.
            last = message if len(view.push_targets) >= view.size else None
            if last and within is None and len(peers) <= fanout:  # fast path: push directly to every peer
                yield [Delivery(address, last) for address in peers]
                continue
            ring = within or whole_ring(self._rng.getrandbits(64))
            untried = [(branch.until, deque(branch.peers)) for branch in branches(peers, ring, fanout)]
            while untried:
                deliveries = []
                for until, others in untried:
                    position, address = others.popleft()
                    if last and not others:
                        deliveries.append(Delivery(address, last))
                        continue
                    relay_to = BroadcastRange(ring.salt, position, until)
                    deliveries.append(Delivery(address, codec.with_relay_range(message, relay_to)))
                yield deliveries
                pairs = zip(untried, deliveries, strict=True)
                untried = [branch for branch, delivery in pairs if branch[1] and not delivery.accepted]
