"""The key filters of `GET /watch`, and an index that finds the filters that include a given key."""

from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple


class WatchFilter(NamedTuple):
    """The exact keys and the key prefixes that a client watches. An empty filter includes all keys."""

    keys: frozenset[bytes] = frozenset()
    prefixes: tuple[bytes, ...] = ()

    def includes(self, key: bytes) -> bool:
        """Returns whether the client watches `key`."""
        return key in self.keys or key.startswith(self.prefixes) or self == _ALL_KEYS


_ALL_KEYS = WatchFilter()

_Index = dict[bytes, set[WatchFilter]]


class FilterIndex:
    """A set of filters. A lookup costs one step for each distinct length of a prefix, and one for each match."""

    def __init__(self) -> None:
        self._by_key: _Index = {}
        self._by_prefix: _Index = {}
        self._prefix_lengths: Counter[int] = Counter()

    def add(self, filter: WatchFilter) -> None:
        """Adds a filter that is not in the index."""
        for index, names in ((self._by_key, filter.keys), (self._by_prefix, _prefixes(filter))):
            for name in names:
                index.setdefault(name, set()).add(filter)
        self._prefix_lengths += Counter(map(len, _prefixes(filter)))

    def remove(self, filter: WatchFilter) -> None:
        """Removes a filter that is in the index."""
        for index, names in ((self._by_key, filter.keys), (self._by_prefix, _prefixes(filter))):
            for name in names:
                index[name].remove(filter)
                if not index[name]:
                    del index[name]
        self._prefix_lengths -= Counter(map(len, _prefixes(filter)))

    def matching(self, key: bytes) -> set[WatchFilter]:
        """Returns the filters that include a key."""
        found = {*self._by_key.get(key, ())}
        for length in self._prefix_lengths:
            found.update(self._by_prefix.get(key[:length], ()))
        return found


def _prefixes(filter: WatchFilter) -> Iterable[bytes]:
    return {b""} if filter == _ALL_KEYS else {*filter.prefixes}
