"""A snapshot of the membership table, with the peer lists that gossip rounds, pushes and waiting writes need.

Invariant: a snapshot never changes. `Membership` builds another one, so that readers need no lock.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence, Set
from functools import cached_property
from typing import NamedTuple

from gossip.parsing.address import Address
from gossip.sync.peers.member import Member
from gossip.sync.wire.messages import State

NEW_POD_SECONDS = 30.0
"""Seconds for which requests to a new pod may fail before a lone node takes that for a partition. That is less than the
40 s after which a pod whose packets are dropped starts alone. A firewall that rejects them looks like a slow start."""


class Roster(NamedTuple):
    """The peers by which a write's acks are judged. `MembershipView` describes the fields."""

    size: int
    awaited: Set[int | Address]
    needs_any_ack: bool


class MembershipView:
    """The membership table at one moment. Each derived list is computed on first use and cached, because the lists are
    read for every push."""

    def __init__(
        self,
        listed: Sequence[Address],
        peers: dict[Address, Member],
        removed: dict[Address, Member],
        own_until: Mapping[Address, float],
        copying: Collection[int | None],
        now: float,
        valid_until: float,
    ) -> None:
        """`listed` has the addresses that discovery returned, `removed` the removed peers that still count for
        majorities, `own_until` until when each address of this node itself is skipped, and `copying` the IDs of the
        peers that are copying the map. The snapshot is taken at `now`. All times are in monotonic seconds."""
        self.listed = listed
        """The addresses that discovery returned when this snapshot of the membership was built."""
        self.valid_until = valid_until
        """The monotonic time at which this snapshot of the membership expires, because a peer's backoff or another
        timeout ends then."""
        self.addresses: Sequence[Address] = [*peers]
        """All addresses in the membership table, including any that lead to this node itself."""
        others = peers.copy()
        for address, until in own_until.items():
            if until > now:
                others.pop(address, None)
        self.peers: Mapping[Address, Member] = others
        """The membership record of each peer address, except for the addresses that lead to this node itself."""
        self.removed = {address: peer for address, peer in removed.items() if address not in peers}
        self.copying = copying
        self._now = now
        self._ever_own = {*own_until}

    @cached_property
    def known(self) -> Sequence[Address]:
        """The addresses of all peers, in any state."""
        return [*self.peers]

    @cached_property
    def shown(self) -> Mapping[Address, Member]:
        """The records that reports show.

        They include the failing peers that were removed but still count for majorities, because DNS may not list a
        lost pod yet. They leave out an address that has ever led to this node itself, unless another node has answered
        there since.
        """
        peers = {at: peer for at, peer in self.peers.items() if at not in self._ever_own or peer.has_answered}
        return peers | {address: peer for address, peer in self.removed.items() if peer.fault}

    @property
    def includes_self(self) -> bool:
        """Whether discovery lists an address of this node itself."""
        return any(address not in self.peers for address in self.listed)

    @cached_property
    def probe_targets(self) -> Sequence[Address]:
        """The addresses that are unreachable or have left. They get no pushes, only an occasional attempt to sync."""
        return [address for address, peer in self.peers.items() if peer.is_probe_only]

    @cached_property
    def gossip_targets(self) -> Sequence[Address]:
        """The candidates for a gossip round: the peers that are neither unreachable nor have left the cluster. If there
        is no such peer, all peers."""
        return [address for address, peer in self.peers.items() if not peer.is_probe_only] or self.probe_targets

    @cached_property
    def push_targets(self) -> Sequence[Address]:
        """One address of each node that gets pushes, because it is not in backoff."""
        return [*self._push_targets_by_node.values()]

    def push_targets_except(self, node_id: int | None) -> Sequence[Address]:
        """Returns `push_targets` without the node that has this ID."""
        if node_id not in self._push_targets_by_node:
            return self.push_targets
        return [address for node, address in self._push_targets_by_node.items() if node != node_id]

    @cached_property
    def _push_targets_by_node(self) -> Mapping[int | Address, Address]:
        now = self._now
        return _one_address_per_node(
            {address: peer for address, peer in self.peers.items() if not peer.failures or peer.backoff_until <= now}
        )

    @cached_property
    def presumed_alive(self) -> Mapping[int | Address, Address]:
        """One address of each node that is presumed alive, by node ID; by address if the ID is unknown."""
        return _one_address_per_node({at: peer for at, peer in self.peers.items() if peer.is_presumed_alive})

    @cached_property
    def awaited(self) -> Mapping[int | Address, Address]:
        """The part of `presumed_alive` that `wait=all` writes wait for."""
        return {node: address for node, address in self.presumed_alive.items() if node not in self.copying}

    @cached_property
    def needs_any_ack(self) -> bool:
        """Whether any peer that counts may serve reads, unlike a pod that is about to start or is copying the map."""
        return not all(self._is_new_pod(peer) for peer in self._counting.values())

    @cached_property
    def roster(self) -> Roster:
        """The peers by which a write's acks are judged."""
        return Roster(self.size, self.awaited.keys(), self.needs_any_ack)

    def _is_new_pod(self, peer: Member) -> bool:
        is_new = peer.is_younger if peer.node_id is None else peer.node_id in self.copying
        return is_new and peer.failing_seconds < NEW_POD_SECONDS

    @cached_property
    def running(self) -> Mapping[int | Address, Address]:
        """One address of each known node that is neither dead, nor has left, nor is copying, by node ID."""
        peers = {at: peer for at, peer in self.peers.items() if peer.node_id is not None and not peer.is_dead_or_left}
        return {node: address for node, address in _one_address_per_node(peers).items() if node not in self.copying}

    @cached_property
    def callers(self) -> Mapping[int | Address, Address]:
        """One address of each peer that may be running, or has sent a message since its last answer."""
        peers = {at: peer for at, peer in self.peers.items() if peer.revivals or not peer.is_dead_or_left}
        return _one_address_per_node(peers)

    @cached_property
    def size(self) -> int:
        """The number of peers that count for a majority: all that have not left, also the recently removed."""
        return _count_nodes(self._counting)

    @cached_property
    def possibly_running(self) -> int:
        """Like `size`, but without dead addresses at which no node was ever known, such as unused ports in a list."""
        peers = self._counting
        return _count_nodes({at: peer for at, peer in peers.items() if peer.node_id or not peer.is_dead_or_left})

    @cached_property
    def healthy(self) -> int:
        """The number of peers that writes wait for, and whose latest request, if any, has succeeded."""
        peers = {at: peer for at, peer in self.peers.items() if peer.is_presumed_alive and not peer.failures}
        return _count_nodes({at: peer for at, peer in peers.items() if peer.node_id not in self.copying})

    @cached_property
    def silent_node_ids(self) -> Set[int | None]:
        """The IDs of the nodes for which the latest request to each address has failed."""
        peers = self.peers.values()
        return {peer.node_id for peer in peers if peer.failures} - {peer.node_id for peer in peers if not peer.failures}

    @cached_property
    def misses_peer(self) -> bool:
        """Whether requests fail to a peer that may be running, and so may take writes that this node doesn't get."""
        return any(map(_may_run_unreached, self._counting.values()))

    @cached_property
    def doubts_peer(self) -> bool:
        """Whether requests fail to an address that is too new to tell a pod that starts from one behind a fault."""
        failing = (peer for peer in self._counting.values() if peer.failures and peer.state is not State.DEAD)
        return any(not (peer.was_heard or peer.has_left or _may_run_unreached(peer)) for peer in failing)

    @cached_property
    def _counting(self) -> dict[Address, Member]:
        return {address: peer for address, peer in self.peers.items() if peer.state is not State.LEFT} | self.removed

    @cached_property
    def alive_node_ids(self) -> frozenset[int | None]:
        return frozenset(peer.node_id for peer in self.peers.values() if peer.state is State.ALIVE)

    @cached_property
    def by_host(self) -> Mapping[str, list[Address]]:
        return _group((address.host, address) for address in self.peers)

    @cached_property
    def verified_hosts(self) -> Mapping[str, Address]:
        """By IP address, the addresses that discovery lists or at which a node of this cluster has answered."""
        answered = (address for address, peer in self.peers.items() if peer.has_answered)
        return {address.host: address for address in (*answered, *self.listed)}

    @cached_property
    def by_node(self) -> Mapping[int | None, list[Address]]:
        return _group((peer.node_id, address) for address, peer in self.peers.items())

    @cached_property
    def removed_by_node(self) -> Mapping[int | None, list[Address]]:
        """The addresses of removed peers that still count for majorities, by node ID."""
        return _group((peer.node_id, address) for address, peer in self.removed.items())


