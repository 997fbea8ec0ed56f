"""Joins each peer's health (`health.py`) with its stats, for `/peers` and the metrics.

Invariant: a node appears once, under the verdict on its address. A process that another has replaced doesn't appear.
"""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from gossip.parsing.address import Address
from gossip.sync.peers.health import Health, health_of
from gossip.sync.peers.member import Member
from gossip.sync.peers.peer_stats import KEEP_BRIEF_CALLER_SECONDS, PeerStats, PeerStatsTable, SyncState


class Overview(NamedTuple):
    """All peers of a node at one moment."""

    peers: list[PeerStats]
    """The peers that are probably running, the most recently heard peer first."""
    not_heard: list[Address]
    """The known addresses of none of the `peers`. A large cluster has some that this node just has not picked."""
    failing: list[Address]
    """The addresses in `not_heard` whose health is FAILING."""
    left: list[Address]
    """The addresses in `not_heard` whose health is LEFT."""
    never_heard: list[Address]
    """The addresses in `not_heard` whose health is UNKNOWN, and at which no node was ever heard."""
    last_seen: list[PeerStats]
    """The last stats of the nodes that were at the addresses in `failing` and `left`."""

    @property
    def in_sync(self) -> int:
        """Number of peers that are in sync."""
        return sum(peer.sync_state is SyncState.IN_SYNC for peer in self.peers)

    @property
    def out_of_sync(self) -> int:
        """Number of peers with a lasting difference, and of failing addresses."""
        return sum(peer.sync_state is SyncState.DIFFERENT for peer in self.peers) + len(self.failing)


def overview_of(members: Mapping[Address, Member], table: PeerStatsTable) -> Overview:
    """Returns the overview of the `members`, and of the nodes that call without being among them."""
    is_running = {address: _is_running(member) for address, member in members.items()}
    # Of a node's several addresses, a running one comes last, and so wins.
    addresses = {members[at].node_id: at for at in sorted(members, key=is_running.__getitem__)}
    # A member forgets its node's ID if an unidentified node joins, which may be the same one.
    unidentified = {address for address, member in members.items() if member.node_id is None}
    peers = []
    for stats in table.latest():
        if address := addresses.get(stats.node_id, stats.address if stats.address in unidentified else None):
            if is_running[address] or (members[address].is_leaving and stats.sender.leaving):
                peers.append(stats._replace(address=address))
        elif table.is_unknown_caller(stats):
            peers.append(stats)

    listed, heard = {peer.address for peer in peers}, {peer.node_id for peer in peers}
    not_heard = [
        address
        for address, member in members.items()
        if address not in listed and not (is_running[address] and member.node_id in heard)
    ]
    failing = [address for address in not_heard if health_of(members[address]) is Health.FAILING]
    left = [address for address in not_heard if health_of(members[address]) is Health.LEFT]
    never_heard = [address for address in not_heard if is_running[address] and not members[address].was_heard]
    # The most recently heard node comes last, and so wins.
    last_at = {stats.address or addresses.get(stats.node_id): stats for stats in reversed(table.all())}
    last_seen = [last_at[address]._replace(address=address) for address in failing + left if address in last_at]
    gone_names = {stats.sender.name for stats in last_seen if stats.sender.name}
    peers = [stats for stats in peers if not _seems_restarted(stats, gone_names)]
    return Overview(peers, not_heard, failing, left, never_heard, last_seen)


def _seems_restarted(stats: PeerStats, gone_names: Collection[str]) -> bool:
    """Returns whether a new caller has the name of a failing or left peer, whose address then stands for both.

    The next request to that address tells. Nodes on one host may share a name, so a caller that goes on is shown.
    """
    if stats.address or stats.uncalled_since is None:
        return False
    return stats.sender.name in gone_names and stats.last_heard - stats.uncalled_since <= KEEP_BRIEF_CALLER_SECONDS


def _is_running(member: Member) -> bool:
    return health_of(member) in (Health.UP, Health.UNKNOWN)
