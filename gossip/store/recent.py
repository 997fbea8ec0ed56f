"""The keys last written on this node. They go to the peers first at shutdown, when there is no time to search."""

from collections import deque

MAX_RECENT_BYTES = 2**20
"""Memory for the keys: about 12,000 short ones."""

_KEY_OVERHEAD_BYTES = 64


class RecentKeys:
    """A queue of keys that drops the oldest beyond `MAX_RECENT_BYTES`. The store's lock guards changes."""

    __slots__ = ("_bytes", "_keys")

    def __init__(self) -> None:
        self._keys: deque[bytes] = deque()
        self._bytes = 0

    def append(self, key: bytes) -> None:
        """Adds a key that has just been written."""
        self._keys.append(key)
        self._bytes += len(key) + _KEY_OVERHEAD_BYTES
        while self._bytes > MAX_RECENT_BYTES:
            self._bytes -= len(self._keys.popleft()) + _KEY_OVERHEAD_BYTES

    def latest_first(self) -> list[bytes]:
        """Returns the keys. A key may be listed several times. Needs no lock."""
        return [*reversed(self._keys.copy())]
