"""Adds a node's seeds to the map, and warns about seeds that differ from those in the map.

Invariants:

- The map wins: a seed is added only for a key without an entry, so a changed SEED_FILE changes no value.
- No secrets: the warning goes into the log, so it shows no value.
"""

import heapq
import logging
import os
import shlex
from collections.abc import Collection, Sequence

from gossip.store.entries.entry import Entry
from gossip.store.entries.revisions import is_seed
from gossip.store.store import Store

_KEYS_PER_SECOND = 1_000
"""The most seeds that are compared per second, on average. A larger file is compared less often."""

_NAMED, _KEY_CHARACTERS = 20, 100
"""The most keys that the warning names, and the most characters of each."""

log = logging.getLogger("gossipcar.node")


class Seeds:
    """The seeds of this node's SEED_FILE. One thread calls `check`."""

    def __init__(self, store: Store, entries: Sequence[tuple[bytes, Entry]], path: str) -> None:
        self._store = store
        self._entries = entries
        self._path = path
        self._differing: set[bytes] = set()
        self._checks_to_skip = 0
        self.warning = ""
        """A sentence that names the keys whose seeds differ, and the remedy; empty if there are none."""

    def add_missing(self) -> None:
        """Adds the seeds whose keys the store lacks. Call this once the node has copied the map."""
        self._store.merge([(key, entry) for key, entry in self._entries if self._store.get_stored(key) is None])

    def check(self) -> None:
        """Updates the warning, and logs it if further keys differ. Call this each second, while the node has the map.

        The result can change: a client may overwrite a seed, or a node that started in a partition may send another.
        """
        if self._checks_to_skip:
            self._checks_to_skip -= 1
            return
        self._checks_to_skip = len(self._entries) // _KEYS_PER_SECOND
        differing = {key for key, seed in self._entries if self._differs(key, seed)}
        self.warning = _describe(differing, self._path) if differing else ""
        if differing - self._differing:
            log.warning("initial values differ from SEED_FILE", extra={"problem": self.warning})
        self._differing = differing

    def _differs(self, key: bytes, seed: Entry) -> bool:
        entry = self._store.get(key)
        return entry is not None and entry.value != seed.value and is_seed(entry)


def _describe(differing: Collection[bytes], path: str) -> str:
    keys = heapq.nsmallest(_NAMED, differing)
    names = ", ".join(repr(key.decode()[:_KEY_CHARACTERS]) for key in keys)
    more = f" and {len(differing) - _NAMED} more" if len(differing) > _NAMED else ""
    return (
        f"SEED_FILE differs from the map for {names}{more}; the map keeps its values until all pods are lost; "
        f"after each change of the file, run `python gossipcar.py import {shlex.quote(os.path.abspath(path))}`, "
        "which also replaces what clients have written to its keys"
    )
