"""Assembles the layer that runs the commands of clients, whatever their protocol."""

from functools import partial

from gossip.context import Context
from gossip.keyspace.atomic import AtomicCommands
from gossip.keyspace.conversion import Converter
from gossip.keyspace.executor import Executor
from gossip.keyspace.isolation import KeyLocks
from gossip.keyspace.protection import Protection
from gossip.keyspace.replica_keyspace import ReplicaKeyspace
from gossip.keyspace.write_record import WriteRecord
from gossip.store.store import Store
from gossip.sync.layer import SyncLayer
from gossip.sync.push.wait_setting import MAJORITY


class KeyspaceLayer:
    """The executor with the local replica and atomic commands, and the conversion and protection of values."""

    def __init__(self, context: Context, store: Store, sync: SyncLayer) -> None:
        settings, locks = context.settings, KeyLocks(store.table.read_mutex)
        self._reads = reads = sync.bootstrap.reads
        self.replica = ReplicaKeyspace(store, reads, locks)
        self.atomic = AtomicCommands(context, store, locks, sync)
        self.executor = executor = Executor(self.replica, self.atomic, reads, sync.peers, settings.atomic_counters)
        self.new_write_record = partial(
            WriteRecord, store, sync.replicator.replicate, sync.replicator.renewals, sync.peers
        )
        ask_peers = partial(sync.client.ask_stats, settings.cluster_name, store.node_id)
        self.protection = Protection(store, settings, ask_peers)
        record = self.new_write_record(MAJORITY)
        self.converter = Converter(store, executor, record, self.protection, settings.gossip_interval)

    def tick(self) -> None:
        """Does one second's upkeep."""
        self.converter.tick()
        if self._reads.is_open:
            self.atomic.folder.tick()
            self.atomic.scheduler.log_sweeper.tick()
