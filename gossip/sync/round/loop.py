"""The gossip thread: each interval, it picks a random peer, and both nodes sync.

`initiator.py` makes the sync. Until the node is ready, the thread runs the bootstrap's rounds instead.

Invariants:

- Bounded rounds: a faulty peer costs one round. Timeouts limit a round's length, unless it copies the map.
- Jitter: intervals vary at random, so that nodes don't gossip in lockstep.
"""

import random
from collections.abc import Callable

from gossip.clock import MICROS
from gossip.store.store import Store
from gossip.sync.bootstrap.phases import Bootstrap
from gossip.sync.bootstrap.rounds import BootstrapRounds
from gossip.sync.peers.peer_client import PeerClient
from gossip.sync.round.initiator import EXCHANGE_SECONDS, PROBE_SECONDS, Initiator
from gossip.sync.wire.messages import SyncResult
from gossip.threads import Daemon, Threads

JITTER = 0.2
"""Fraction by which each gossip interval is randomly lengthened or shortened, at most."""

BULK_ENTRIES = 5_000
"""After a round that transferred this many entries, more probably differ, so the next round starts at once."""

MAX_SKIPPED_ROUNDS = 60
"""Limit on consecutive rounds that are skipped during a bulk load or a long sweep. Then one round runs, to deliver the
entries of lost pushes."""

_CLOCK_SET_BACK = "this node's clock was set back, so peers may refuse its latest writes for a minute"


class GossipLoop(Daemon):
    """Runs one round of gossip each interval, on a daemon thread."""

    def __init__(
        self,
        store: Store,
        initiator: Initiator,
        client: PeerClient,
        bootstrap: Bootstrap,
        bootstrap_rounds: BootstrapRounds,
        in_bulk_load: Callable[[], bool],
        interval: float,
        rng: random.Random,
        threads: Threads,
    ) -> None:
        """`in_bulk_load` returns whether this node or a peer is pushing many writes."""
        self._store = store
        self._initiator = initiator
        self._peers = client.peers
        self._faults = client.faults
        self._bootstrap = bootstrap
        self._bootstrap_rounds = bootstrap_rounds
        self._in_bulk_load = in_bulk_load
        self._interval = interval
        self._rng = rng
        super().__init__("gossip", self._run, self._cancel_round, threads)
        self._skipped_rounds = 0
        # A node that has not synced for most of a tombstone's lifetime would count as stale.
        self._max_skipped_rounds = min(MAX_SKIPPED_ROUNDS, store.tombstones.min_lifetime / MICROS / 4 / interval)

    def _run(self) -> None:
        while not self._stopping.is_set():
            if self._bootstrap.is_ready and self._skipped_rounds < self._max_skipped_rounds and self._is_in_flux():
                self._skip_round()
                continue
            result = self._initiator.log_errors(self.round)
            if self._bootstrap.is_ready:
                self._initiator.log_errors(self._initiator.explain_silent_addresses)
                self._initiator.log_errors(self._probe_unreachable_peer)
                self._initiator.log_errors(self._initiator.greet_new_peers)
            if not result or result.transferred < BULK_ENTRIES:
                self._sleep()

    def round(self) -> SyncResult | None:
        """Syncs with a random peer. Returns the result; None if there is no peer or the sync failed."""
        self._skipped_rounds = 0
        if self._store.clock_repair.lead > MICROS:
            self._faults.report("clock set back", _CLOCK_SET_BACK)
        peer = self._peers.pick()
        if peer is None:
            self._store.cache.on_no_peers()
        if not self._bootstrap.is_ready:
            return self._bootstrap_rounds.round()
        return self._initiator.sync(peer, EXCHANGE_SECONDS) if peer else None

    def _cancel_round(self) -> None:
        self._initiator.stop()
        self._bootstrap.round_is_due.set()

    def _sleep(self) -> None:
        seconds = self._interval * self._rng.uniform(1 - JITTER, 1 + JITTER)
        self._bootstrap.round_is_due.wait(
            seconds if self._bootstrap.is_ready else self._bootstrap_rounds.delay(seconds)
        )
        self._bootstrap.round_is_due.clear()

    def _is_in_flux(self) -> bool:
        """Returns whether a sync would only find entries that are in flight, or that each node is about to remove."""
        return self._in_bulk_load() or self._store.maintenance.has_backlog

    def _skip_round(self) -> None:
        self._skipped_rounds += 1
        self._peers.stats.forget_successes()  # peers may lag far behind the load, and no sync would show it
        self._sleep()

    def _probe_unreachable_peer(self) -> None:
        """Tries to sync with one peer that is unreachable or has left, so that it gets pushes again if it is back."""
        if peer := self._peers.pick_probe_target():
            self._initiator.sync(peer, PROBE_SECONDS)
