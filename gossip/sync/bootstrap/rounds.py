"""The requests of a node that is not ready. The gossip thread runs these rounds in place of its own."""

from collections.abc import Callable
from functools import partial

from gossip.parsing.address import Address
from gossip.sync.bootstrap.phases import Bootstrap, Phase
from gossip.sync.peers.membership import Membership
from gossip.sync.peers.readiness import Readiness
from gossip.sync.peers.silence import SILENCE_SECONDS
from gossip.sync.round.initiator import EXCHANGE_SECONDS, PROBE_SECONDS, Initiator
from gossip.sync.wire.messages import OTHER_CLUSTER_ADVICE, OtherCluster, PeerFault, State, SyncResult

MAX_INTERVAL_SECONDS = 1.0
"""Upper limit on the gossip interval during the bootstrap, which must retry failed peers before it gives them up."""

JOIN_RETRY_SECONDS = 0.25
"""Seconds between the attempts to join peers that have failed."""

FAST_RETRY_SECONDS = 0.02
"""Seconds between two rounds while there are peers that have not failed, or discovery has found none yet."""


class BootstrapRounds:
    """Syncs with the peers that the bootstrap chooses, and joins them. Only the gossip thread uses it."""

    def __init__(
        self,
        bootstrap: Bootstrap,
        initiator: Initiator,
        peers: Membership,
        ask_readiness: Callable[[Address], Readiness],
    ) -> None:
        """`ask_readiness` asks the node at an address whether it has a map, and may block."""
        self._bootstrap = bootstrap
        self._initiator = initiator
        self._peers = peers
        self._ask_readiness = ask_readiness

    def round(self) -> SyncResult | None:
        """Runs one round. Returns the result of its last sync; None if there is no peer or the sync failed."""
        bootstrap = self._bootstrap
        chosen = bootstrap.next_peer()
        address, timeout = chosen or self._peers.pick(), self._timeout(chosen) if chosen else EXCHANGE_SECONDS
        result = self._initiator.sync(address, timeout, on_fault=partial(self._on_fault, address)) if address else None
        if address and result and result.peer and result.peer.leaving and not bootstrap.is_ready:
            # A leaving peer takes no writes, but its answer to a join names the other nodes that have copied its map.
            self._initiator.join([address])
        bootstrap.advance()
        if unjoined := bootstrap.peers_to_join():
            self._join(unjoined)
            # One more sync fetches the writes that were acked before the peers knew of this node.
            if address and result:
                result = self._initiator.sync(address, timeout)
        bootstrap.check_renames()
        bootstrap.advance()
        return result

    def _on_fault(self, address: Address, fault: PeerFault) -> None:
        """Looks for evidence of a map at an address that has accepted the connection, but failed the sync."""
        is_worth_asking = self._bootstrap.phase is Phase.COPYING and fault.state in (State.SUSPECT, State.REJECTED)
        readiness = self._ask_readiness(address) if is_worth_asking else Readiness.UNKNOWN
        if readiness is Readiness.OTHER_CLUSTER:  # the sync can't show that if TLS fails
            fault = OtherCluster(f"the node at {address} belongs to another cluster; {OTHER_CLUSTER_ADVICE}")
            self._initiator.report(address, fault)
        self._bootstrap.on_failure(address, fault, readiness)

    def _join(self, peers: list[Address]) -> None:
        joined, refusers = self._initiator.join(peers), self._peers.passing_refusals()
        excused = [peer for peer in peers if peer in refusers and self._ask_readiness(peer) is Readiness.STARTING]
        self._bootstrap.on_joined(joined, excused)

    def delay(self, interval: float) -> float:
        """Returns the seconds until the next round, where a ready node would wait for `interval`."""
        if unjoined := self._bootstrap.peers_to_join():
            return JOIN_RETRY_SECONDS if all(map(self._peers.failed_recently, unjoined)) else FAST_RETRY_SECONDS
        address = self._bootstrap.next_peer()
        is_retry = self._bootstrap.has_failed(address) if address else self._peers.view().known
        return min(interval, MAX_INTERVAL_SECONDS) if is_retry else FAST_RETRY_SECONDS

    def _timeout(self, address: Address) -> float:
        """Returns the first request's timeout. It is short, so that silent peers don't use up the time limits."""
        if self._peers[address].state is State.UNREACHABLE:
            return PROBE_SECONDS
        return EXCHANGE_SECONDS if self._peers.failed_recently(address) else SILENCE_SECONDS
