"""Optimistic locking: the keys that a Redis client has watched, and their versions at the time of WATCH."""

from collections.abc import Hashable, Iterable

from gossip.frontends.redis.resp.replies import OverLimit
from gossip.keyspace.keyspace import Keyspace
from gossip.observability import near_limit
from gossip.observability.near_limit import Limit

MAX_WATCHED_KEYS, MAX_WATCHED_BYTES = 5_000, 2 * 2**20
"""The most keys that one connection watches, and the most bytes of memory that the keys and their versions take."""
_VERSION_BYTES = 300


class WatchedKeys:
    """The keys that one connection watches until its next EXEC, DISCARD or UNWATCH."""

    def __init__(self) -> None:
        self.versions: dict[bytes, Hashable] = {}
        self.size = 0
        """Memory that the keys and their versions take, in bytes."""
        self.is_incomplete = False
        """Whether a WATCH was refused. EXEC must then fail, because some clients ignore the reply to WATCH."""

    def add(self, keys: Iterable[bytes], keyspace: Keyspace) -> None:
        """Notes the current version of each key that is not watched yet. Raises OverLimit for too many keys."""
        for key in keys:
            if key in self.versions:
                continue
            size = self.size + len(key) + _VERSION_BYTES
            if len(self.versions) == MAX_WATCHED_KEYS or size > MAX_WATCHED_BYTES:
                raise OverLimit(f"too many keys are watched (limit {MAX_WATCHED_KEYS} keys, {MAX_WATCHED_BYTES} bytes)")
            self.versions[key], self.size = keyspace.version(key), size
        near_limit.note(Limit.WATCHED_KEYS, len(self.versions), MAX_WATCHED_KEYS)
        near_limit.note(Limit.WATCHED_KEYS, self.size, MAX_WATCHED_BYTES)

    def have_changed(self, keyspace: Keyspace) -> bool:
        """Whether a watched key was written, was deleted or has expired since its WATCH."""
        return any(keyspace.version(key) != version for key, version in self.versions.items())

    def mark_incomplete(self) -> None:
        """Notes that a WATCH was refused."""
        self.is_incomplete = True

    def clear(self) -> None:
        """Stops watching all keys."""
        self.versions, self.size, self.is_incomplete = {}, 0, False
