"""The rule that in a full map, the large kinds of value (`kinds.py`) give way, and the small kinds stay.

It needs no names of keys, and has three parts:

1. A Redis client's value with a TTL is *kept* if its narrow kind is small when it is written. Kept values share the
   *pool*, a part of the room that the cache would otherwise have.
2. Each kind begins small, so a cache's first values are kept, too. When their kind has *outgrown* them, they become
   cache entries (`gossip.keyspace.conversion`).
3. A fixed value of a large kind is refused if it would take the sessions' room, or the *reserve* that the other kinds
   need to grow.

A kind may take no more of the pool or of the reserve than it leaves free, like a port of a switch with a shared buffer
(Choudhury and Hahne, dynamic thresholds). So greedy kinds never use them up. A cache whose keys have countless first
words is countless narrow kinds, so a kind's siblings count against it. Their total is capped at their number times the
kind's demand, so that a few large siblings don't shut out a small kind.

Invariants:

- The writer decides: whether a value is kept is part of its entry. So nodes need not agree on the sizes of kinds, and
  nodes of 0.16 don't evict a kept value either.
- Kept stays kept: a write or a renewal leaves a kept value kept, unless it grows beyond the pool.
- Sessions keep their room: a key that is named like a session is spared (`sparing.py`) instead of kept, and the pool
  lies outside the sessions' room, or shrinks ahead of them as they grow.
- No lock: the sizes are estimates anyway, and other nodes write meanwhile.
"""

import math
from collections import Counter
from collections.abc import Iterable, Mapping

from gossip.store.counters.pn_counter import client_key
from gossip.store.entries.attributes import expiry_of, is_fixed, is_kept
from gossip.store.entries.entry import Entry
from gossip.store.errors import KindTooLarge
from gossip.store.keys.sessions import is_session_key
from gossip.store.retention.capacity import Capacity, Writes
from gossip.store.retention.kinds import (
    COUNTER_TTL,
    LARGE_SHARE,
    KeptSizes,
    Kind,
    Kinds,
    broad_kind,
    narrow_kind,
    ttl_of,
)
from gossip.store.retention.lru_index import LruIndex
from gossip.store.retention.sparing import MAX_SESSION_SHARE, session_allowance
from gossip.store.table import Table

POOL_PART_OF_CACHE = 3 / 4
"""The fraction of the cache's room that kept values may take."""

MAX_POOL_SHARE = POOL_PART_OF_CACHE * (1 - MAX_SESSION_SHARE)
"""The largest fraction of the map that kept values take."""

MIN_RELEASED_SHARE = 1 / 64
"""The fraction of the map from which outgrown values are worth a scan."""

MAX_RESERVE_SHARE = 1 / 8

NARROW_PART_OF_RESERVE = 1 / 2
"""The fraction of the reserve that a value may use if only its narrow kind is small."""


def pool_share(fixed_share: float, session_share: float) -> float:
    """Returns the fraction of the map that kept values may take, beside these shares of fixed values and sessions."""
    left, allowance = 1 - fixed_share, session_allowance(fixed_share)
    # Many fixed values leave the cache too little for one small kind. It may then borrow room that sessions don't need.
    borrowed = min(LARGE_SHARE, POOL_PART_OF_CACHE * (left - min(2 * session_share, allowance)))
    return max(borrowed, POOL_PART_OF_CACHE * (left - allowance))


def reserve_share(other_share: float) -> float:
    """Returns the fraction of the map that large fixed kinds leave free, if the other values take `other_share`.

    It rises steeply, because a map with twenty sessions will probably get hundreds.
    """
    return min(MAX_RESERVE_SHARE, math.sqrt(other_share))