def _may_run_unreached(peer: Member) -> bool:
    if peer.was_heard:
        return bool(peer.fault)  # even a refused connection may come from a firewall
    # Nothing listens at an unused port in a list, or in a pod that is about to start.
    is_overdue = peer.failing_seconds >= NEW_POD_SECONDS and not peer.has_left
    return peer.state is not State.DEAD and (bool(peer.fault) or is_overdue)


def _count_nodes(peers: dict[Address, Member]) -> int:
    """Returns how many nodes may run at these addresses.

    One node may have an IPv4 and an IPv6 address and answer at only one of them. So the result is the number of known
    node IDs or of addresses in one IP family, whichever is greater.
    """
    nodes = {peer.node_id for peer in peers.values()} - {None}
    families = Counter(":" in address.host for address in peers)
    return max(len(nodes), *families.values(), 0)


def _group[T](pairs: Iterable[tuple[T, Address]]) -> Mapping[T, list[Address]]:
    groups: dict[T, list[Address]] = {}
    for group, address in pairs:
        groups.setdefault(group, []).append(address)
    return groups


def _one_address_per_node(peers: dict[Address, Member]) -> dict[int | Address, Address]:
    """Returns one address of each node, by node ID; by address if the ID is unknown.

    Of a node's addresses, the lowest one without failures is chosen, so that all nodes build the same broadcast tree.
    """
    nodes: dict[int | Address, Address] = {}
    for address, peer in peers.items():
        node = address if peer.node_id is None else peer.node_id
        if (other := nodes.setdefault(node, address)) is not address:
            nodes[node] = min(other, address, key=lambda at: (peers[at].failures > 0, at))
    return nodes
