"""The key filters of `GET /watch`, and an index that finds the filters that include a given key."""

from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple


class WatchFilter(NamedTuple):
    """The exact keys and the key prefixes that a client watches. An empty filter includes all keys."""

    keys: frozenset[bytes] = frozenset()
    prefixes: tuple[bytes, ...] = ()
    is_current: bool = False
    """Whether an event has its key's current value, instead of the value that its change wrote."""
    is_preview: bool = False
    """Whether an event has only the start of a long value, and the time of its change."""

    def includes(self, key: bytes) -> bool:
        """Returns whether the client watches `key`."""
        return key in self.keys or key.startswith(self.prefixes) or not (self.keys or self.prefixes)

    def ranges(self) -> Iterator[tuple[bytes, bool]]:
        """Yields (key or prefix, whether it is a prefix) in order, without the names that a prefix includes."""
        prefixes, last_prefix = _prefixes(self), None
        for name in sorted(self.keys | prefixes):
            if last_prefix is None or not name.startswith(last_prefix):
                last_prefix = name if name in prefixes else None
                yield name, name in prefixes


type _Index = dict[bytes, set[WatchFilter]]


class FilterIndex:
    """A set of filters. A lookup costs one step for each distinct length of a prefix, and one for each match.

    Only `includes` is thread-safe.
    """

    def __init__(self) -> None:
        self._by_key: _Index = {}
        self._by_prefix: _Index = {}
        self._prefix_lengths: Counter[int] = Counter()
        """Replaced instead of changed, because other threads iterate over it."""

    def add(self, filter: WatchFilter) -> None:
        """Adds a filter that is not in the index."""
        for index, names in ((self._by_key, filter.keys), (self._by_prefix, _prefixes(filter))):
            for name in names:
                index.setdefault(name, set()).add(filter)
        self._prefix_lengths = self._prefix_lengths + Counter(map(len, _prefixes(filter)))

    def remove(self, filter: WatchFilter) -> None:
        """Removes a filter that is in the index."""
        for index, names in ((self._by_key, filter.keys), (self._by_prefix, _prefixes(filter))):
            for name in names:
                index[name].remove(filter)
                if not index[name]:
                    del index[name]
        self._prefix_lengths = self._prefix_lengths - Counter(map(len, _prefixes(filter)))

    def includes(self, key: bytes) -> bool:
        """Returns whether any filter includes a key."""
        for length in self._prefix_lengths:
            if key[:length] in self._by_prefix:
                return True
        return key in self._by_key

    def matching(self, key: bytes) -> set[WatchFilter]:
        """Returns the filters that include a key."""
        found = {*self._by_key.get(key, ())}
        for length in self._prefix_lengths:
            found.update(self._by_prefix.get(key[:length], ()))
        return found


def _prefixes(filter: WatchFilter) -> set[bytes]:
    return {*filter.prefixes} if filter.keys or filter.prefixes else {b""}
