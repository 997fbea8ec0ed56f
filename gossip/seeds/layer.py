"""Assembles the layer that brings the values of SEED_FILE into the map."""

from gossip.context import Context
from gossip.seeds.drift import SeedDrift
from gossip.seeds.follower import SeedFollower
from gossip.seeds.key_names import KeyNames
from gossip.seeds.managed import ManagedKeys
from gossip.seeds.mounted import Content, MountedFile
from gossip.seeds.reader import load_seed_file, to_entries
from gossip.store.store import Store
from gossip.sync.layer import SyncLayer


class SeedLayer:
    """The seeds, the managed keys with their thread, and the reports on both."""

    def __init__(self, context: Context, store: Store, sync: SyncLayer) -> None:
        """Call this while the store is empty. Raises SettingError if SEED_FILE cannot be used."""
        settings = context.settings
        self._context, self._store, self._sync = context, store, sync
        file = load_seed_file(settings)
        context.ignored_input.note("SEED_FILE", file.problems)
        self._seeds = to_entries(file.items, settings)
        """The entries of SEED_FILE at the node's start, by key."""
        at_start = Content(self._seeds, store.clock.wall(), is_folder=file.is_folder, as_typed=file.as_typed)
        del file  # a large file must not stay in memory twice
        self._file = MountedFile(store, settings, at_start)
        self._names = KeyNames(store, self._pod_of)
        self._drift = SeedDrift(store, settings, self._file, self._names)
        self.managed = ManagedKeys(context, store, self._file)
        self.follower = SeedFollower(context, self.managed, sync.client, sync.pauses, sync.bootstrap.reads)
        sync.bootstrap.call_when_copied(self._apply)

    def _apply(self) -> None:
        """Adds the seeds whose keys have no entry, and follows the file, so that the application starts with both."""
        store, closed = self._store, self.managed.prefixes_without_seeds()
        wanted = ((key, entry) for key, entry in self._seeds.items() if not key.startswith(closed))
        store.merge([(key, entry) for key, entry in wanted if store.get_stored(key) is None])
        self.managed.follow()

    def _pod_of(self, node_id: int) -> str:
        is_own = node_id == self._context.node_id
        return self._context.settings.my_pod_name if is_own else self._sync.peers.stats.name_log.name_of(node_id)

    def start(self) -> None:
        """Starts the thread, if the node manages a prefix."""
        if self.managed.is_on:
            self.follower.start()

    @property
    def alive(self) -> bool:
        """Whether the thread runs, or is not needed."""
        return self.follower.alive or not self.managed.is_on

    @property
    def is_unapplied(self) -> bool:
        """Whether the file is unusable, or the managed keys don't follow it. A change by hand doesn't count."""
        return bool(self._file.error or self.managed.warning)

    def tick(self) -> None:
        """Does one second's upkeep."""
        if self._sync.bootstrap.reads.is_open:
            self._drift.check()

    def warnings(self) -> list[str]:
        """Returns a sentence for each current problem."""
        managed = self.managed
        return [*filter(None, (self._file.error, managed.warning, managed.unverified_warning, self._drift.warning))]

    def notes(self) -> list[str]:
        """Returns the remarks that are no problems, or not yet."""
        return [*filter(None, (self.managed.describe(self._names), self._drift.note, self._drift.extra_flags_note))]
