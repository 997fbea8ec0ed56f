"""The node's state for `/stats`, `/peers`, `/metrics` and the health checks: warnings, uptime and threads."""

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from gossip.config.setting_warnings import NodeWarning, find_setting_warnings
from gossip.config.shared_settings import shared_values
from gossip.context import Context
from gossip.frontends.http.reports.copy_time import CopyTime
from gossip.frontends.http.reports.losses import eviction_note, refusal_note, refusal_warning
from gossip.frontends.http.reports.problems import ProblemHistory
from gossip.frontends.http.reports.store_warning import StoreWarning
from gossip.input.flag_types import MistypedFlags
from gossip.keyspace.layer import KeyspaceLayer
from gossip.net.http.streaming import Streamer
from gossip.net.listener import Listener
from gossip.security.expiry import Expiry, note_expiries
from gossip.seeds.layer import SeedLayer
from gossip.store.layer import StoreLayer
from gossip.sync.layer import SyncLayer
from gossip.sync.peers.health import Health, health_of
from gossip.sync.peers.peer_stats import SyncState

_MAX_LISTED_PEERS = 20
"""The most addresses in one line of `/stats`."""

log = logging.getLogger("gossipcar.node")


@dataclass
class NodeStatus:
    """The first argument of each report. It reaches into all layers, so only reports get it, and they only read."""

    context: Context
    storage: StoreLayer
    sync: SyncLayer
    keyspace: KeyspaceLayer
    seeds: SeedLayer
    servers: Mapping[str, Sequence[Listener]]
    streamer: Streamer
    find_expiries: Callable[[], list[Expiry]]

    def __post_init__(self) -> None:
        self._started, self.started_at = self.context.now(), self.context.clock.wall()
        self.setting_warnings = find_setting_warnings(self.context.settings, self.context.environ)
        self._expiries = self.find_expiries()
        self._mistyped_flags = MistypedFlags(self.storage.store)
        self._copy_time = CopyTime(self.context, self.storage.store, self.sync.peers.stats)
        self._store_warning = StoreWarning(self.storage.store, self.context.now)
        self.history = ProblemHistory(self.context)
        self._logged: set[str] = set()
        """The log messages of the problems that have lasted since they were logged."""

    def tick(self) -> None:
        """Logs new warnings. Call this each second."""
        self.history.sample()
        self._expiries = self.find_expiries()
        note_expiries(self._expiries)
        self._copy_time.check(self.sync.bootstrap.is_ready)
        self._log_once("the map is nearly full", self._store_warning.check())
        self._log_once("the map is full, so it refuses writes", self._refusal_warning())
        self._log_once("sessions are at risk", self.storage.store.cache.sparing.warning)
        if self.storage.store.census.evicted_unprotected:
            self._log_once("values outside CACHE_PREFIXES are evicted", self.keyspace.protection.warning)
        self._log_once("peers differ", self._difference_warning())
        if self.sync.bootstrap.reads.is_open:
            self._mistyped_flags.log_new()

    def _log_once(self, message: str, problem: str) -> None:
        """Logs a problem when it begins. An empty `problem` has ended."""
        if not problem:
            self._logged.discard(message)
        elif message not in self._logged:
            self._logged.add(message)
            log.warning(message, extra={"problem": problem})

    def _refusal_warning(self) -> str:
        return refusal_warning(self.storage.store) if self.history.is_current("refusedWrites") else ""

    def _difference_warning(self) -> str:
        different = [peer for peer in self.sync.peers.stats.latest() if peer.sync_state is SyncState.DIFFERENT]
        addresses = ", ".join(str(peer.address) for peer in different[:_MAX_LISTED_PEERS])
        advice = "see docs/runbook.md#gossipcarnotagreeing"
        return f"syncs with {addresses} keep leaving differences: {advice}" if different else ""

    def warnings(self) -> list[NodeWarning]:
        """Returns all that the node warns about now."""
        changing = [
            NodeWarning("refused", self._refusal_warning()),
            NodeWarning("sessions", self.storage.store.census.early_eviction_warning),
            NodeWarning("memory", self.context.memory_limit.warning),
            NodeWarning("store", self._store_warning.check()),
            NodeWarning("sessions", self.keyspace.protection.warning),
            NodeWarning("sessions", self.storage.store.cache.sparing.warning),
            NodeWarning("tags", self.storage.store.census.tag_warning),
            NodeWarning("peers", self.sync.stranded.warning),
            NodeWarning("replica", self.sync.metadata.staleness.warning),
            NodeWarning("successor", self._copy_time.warning),
            *(NodeWarning("seeds", text) for text in self.seeds.warnings()),
            *(NodeWarning("certificate", expiry.warning) for expiry in self._expiries),
            *(NodeWarning("input", text) for text in self._mistyped_flags.problems()),
            *(NodeWarning("input", text) for text in self.context.ignored_input.recent()),
        ]
        return [*self.setting_warnings, *(warning for warning in changing if warning.text)]

    def notes(self) -> list[NodeWarning]:
        """Returns the remarks for the doctor and the status page that are no problems, or not yet."""
        store = self.storage.store
        notes = [
            NodeWarning("refused", "" if self._refusal_warning() else refusal_note(store)),
            NodeWarning("evicted", eviction_note(store)),
            *(NodeWarning("seeds", text) for text in self.seeds.notes()),
        ]
        return [note for note in notes if note.text]

    def public_stats(self) -> dict[str, str]:
        """Returns the lines of `/stats` that peers and `doctor` also get over the peer port."""
        shared = ",".join(f"{name}:{value}" for name, value in shared_values(self.context.settings).items())
        return {
            "name": self.context.settings.my_pod_name,
            "sharedSettings": shared,
            **self.context.cpu_limit.stats,
            "failingPeers": self._list_peers(Health.FAILING),
            "leftPeers": self._list_peers(Health.LEFT),
            "unprotectedLoad": self.keyspace.protection.loads_for_peers(),
            **self.seeds.managed.peer_stats,
        }

    def _list_peers(self, health: Health) -> str:
        shown = self.sync.peers.view().shown
        addresses = [str(address) for address, peer in shown.items() if health_of(peer) is health]
        return ",".join(addresses[:_MAX_LISTED_PEERS])

    def uptime(self) -> int:
        """Returns the whole seconds since the node started."""
        return int(self.context.now() - self._started)

    def connections(self) -> dict[str, int]:
        """Counts the open connections of each port."""
        return {port: sum(server.connections for server in servers) for port, servers in self.servers.items()}

    def dead_threads(self) -> list[str]:
        """Names the threads that should be running but have ended."""
        alive = {
            "gossip": self.sync.loop.alive,
            "push": self.sync.replicator.alive,
            "sweep": self.storage.sweeper.alive,
            "streams": self.streamer.alive,
            "discovery": all(discovery.alive for discovery in self.sync.discoveries),
            "seeds": self.seeds.alive,
            # Ports start one after the other, so a health check can arrive before the last one has started.
            **{port: not any(server.has_ended for server in servers) for port, servers in self.servers.items()},
        }
        return [name for name, is_alive in alive.items() if not is_alive]
