"""Measures how much of the map the unprotected values (`census.py`) would take if none had been evicted.

That *load* decides whether they may be protected. Their present size can't, because each old cache shrinks until it
fits. The evicted values of a key prefix count until no unprotected value has that prefix. So deleting an old cache, or
its complete eviction, frees the sessions for their protection.

A prefix is known by its checksum, so that peers and reports see no part of a key.
"""

import zlib
from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

from gossip.store.keys.prefixes import key_prefix

_MAX_GROUPS = 100
"""Number of prefixes that are counted apart. All further ones are one group."""
_OTHERS = 0


class Load(NamedTuple):
    """The bytes and the number of some values."""

    size: int
    values: int


@dataclass
class _Group:
    stored: int = 0
    """Number of unprotected values in the store."""
    size: int = 0
    values: int = 0
    """With `size`, the load: those values, and the evicted ones."""
    has_adopted: bool = False


class UnprotectedLoad:
    """The load of a store, by prefix. Hold the store's lock."""

    def __init__(self) -> None:
        self._groups: dict[int, _Group] = {}

    def add(self, key: bytes, size: int) -> None:
        """Counts a new unprotected value. If it replaces one, call this before `remove`."""
        group = self._group_of(key)
        group.stored, group.size, group.values = group.stored + 1, group.size + size, group.values + 1

    def keep(self, key: bytes, size: int) -> None:
        """Makes a value that is about to be evicted count beyond its removal."""
        group = self._group_of(key)
        group.size, group.values = group.size + size, group.values + 1

    def remove(self, key: bytes, size: int) -> None:
        """Stops counting a value that has left the store, or is protected now."""
        group = self._group_of(key)
        group.stored, group.size, group.values = group.stored - 1, group.size - size, group.values - 1
        if not group.stored:
            group.size = group.values = 0

    def total(self) -> Load:
        """Returns the load of all prefixes."""
        groups = self._groups.values()
        return Load(sum(group.size for group in groups), sum(group.values for group in groups))

    def with_evictions(self) -> dict[int, Load]:
        """Returns the load of each prefix that has evicted values, by checksum."""
        return {name: Load(each.size, each.values) for name, each in self._groups.items() if each.values > each.stored}

    def adopt(self, theirs: Mapping[int, Load]) -> None:
        """Raises the loads to a peer's, which has seen the evictions before this node started. Each prefix does that
        once, because a peer's load also lags behind deletes."""
        for name, load in theirs.items():
            if (group := self._groups.get(name)) and group.stored and not group.has_adopted:
                group.size, group.values = max(group.size, load.size), max(group.values, load.values)
                group.has_adopted = True

    def _group_of(self, key: bytes) -> _Group:
        name = zlib.crc32(key_prefix(key))
        if name not in self._groups and len(self._groups) >= _MAX_GROUPS:
            name = _OTHERS
        return self._groups.get(name) or self._groups.setdefault(name, _Group())
