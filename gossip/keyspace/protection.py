"""Decides whether the converter may protect the unprotected values (`gossip.store.retention.census`).

A protected value takes its room until it expires, also after a rollback. And a node can't tell old sessions from an old
cache, which a misspelt prefix leaves outside the prefixes. So it protects the values only without these obstacles:

- No room: together with the other unevictable values, they would leave less than a quarter of the map.
- A memcached port, at any node: its clients' values must stay evictable, and can look like sessions.
- A peer's cache: a peer has a further prefix or `allkeys-lru`, so it means some of these values to be evictable.
- Doubtful prefixes: no key has had them, and either they look like a mistake, or a peer still lacks the setting. So an
  undone rollout of a misspelt prefix protects nothing. With a right prefix, protection begins at the first new pod.
"""

import logging
from collections.abc import Callable, Iterable, Mapping

from gossip.config.setting_warnings import find_unlikely_prefixes
from gossip.config.settings import Settings
from gossip.config.shared_settings import shared_values_in
from gossip.keyspace.policy import ALLKEYS_LRU
from gossip.store.store import Store

MAX_PROTECTED_FILL = 3 / 4

_NO_ROOM = (
    f"protecting them would make over {MAX_PROTECTED_FILL:.0%} of the map unevictable: add the prefix of "
    "any cache among them, delete keys, or raise MAX_STORE_BYTES"
)
_MEMCACHED = (
    "a node has MEMCACHED_PORT, whose clients' values look the same: close that port on all nodes, or add their "
    "prefix to CACHE_PREFIXES and run EXPIRE on each Redis session"
)
_OTHER_CACHE = "a peer has other CACHE_PREFIXES, or allkeys-lru: finish the rollout, or give all nodes the same value"
_DOUBTFUL = "no key has had one of the prefixes yet: check their spelling, and finish the rollout"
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
        self._serves_only_memcached = settings.memcached_port is not None and settings.redis_port is None

    @property
    def is_needed(self) -> bool:
        """Whether the store has unprotected values. Without a Redis port, they are taken for the memcached port's."""
        return self._store.census.unprotected_count > 0 and not self._serves_only_memcached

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
        """A sentence about the unprotected values and any obstacle, or else about evicted ones; empty without both."""
        census, values = self._store.census, "of the values with a TTL outside CACHE_PREFIXES"
        if self._serves_only_memcached or not (census.unprotected_count or census.evicted_unprotected):
            return ""
        if not census.unprotected_count:
            return (
                f"this node has evicted {census.evicted_unprotected:,} {values} before their protection, so idle users "
                "may have been logged out; if an old cache lies outside the prefixes, delete its keys"
            )
        found = f"a full map can still evict {census.unprotected_count:,} {values}"
        if self._obstacle:
            return f"{found}, because {self._obstacle}"
        return f"{found}; the nodes protect them in the background, as long as a majority of the pods answers"

    def _find_obstacle(self) -> str:
        if self._settings.memcached_port is not None:
            return _MEMCACHED
        if not self.has_room():
            return _NO_ROOM
        is_unproven = not self._store.census.has_seen_cache_key
        if is_unproven and any(find_unlikely_prefixes(self._settings)):
            return _DOUBTFUL
        for theirs in map(shared_values_in, self._ask_peers()):
            if not theirs:
                return _UNKNOWN_PEER
            if "MEMCACHED_WAIT" in theirs:  # a node leaves out the wait setting of a closed port
                return _MEMCACHED
            prefixes = theirs.get("CACHE_PREFIXES", "").split()
            are_cache_here = all(prefix.startswith(self._settings.cache_prefixes) for prefix in prefixes)
            if not are_cache_here or theirs.get("EVICTION_POLICY") == ALLKEYS_LRU.name:
                return _OTHER_CACHE
            if is_unproven and not prefixes:
                return _DOUBTFUL
        return ""
