"""The thread that makes managed keys follow SEED_FILE, and asks whether peers still have the applied file."""

import logging
import math
from collections.abc import Callable, Iterable, Mapping
from functools import partial

from gossip.clock import MonotonicSeconds
from gossip.context import Context
from gossip.parsing.address import Address
from gossip.seeds.managed import DIGEST_STATISTIC, UNVERIFIED_STATISTIC, ManagedKeys
from gossip.seeds.receipts import GONE_SECONDS, HUNG_SECONDS, Digests
from gossip.sync.pauses import PauseDetector
from gossip.sync.peers.peer_client import PeerClient
from gossip.sync.read_gate import ReadGate
from gossip.threads import Daemon

MIN_PAUSE_SECONDS, MAX_PAUSE_SECONDS = 0.5, 1.0
"""The range of the time between two looks at the file. It is random, so that nodes which share a file seldom apply it
at the same moment, which would show each change twice to watchers."""

ASK_SECONDS = 3.0
"""Time between two searches for a peer that has the applied file."""

log = logging.getLogger("gossipcar.node")


class FileSearch:
    """Finds out whether a running peer still has one of some files.

    A *silent* peer, which doesn't answer, may have one. It counts for `HUNG_SECONDS`, and for as long as this node may
    be the one that is cut off: its rollback would then undo the other side's file and writes when the network heals.
    """

    def __init__(
        self,
        digests: Digests,
        running_peers: Callable[[], Iterable[Address]],
        ask_stats: Callable[[Address], Mapping[str, str] | None],
        now: Callable[[], MonotonicSeconds],
    ) -> None:
        self._digests = digests
        self._running_peers = running_peers
        self._ask_stats = ask_stats
        self._now = now
        self._asked_at: MonotonicSeconds = -math.inf
        self._unseen_since: MonotonicSeconds = math.inf
        """Since when no search has found one of the files, although this node wasn't cut off; or infinite."""
        self._denied_since: MonotonicSeconds = math.inf
        """Since when all peers have answered each search, and none had one of the files; or infinite."""
        self._holder: Address | None = None
        """The peer whose latest answer named one of the files. It is asked first, so a search is usually short."""

    def is_gone(self) -> bool:
        """Returns whether no running peer has had one of the files for `GONE_SECONDS`. Blocks."""
        now = self._now()
        if now - self._asked_at < ASK_SECONDS:
            return False
        self._asked_at = now
        peers = sorted(self._running_peers(), key=lambda address: address != self._holder)
        silent = []
        for address in peers:
            if (stats := self._ask_stats(address)) is None:
                silent.append(address)
            elif stats.get(DIGEST_STATISTIC) in self._digests:
                self._holder, self._unseen_since, self._denied_since = address, math.inf, math.inf
                return False
        if self._holder not in silent:
            self._holder = None
        is_cut_off = self._may_be_cut_off(len(silent), pods=1 + len(peers))
        self._unseen_since = math.inf if is_cut_off else min(self._unseen_since, now)
        self._denied_since = math.inf if silent else min(self._denied_since, now)
        return now - self._denied_since >= GONE_SECONDS or now - self._unseen_since >= HUNG_SECONDS

    def _may_be_cut_off(self, silent: int, pods: int) -> bool:
        # Of two pods, neither is a majority. So the silent one counts only if it is known to have one of the files.
        return 2 * silent >= pods and (silent > 1 or self._holder is not None)


class SeedFollower(Daemon):
    """Looks at the file about each second. A node without managed prefixes doesn't start it."""

    def __init__(
        self, context: Context, managed: ManagedKeys, client: PeerClient, pauses: PauseDetector, reads: ReadGate
    ) -> None:
        super().__init__("seeds", self._run, threads=context.threads)
        self._rng = context.rng
        self._managed = managed
        self._pauses = pauses
        self._reads = reads
        self._peers = client.peers
        self._ask_stats = partial(client.ask_stats_at, cluster=context.settings.cluster_name, node_id=context.node_id)
        self._new_search = partial(
            FileSearch, running_peers=self._running_peers, ask_stats=self._ask_stats, now=pauses.running_time
        )
        self._searches: dict[Digests, FileSearch] = {}

    def _run(self) -> None:
        while not self._stopping.wait(self._rng.uniform(MIN_PAUSE_SECONDS, MAX_PAUSE_SECONDS)):
            try:
                self.step()
            except Exception:  # a bug must not end the thread
                log.exception("applying SEED_FILE failed")

    def step(self) -> None:
        """Follows the file once, if the node has the current map. Blocks."""
        before = self._searches
        self._searches = {each: before.get(each) or self._new_search(each) for each in self._managed.rivals()}
        gone = {rivals for rivals, search in self._searches.items() if search.is_gone()}
        self._pauses.check()  # during a pause, another node may have applied the file, and clients have written
        if self._reads.is_open:
            self._managed.follow(gone)
            self._managed.verify(self._was_unmanaged)
        else:
            self._managed.compare()

    def _running_peers(self) -> Iterable[Address]:
        return self._peers.view().running.values()

    def _was_unmanaged(self) -> bool:
        """Returns whether the map comes from peers without managed keys, and from no others. Blocks."""
        has_unmanaged_peer = False
        for stats in map(self._ask_stats, self._running_peers()):
            if stats is None or (DIGEST_STATISTIC in stats and UNVERIFIED_STATISTIC not in stats):
                return False
            has_unmanaged_peer |= DIGEST_STATISTIC not in stats
        return has_unmanaged_peer
