"""Decides whether the converter may protect the unprotected values (`gossip.store.retention.census`).

A protected value takes its room until it expires, also after a rollback. And a node can't tell old sessions from an old
cache, which a misspelt prefix leaves outside the prefixes. So it protects the values only without these obstacles:

- No room: together with the other unevictable values, they would leave less than a quarter of the map.
- A memcached port, at any node: its clients' values must stay evictable, and can look like sessions.
- A peer's cache: a peer has a further prefix or `allkeys-lru`, so it means some of these values to be evictable.

A peer without CACHE_PREFIXES is no obstacle, so protection begins with the first pod of a rollout.
"""

import logging
from collections.abc import Callable, Iterable, Mapping

from gossip.config.settings import Settings
from gossip.config.shared_settings import shared_values_in
from gossip.keyspace.policy import ALLKEYS_LRU
from gossip.store.store import Store

MAX_PROTECTED_FILL = 3 / 4

_NO_ROOM = (
    f"with them, values that can't be evicted would take over {MAX_PROTECTED_FILL:.0%} of the map: add the prefix of "
    "any cache among them, delete keys, or raise MAX_STORE_BYTES"
)
_MEMCACHED = (
    "a node has MEMCACHED_PORT, whose clients' values look the same: close that port on all nodes, or run EXPIRE on "
    "each Redis session"
)
_OTHER_CACHE = "a peer has other CACHE_PREFIXES, or allkeys-lru: finish the rollout, or give all nodes the same value"
_UNKNOWN_PEER = "a peer doesn't answer, or is older than 0.9: finish the rollout, or check the peers"

log = logging.getLogger("gossipcar.policy")


class Protection:
    """Knows what keeps a node from protecting its unprotected values."""

    def __init__(self, store: Store, settings: Settings, ask_peers: Callable[[], Iterable[Mapping[str, str]]]) -> None:
        """`ask_peers` yields each peer's statistics, which are empty if the peer tells none."""
        self._store = store
        self._settings = settings
        self._ask_peers = ask_peers
        self._obstacle = ""

    @property
    def is_needed(self) -> bool:
        """Whether the store has unprotected values. Without a Redis port, they are taken for the memcached port's."""
        serves_only_memcached = self._settings.memcached_port is not None and self._settings.redis_port is None
        return self._store.census.unprotected_count > 0 and not serves_only_memcached

    def has_room(self) -> bool:
        """Returns whether a quarter of the map would be left for the cache and for new sessions."""
        census = self._store.census
        fill = self._store.capacity.unevictable_fill(census.unprotected_size, census.unprotected_count)
        return fill <= MAX_PROTECTED_FILL

    def check(self) -> bool:
        """Looks for an obstacle, and logs a new one. Returns whether there is none. Blocks."""
        before, self._obstacle = self._obstacle, self._find_obstacle()
        # In each rollout, some peer stops answering. The gossip rounds log the peers that should answer.
        if self._obstacle not in ("", before, _UNKNOWN_PEER) and (warning := self.warning):
            log.warning("values outside CACHE_PREFIXES are not protected", extra={"problem": warning})
        return not self._obstacle

    @property
    def warning(self) -> str:
        """A sentence with the number of unprotected values, and any obstacle; empty if there are no such values."""
        if not self.is_needed:
            return ""
        count = self._store.census.unprotected_count
        found = f"a full map can still evict {count:,} of the values with a TTL outside CACHE_PREFIXES"
        return f"{found}, because {self._obstacle}" if self._obstacle else f"{found}; the nodes are protecting them"

    def _find_obstacle(self) -> str:
        if self._settings.memcached_port is not None:
            return _MEMCACHED
        if not self.has_room():
            return _NO_ROOM
        for theirs in map(shared_values_in, self._ask_peers()):
            if not theirs:
                return _UNKNOWN_PEER
            if "MEMCACHED_WAIT" in theirs:  # a node leaves out the wait setting of a closed port
                return _MEMCACHED
            prefixes = theirs.get("CACHE_PREFIXES", "").split()
            are_cache_here = all(prefix.startswith(self._settings.cache_prefixes) for prefix in prefixes)
            if not are_cache_here or theirs.get("EVICTION_POLICY") == ALLKEYS_LRU.name:
                return _OTHER_CACHE
        return ""
