"""SEED_FILE as it is now. Kubernetes updates a mounted ConfigMap in running pods, each at its own time."""

import hashlib
import logging
import os
import stat
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

from gossip.clock import UnixMicros
from gossip.config.settings import SettingError, Settings
from gossip.keyspace.attributes import Item
from gossip.seeds.folder import Version, folder_size, folder_version, version_of
from gossip.seeds.reader import load_seed_file, to_entries
from gossip.store.entries.entry import Entry
from gossip.store.store import Store

MOUNT_LAG_SECONDS = 120
"""How long a changed ConfigMap may take to reach a pod."""

MAX_REREAD_BYTES = 2 * 2**20
"""A larger file is not read again, because parsing it beside a full map could exceed the memory limit of all pods."""

_TOO_LARGE = "the changed SEED_FILE has over 2 MiB, so only a pod that starts with it applies it: restart the pods"

type Seed = Entry | Item

log = logging.getLogger("gossipcar.node")


def file_fields(seed: Seed) -> tuple[bytes | None, UnixMicros, bytes]:
    """Returns all that a seed file can say about a value."""
    return seed.value, seed.expires_at, seed.content_type


@dataclass(frozen=True)
class Content:
    """One usable version of the file."""

    seeds: Mapping[bytes, Seed]
    written_at: UnixMicros
    """When it reached this pod: usually the file's modification time."""
    problems: Sequence[str] = ()
    """A sentence for each doubtful value."""
    is_change: bool = False
    """Whether the node has had other keys or values in its file before."""
    is_folder: bool = False
    as_typed: Mapping[bytes, bytes] = field(default_factory=dict)
    """As in `SeedFile`."""

    @cached_property
    def digest(self) -> str:
        """Identifies the keys and values, whatever their order and the file's format.

        It covers a folder's values as typed, as 0.16 does. If two releases gave one folder different digests, a
        starting pod would apply that folder again, and so undo each `put`.
        """
        hashed = hashlib.sha256()
        for key in sorted(self.seeds):
            value, *attributes = file_fields(self.seeds[key])
            hashed.update(repr((key, self.as_typed.get(key, value), *attributes)).encode())
        return hashed.hexdigest()[:32]


_MISSING = Version(0, 0)


class MountedFile:
    """The latest usable content of SEED_FILE, and why the file has no newer one. Safe to use from any thread."""

    def __init__(self, store: Store, settings: Settings, at_start: Content) -> None:
        """`at_start` is the content that the node has started with."""
        self._store = store
        self._settings = settings
        self._start_keys = at_start.seeds.keys()
        store.tombstones.set_seeded_keys(self._start_keys)
        self._version: Version | None = None
        self._looked_at: UnixMicros = 0
        self._lock = threading.Lock()
        self.read_at: UnixMicros = store.clock.wall()
        self.content = at_start
        self.error = ""
        """A sentence that says why the changed file can't be used; or empty."""
        self.is_too_large = False
        """Whether the file has changed, and exceeds `MAX_REREAD_BYTES`."""

    def reread(self) -> None:
        """Reads the file if it has changed, and logs if it can't be used."""
        with self._lock:
            previous_look, self._looked_at = self._looked_at, self._store.clock.wall()
            found = _look_at(self._settings.seed_file)
            if found is None or found == self._version:
                return
            is_change, self._version, self.read_at = self._version is not None, found, self._store.clock.wall()
            # A file that is moved into place keeps its old time, although it has come since the previous look.
            written_at = min(max(found.modified_at_ns // 1000, previous_look), self.read_at)
            is_small = _size_of(self._settings.seed_file) <= MAX_REREAD_BYTES
            self.is_too_large = is_change and not is_small
            if is_small:
                self.error = self._load(written_at, is_change)
            elif is_change:
                self.error = _TOO_LARGE if self._settings.managed_prefixes else ""
            else:
                self.content = replace(self.content, written_at=written_at)
            if self.error:
                log.warning("changed files cannot be used", extra={"problem": self.error})

    def _load(self, written_at: UnixMicros, is_change: bool) -> str:
        """Replaces the content. Returns why it can't; empty if it has."""
        try:
            file = load_seed_file(self._settings)
            to_entries(file.items, self._settings)
        except SettingError as error:
            effect = "no node can start with it, and a repair may take two minutes to reach this pod"
            return f"the changed {error}; {effect}"
        # New pods start with this file, and this node may add its own seeds again (`Bootstrap.restart`).
        self._store.tombstones.set_seeded_keys({*self._start_keys, *file.items})
        content = Content(file.items, written_at, file.problems, is_change, file.is_folder, file.as_typed)
        # A kubelet writes all files of a ConfigMap again if one of them changes. That must not make this one newer.
        is_same = is_change and content.digest == self.content.digest
        self.content = replace(self.content, problems=file.problems, is_folder=file.is_folder) if is_same else content
        return ""


def _look_at(path: str) -> Version | None:
    """Returns None for a file that is not regular, such as a pipe, which can be read only once."""
    try:
        status = os.stat(path)
    except OSError:
        return _MISSING
    if stat.S_ISDIR(status.st_mode):
        return folder_version(path) or _MISSING
    return version_of(status) if stat.S_ISREG(status.st_mode) else None


def _size_of(path: str) -> int:
    """Returns the bytes of a file or a seed folder; 0 if it can't be read, so that the reader says why."""
    try:
        return folder_size(path) if os.path.isdir(path) else os.path.getsize(path)
    except OSError:
        return 0
