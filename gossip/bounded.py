"""A dict with a maximum number of items, for caches whose keys come from clients or peers."""

from typing import override


class BoundedDict[K, V](dict[K, V]):
    """A dict for caches that clears itself completely when a new key would exceed `limit` items.

    Use it only for values that can be recomputed. LRU eviction would cost more on each insert and each lookup. The dict
    needs no lock: threads that insert concurrently may exceed the limit by a few items.
    """

    __slots__ = ("_limit",)

    def __init__(self, limit: int) -> None:
        super().__init__()
        self._limit = limit

    @override
    def __setitem__(self, key: K, value: V) -> None:
        if len(self) >= self._limit and key not in self:
            self.clear()
        super().__setitem__(key, value)
