"""The rule for when eviction *spares* the sessions, and takes only other cache entries.

Sessions are spared while they take less than their *allowance*: half of the map, or less if fixed values (`kinds.py`)
leave too little room. Beyond it, all cache entries are evicted in LRU order, so the oldest sessions make room for new
ones.

A spared session is an ordinary cache entry. So sparing changes no reply to a write, and nothing about a flush.
"""

from gossip.observability.near_limit import WARN_FROM
from gossip.store.retention.capacity import Capacity
from gossip.store.retention.lru_index import LruIndex

MAX_SESSION_SHARE = 1 / 2

MIN_OTHER_SHARE = 1 / 10
"""The fraction of the map that kept values and the other cache entries have, unless that leaves the sessions less."""


def session_allowance(fixed_fill: float) -> float:
    """Returns the fraction of the map up to which sessions are spared, beside this fraction of fixed values."""
    left = max(0.0, 1 - fixed_fill)
    return min(MAX_SESSION_SHARE, max(left - MIN_OTHER_SHARE, left / 2))


def spares_sessions(eviction_policy: str, has_cache_prefixes: bool) -> bool:
    """Returns whether these settings spare sessions. With any others, the user has chosen what to evict."""
    return eviction_policy == "volatile-lru" and not has_cache_prefixes


class SessionSparing:
    """Applies the rule to one store. Needs no lock."""

    def __init__(self, lru: LruIndex, capacity: Capacity, is_enabled: bool) -> None:
        """`is_enabled` comes from `spares_sessions`."""
        self._lru = lru
        self._capacity = capacity
        self._is_enabled = is_enabled

    @property
    def allowance(self) -> float:
        """The fraction of the map up to which sessions are spared now; 0 if they are not spared at all."""
        if not self._is_enabled:
            return 0.0
        return session_allowance(self._capacity.fixed_fill())

    @property
    def is_active(self) -> bool:
        """Whether the next eviction spares the sessions."""
        return self._capacity.share_of(self._lru.sessions) < self.allowance

    @property
    def fill(self) -> float:
        """The fraction of their allowance that sessions take, up to 1; 0 without sessions, or under other settings."""
        if not (self._is_enabled and self._lru.sessions.count):
            return 0.0
        share = self._capacity.share_of(self._lru.sessions)
        return share / max(share, self.allowance)

    @property
    def warning(self) -> str:
        """A sentence with its remedy if the map and the allowance are both nearly full; otherwise empty.

        The alert GossipcarSessionsAtRisk has the same condition.
        """
        if min(self.fill, self._capacity.fill()) <= WARN_FROM:
            return ""
        if self.allowance < MAX_SESSION_SHARE:
            return (
                f"values that can't be evicted take {self._capacity.fixed_fill():.0%} of the map, and leave "
                "sessions too little room: raise MAX_STORE_BYTES on all nodes, delete such keys, or give them TTLs"
            )
        return (
            f"the map is nearly full, and sessions take {self.fill:.0%} of their room: raise MAX_STORE_BYTES on all "
            "nodes, shorten their TTL, or store none for anonymous visitors"
        )
