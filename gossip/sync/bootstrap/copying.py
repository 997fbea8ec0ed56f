"""The bootstrap's first phase: collects what each address has shown of the map, until the node may stop copying.

The copy ends as soon as the node is in sync with a ready peer. Either node may have begun that sync, and discovery need
not have found all peers, because this one has the cluster's map. `verdicts.py` says when the copy ends otherwise.

Invariant: while the map keeps growing, the copy has no time limit.
"""

import math
from collections.abc import Callable, Collection, Sequence

from gossip.address import Address
from gossip.clock import MonotonicSeconds
from gossip.sync.bootstrap.verdicts import STRICT, Finding, Situation, Verdict, Wait, decide
from gossip.sync.peers.discovery import AnyDiscovery, search_seconds
from gossip.sync.peers.membership import Membership
from gossip.sync.wire.messages import MESSAGE_BUDGET, NodeMeta, State, SyncResult

PROGRESS_BYTES = MESSAGE_BUDGET
"""Growth of the map that counts as progress: one full message. A peer with more to send fills its messages, so a peer
that sends only an occasional key can't keep this node waiting."""

_LIMIT_OF_REFUSAL = {"future": "MAX_CLOCK_SKEW", "large": "the release", "full": "MAX_STORE_BYTES"}
"""The setting or property to compare on both nodes, by the reason for which the store refuses a peer's entry."""

_WORTH_ASKING = (Verdict.PENDING, Verdict.SILENT, Verdict.STARTING_REFUSER, Verdict.REFUSES)


class Copy:
    """The state of one copy of the map. The caller holds the bootstrap's lock."""

    def __init__(
        self, peers: Membership, discoveries: Sequence[AnyDiscovery], now: Callable[[], MonotonicSeconds], strict: bool
    ) -> None:
        self._peers = peers
        self._discoveries = discoveries
        self._now = now
        self._strict = strict
        self._last_progress = now()
        self._next_progress_bytes = 0
        """The size at which the map has made progress again; 0 before the first entries arrive."""
        self._has_met_peer = False
        self._exhausted: set[Address] = set()
        """The peers that have no more entries for this node."""
        self._source: Address | None = None
        """The last ready peer that has sent entries."""
        self.starting_refusers: set[Address] = set()
        """The peers that refuse this node, but have no map."""
        self.shortfalls: dict[Address, str] = {}
        """For each peer whose entries this node could not copy: the reason."""

    # Questions

    def wait(self) -> Wait:
        """Returns how long the node goes on copying without progress, and why."""
        any_node_answers = self._has_met_peer or self._peers.includes_self()
        for source in self._discoveries if self._strict else ():
            if reason := source.blind_reason(any_node_answers):
                return Wait(math.inf, f"{reason} {STRICT}")
        situation = Situation(
            is_strict=self._strict,
            has_met_peer=self._has_met_peer,
            has_entries=self._next_progress_bytes > 0,
            search_seconds=search_seconds(self._discoveries, any_node_answers),
            lone_search_seconds=search_seconds(self._discoveries, any_node_answers=False),
        )
        # The addresses are read last. Otherwise, a lookup that ends in between could end the copy although it has just
        # found a peer.
        findings = [self._finding(address) for address in sorted(self._peers.known())]
        wait = decide(findings, situation)
        causes = [cause for verdict, cause in findings if verdict is Verdict.STARTING_REFUSER]
        return wait._replace(reason=causes[0]) if causes and wait.seconds < math.inf else wait

    @property
    def idle_seconds(self) -> float:
        """Seconds since the latest progress."""
        return self._now() - self._last_progress

    def next_peer(self) -> Address | None:
        """Returns a peer that may still have entries for this node, a healthy one if possible; None if none has."""
        return next((at for at in self._peers.best_first() if self._finding(at).verdict in _WORTH_ASKING), None)

    def _finding(self, address: Address) -> Finding:
        peer = self._peers[address]
        if peer.refusal:
            verdict = Verdict.STARTING_REFUSER if address in self.starting_refusers else Verdict.REFUSES
            return Finding(verdict, f"the peer at {address} refuses this node: {peer.refusal}")
        if peer.is_dead_or_left and not peer.is_leaving:
            is_new = peer.state is State.DEAD and address not in self._exhausted
            return Finding(Verdict.DEAD if is_new else Verdict.GONE)
        if address in self.shortfalls and peer.state is not State.UNREACHABLE:
            return Finding(Verdict.STUCK, self.shortfalls[address])
        if address in self._exhausted:
            return Finding(Verdict.NO_MAP)
        return Finding(Verdict.SILENT if peer.state is State.UNREACHABLE else Verdict.PENDING)

    # Events

    def restart_timer(self) -> None:
        """Makes the time limits count from now."""
        self._last_progress = self._now()

    def on_entries(self, address: Address, peer: NodeMeta, size: int) -> bool:
        """Records that a peer has sent entries, after which the map has `size` bytes. Returns whether that is
        progress."""
        self._has_met_peer = True
        if not peer.starting:
            self._source = address
        if size < self._next_progress_bytes:
            return False
        self.restart_timer()
        self._next_progress_bytes = size + PROGRESS_BYTES
        if not peer.starting:
            # Other new nodes copy from this peer, too. If it stops, only they may have its entries, so they are asked
            # again.
            self._exhausted.clear()
        return True

    def on_exchange(self, address: Address, result: SyncResult) -> None:
        """Records a sync that this node began, and in which the peer answered each request."""
        self._has_met_peer = True
        if shortfall := shortfall_of(address, result):
            self.shortfalls[address] = shortfall
        if result.in_sync or result.complete or not result.merged.applied:
            self._exhausted.add(address)

    def on_starting_refusers(self, peers: Collection[Address]) -> None:
        """Records which of the peers that refuse this node have no map."""
        self.starting_refusers = {*peers}

    def forget_shortfalls(self) -> None:
        """Records that this node has got the entries that it had missed."""
        self.shortfalls = {}

    def give_up(self, has_waited: bool) -> None:
        """Records whose maps this node lacks, as it ends the copy without the map of a ready peer."""
        unasked: Collection[Address] = {*self._peers.known()} - self._exhausted - self.starting_refusers
        missed = {address for address in unasked if has_waited and self._peers[address].state is not State.LEFT}
        if self._source:
            missed.add(self._source)
        reasons = {address: f"the peer at {address} did not give this node its whole map" for address in sorted(missed)}
        self.shortfalls = self.shortfalls or reasons


def shortfall_of(address: Address, result: SyncResult) -> str | None:
    """Returns why a sync left entries of a ready peer uncopied, and which setting to check; None if it didn't."""
    if not result.peer or result.peer.starting or result.in_sync or not result.merged.refused:
        return None
    settings = " and ".join(_LIMIT_OF_REFUSAL[reason] for reason in result.merged.refused)
    return f"this node had to refuse entries of the peer at {address}; compare {settings} on both nodes"