class SmallKinds:
    """Applies the rule to one store."""

    def __init__(self, table: Table, kinds: Kinds, lru: LruIndex, capacity: Capacity, is_enabled: bool) -> None:
        """`is_enabled` comes from `spares_sessions`: with any other settings, the user has chosen what to evict."""
        self._table = table
        self._kinds = kinds
        self._lru = lru
        self._capacity = capacity
        self.is_enabled = is_enabled
        self._measured_pool = -1, 0.0
        """A `Kinds.version`, and the free bytes of the pool then. Measuring them for each write would be too slow."""
        self._unreleased_bytes = 0
        """The bytes of outgrown values that the last release has left, or fewer if they have shrunk since."""

    # Keeping

    def keeps(self, key: bytes, length: int, ttl_micros: int, unstored: KeptSizes | None = None) -> bool:
        """Returns whether to keep a Redis client's new value of `length` bytes.

        `unstored` has the values that a script or an import has decided to keep, but not stored yet. If this value is
        kept, it is added to them.
        """
        if is_session_key(key):
            return False
        kinds, broad = self._kinds, broad_kind(length, ttl_micros)
        narrow = narrow_kind(key, broad)
        demand = kinds.demand(narrow) + len(key) + length
        if unstored:
            demand += unstored.by_narrow.get(narrow, 0)
        is_small = demand <= kinds.large_bytes and demand <= self._room(broad, narrow, demand, unstored)
        if not (is_small or self._stays_kept(key, length, unstored)):
            return False
        if unstored is not None:
            unstored.add(broad, narrow, max(len(key) + length, kinds.min_value_bytes))
        return True

    def _room(self, broad: Kind, narrow: Kind, demand: float, unstored: KeptSizes | None) -> float:
        """Returns the free bytes of the pool, minus the capped size of a narrow kind's siblings."""
        max_mean = max(demand, self._kinds.resolution)
        siblings = self._kinds.kept.of_siblings(broad, narrow, max_mean)
        if unstored:
            siblings += unstored.of_siblings(broad, narrow, max_mean)
        return self._free_bytes(unstored) - siblings

    def _stays_kept(self, key: bytes, length: int, unstored: KeptSizes | None) -> bool:
        old = self._table.find(key)
        if old is None or old.value is None or not is_kept(old.attributes):
            return False
        return length - len(old.value) <= max(0.0, self._free_bytes(unstored))

    def _free_bytes(self, unstored: KeptSizes | None = None) -> float:
        """Returns the free part of the pool. It is negative if the pool has shrunk below the kept values."""
        version, free = self._measured_pool
        if version != self._kinds.version:
            version, capacity = self._kinds.version, self._capacity
            pool = pool_share(capacity.fixed_fill(), capacity.share_of(self._lru.sessions))
            free = (pool - capacity.kept_fill()) * self._table.max_bytes
            self._measured_pool = version, free
        return free - unstored.total if unstored else free

    # Releasing

    def tick(self) -> None:
        """Does one second's upkeep. Takes the store's lock."""
        with self._table.lock:
            self._kinds.forget_evictions()
        if self._unreleased_bytes:
            self._unreleased_bytes = min(self._unreleased_bytes, self._outgrown_bytes())

    @property
    def needs_release(self) -> bool:
        """Whether `is_outgrown` probably holds for many values."""
        return self._outgrown_bytes() - self._unreleased_bytes > MIN_RELEASED_SHARE * self._table.max_bytes

    def on_released(self) -> None:
        """Notes that all values for which `is_outgrown` held have become cache entries."""
        self._unreleased_bytes = self._outgrown_bytes()

    def is_outgrown(self, key: bytes, entry: Entry) -> bool:
        """Returns whether a key's stored entry is a kept value that should become a cache entry."""
        if not is_kept(entry.attributes):
            return False
        length, ttl_micros = len(entry.value or b""), ttl_of(key, entry, entry.expires_at)
        broad = broad_kind(length, ttl_micros)
        # A renewal keeps the timestamp, so a session's measured TTL can grow into a cache's class. Its remaining TTL
        # never does.
        if ttl_micros != COUNTER_TTL and broad != broad_kind(length, entry.expires_at - self._table.clock.wall()):
            return False
        return self._has_outgrown_its_kept_values(narrow_kind(key, broad))

    def _outgrown_bytes(self) -> int:
        kept = self._kinds.kept.by_narrow.copy()
        return sum(size for kind, size in kept.items() if self._has_outgrown_its_kept_values(kind))

    def _has_outgrown_its_kept_values(self, narrow: Kind) -> bool:
        # Sessions that have only just become a large kind stay kept. And a kind is released only while it would gain no
        # new kept values, so that its values don't change back and forth.
        demand = self._kinds.demand(narrow)
        gains_none = demand > self._kinds.large_bytes or self._free_bytes() < 0
        return gains_none and demand > 2 * self._kinds.kept.by_narrow.get(narrow, 0)

    # The reserve

    @property
    def reserve(self) -> float:
        """The fraction of the map that large fixed kinds leave free now; 0 under other settings."""
        if not self.is_enabled:
            return 0.0
        lru, capacity = self._lru, self._capacity
        others = capacity.share_of(lru.sessions) + capacity.share_of(lru.others) + capacity.kept_fill()
        return reserve_share(others + self._kinds.small_fixed_bytes / self._table.max_bytes)

    @property
    def unclaimed(self) -> float:
        """The fraction of the map that holds neither unevictable values, nor sessions within their room."""
        capacity = self._capacity
        sessions = min(capacity.share_of(self._lru.sessions), session_allowance(capacity.fixed_fill()))
        return 1 - capacity.unevictable_fill() - sessions

    def may_reach_reserve(self, new_bytes: int, new_entries: int) -> bool:
        """Returns False if the store may grow by this much, whatever the kinds. It is quicker than `check_reserve`."""
        return self.is_enabled and not self._table.fits(new_bytes, new_entries, 1 - MAX_RESERVE_SHARE)

    def check_reserve(self, items: Writes) -> None:
        """Raises KindTooLarge if one of these writes enlarges a fixed value whose kinds must leave the reserve."""
        if self.is_enabled:
            self._check_growth(
                (key, len(value), expiry_of(attributes), self._capacity.growth(key, value, attributes))
                for key, (value, attributes) in items.items()
                if value is not None and is_fixed(attributes)
            )

    def check_reserve_for_sizes(self, sizes: Mapping[bytes, int]) -> None:
        """Raises KindTooLarge unless each key may get a value of this many bytes without a TTL."""
        if self.is_enabled:
            self._check_growth((key, size, 0, len(key) + size) for key, size in sizes.items())

    def _check_growth(self, writes: Iterable[tuple[bytes, int, int, int]]) -> None:
        """`writes` has the key, length, expiry and growth of each fixed value."""
        kinds, max_bytes, now = self._kinds, self._table.max_bytes, self._table.clock.wall()
        growth, total = Counter[Kind](), 0
        written: dict[tuple[Kind, Kind], bytes] = {}
        for key, length, expiry, added in writes:
            if added > 0 and (name := client_key(key)):
                broad = broad_kind(length, expiry and expiry - now, is_fixed=True)
                narrow, size = narrow_kind(name, broad), max(added, kinds.min_value_bytes)
                growth.update({broad: size, narrow: size})
                total += added
                written[broad, narrow] = name
        if not written or not (reserve := max_bytes * self.reserve):
            return
        if self._capacity.unevictable_fill(more_bytes=total) > 1:
            return  # `Capacity` refuses these writes whatever their kinds
        free = max_bytes * self.unclaimed - total
        narrow_free = free - (1 - NARROW_PART_OF_RESERVE) * reserve
        for (broad, narrow), key in written.items():
            broad_size, narrow_size = (kinds.sizes.get(kind, 0) + growth[kind] for kind in (broad, narrow))
            if not (free >= reserve or broad_size <= free or narrow_size <= narrow_free):
                raise KindTooLarge(key)
