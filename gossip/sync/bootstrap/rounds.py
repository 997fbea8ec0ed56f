"""The requests of a node that is not ready. The gossip thread runs these rounds in place of its own."""

from collections.abc import Callable
from itertools import takewhile

from gossip.address import Address
from gossip.sync.bootstrap.phases import Bootstrap
from gossip.sync.peers.membership import Membership
from gossip.sync.peers.silence import SILENCE_SECONDS
from gossip.sync.syncer import PROBE_SECONDS, REQUEST_SECONDS, Syncer
from gossip.sync.wire.messages import State, SyncResult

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
        syncer: Syncer,
        peers: Membership,
        is_starting: Callable[[Address], bool] = lambda _: False,
    ) -> None:
        """`is_starting` asks a peer that refuses this node whether it has no map yet, and may block."""
        self._bootstrap = bootstrap
        self._syncer = syncer
        self._peers = peers
        self._is_starting = is_starting

    def round(self) -> SyncResult | None:
        """Runs one round. Returns the result of its last sync; None if there is no peer or the sync failed."""
        bootstrap = self._bootstrap
        chosen = bootstrap.next_peer()
        address, timeout = chosen or self._peers.pick(), self._timeout(chosen) if chosen else REQUEST_SECONDS
        result = self._syncer.sync(address, timeout) if address else None
        if address and result and result.peer and result.peer.leaving and not bootstrap.is_ready:
            # A leaving peer takes no writes, but its answer to a join names the other nodes that have copied its map.
            self._syncer.join([address])
        if bootstrap.is_strict and not bootstrap.is_ready:
            bootstrap.on_starting_refusers([*takewhile(self._is_starting, sorted(self._peers.refusals()))])
        bootstrap.advance()
        if unjoined := bootstrap.peers_to_join():
            bootstrap.on_joined(self._syncer.join(unjoined))
            # One more sync fetches the writes that were acked before the peers knew of this node.
            if address and result:
                result = self._syncer.sync(address, timeout)
            bootstrap.advance()
        return result

    def delay(self, interval: float) -> float:
        """Returns the seconds until the next round, where a ready node would wait for `interval`."""
        if unjoined := self._bootstrap.peers_to_join():
            return JOIN_RETRY_SECONDS if all(map(self._peers.failed_recently, unjoined)) else FAST_RETRY_SECONDS
        address = self._bootstrap.next_peer()
        is_retry = self._peers.failed_recently(address) if address else self._peers.known()
        return min(interval, MAX_INTERVAL_SECONDS) if is_retry else FAST_RETRY_SECONDS

    def _timeout(self, address: Address) -> float:
        """Returns the seconds for a first answer. They are few, so that silent peers don't use up the time limits."""
        if self._peers[address].state is State.UNREACHABLE:
            return PROBE_SECONDS
        return REQUEST_SECONDS if self._peers.failed_recently(address) else SILENCE_SECONDS
