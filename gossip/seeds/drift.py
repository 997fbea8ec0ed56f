"""Names the keys outside MANAGED_PREFIXES whose value in the map differs from SEED_FILE. It changes no value.

Invariant: no text has a command. A node can't tell whether its mount lags, and importing an old file would undo a
rollback.
"""

import logging

from gossip.clock import MICROS
from gossip.config.settings import Settings
from gossip.seeds.key_names import KeyNames
from gossip.seeds.mounted import MOUNT_LAG_SECONDS, MountedFile, Seed
from gossip.store.store import Store

_KEYS_PER_SECOND = 1_000
"""The most seeds that are compared per second, on average. A larger file is compared less often."""

log = logging.getLogger("gossipcar.node")


class SeedDrift:
    """The differences between the map and SEED_FILE. One thread calls `check`."""

    def __init__(self, store: Store, settings: Settings, file: MountedFile, names: KeyNames) -> None:
        self._store = store
        self._has_file = bool(settings.seed_file)
        self._managed = tuple(prefix.encode() for prefix in settings.managed_prefixes)
        self._file = file
        self._name_keys = names.with_writers
        self._drifted: set[bytes] = set()
        self._checks_to_skip = 0
        self.warning = ""
        """A sentence that names the differing keys; or empty."""
        self.note = ""
        """A sentence that names the differing keys whose writes are so recent that the file may lag; or empty."""
        self.extra_flags_note = ""
        """A sentence that names the flags which the file lacks, and which may have been set by hand; or empty."""

    def check(self) -> None:
        """Updates the sentences, and logs the warning if further keys differ. Call this each second, while the node
        has the map."""
        if not self._has_file:
            return
        if self._checks_to_skip:
            self._checks_to_skip -= 1
            return
        file = self._file
        file.reread()
        seeds = {} if file.is_too_large else file.content.seeds
        extra = set() if file.error or file.is_too_large else self._extra_flags()
        self._checks_to_skip = (len(seeds) + len(extra)) // _KEYS_PER_SECOND
        differing = {key for key, seed in seeds.items() if self._differs(key, seed)}
        recent = set(filter(self._is_recent, differing))
        drifted = differing - recent
        self.extra_flags_note = f"the map has flags that SEED_FILE lacks: {self._name_keys(extra)}" if extra else ""
        self.note = self._describe_recent(recent) if recent else ""
        if file.is_too_large and not file.error:
            self.note = "SEED_FILE has changed, but is too large to compare it with the map"
        self.warning = self._describe_drift(drifted) if drifted and not file.error else ""
        if drifted - self._drifted and self.warning:
            log.warning("initial values differ from SEED_FILE", extra={"problem": self.warning})
        self._drifted = drifted

    def _extra_flags(self) -> set[bytes]:
        """Returns the flags that the file lacks."""
        with self._store.lock:
            flags = [*self._store.flags.keys]
        seeds = self._file.content.seeds
        return {key for key in flags if not (key in seeds or key.startswith(self._managed)) and self._store.get(key)}

    def _differs(self, key: bytes, seed: Seed) -> bool:
        if key.startswith(self._managed):
            return False
        return not (self._has(key, seed) or 0 < seed.expires_at <= self._store.clock.wall())

    def _has(self, key: bytes, seed: Seed) -> bool:
        entry = self._store.get(key)
        return entry is not None and entry.value == seed.value

    def _is_recent(self, key: bytes) -> bool:
        """Returns whether the key's write may be the import of a new file that has not reached this pod."""
        entry, lag_began = self._store.get_stored(key), self._store.clock.wall() - MOUNT_LAG_SECONDS * MICROS
        return entry is not None and entry.stamp > max(self._file.read_at, lag_began)

    def _describe_recent(self, keys: set[bytes]) -> str:
        return (
            f"recent writes differ from SEED_FILE: {self._name_keys(keys)}; if they come from a changed file, it may "
            "take two minutes to reach this pod"
        )

    def _describe_drift(self, keys: set[bytes]) -> str:
        return (
            f"SEED_FILE differs from the map for {self._name_keys(keys)}; the file has only initial values for these "
            "keys, which replace no write; the mounted file may be two minutes behind its source: see "
            "docs/use/flags.md#initial-values"
        )
