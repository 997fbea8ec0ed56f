"""Measures how much of the map each *kind* of value takes. `small_kinds.py` has the rule that follows from it.

A value is in one of three groups:

- a *cache entry*, which a full map may evict
- a *kept* value: a Redis client's value with a TTL that is no cache entry, because its kind was small
- a *fixed* value, which is never evicted: an HTTP client's, or a Redis client's without a TTL

A value has two kinds. Its *broad kind* is all values with a similar TTL and size. Its *narrow kind* is those among them
whose keys begin with the same word. The narrow kinds of one broad kind are *siblings*. Fixed values have kinds of their
own.

A narrow kind's *demand* is what it would take if nothing were evicted. Twenty cached kinds and the sessions may each
hold a twentieth of a full map, but only the cached kinds have more demand.

Invariants:

- Sampled: counting each change would cost a write a tenth of its CPU. So a value is counted with a probability that
  grows with its size, and stands for the values that are not. A kind of 10 % of the map is then off by about 0.5 %.
  Session keys with `sess` and no TTL, such as Rails', are all counted, so that even one of them earns a reserve.
- Symmetric: an entry's kinds and weight follow from its key and from the entry alone, so its removal undoes its count.
- Bounded: apart from those sessions, a full map has at most about `SAMPLES_WITHOUT_TTL` counted values. Only the kinds
  of counted values, and the kinds with recent evictions, take memory.
"""

import math
import re
from dataclasses import dataclass, field
from zlib import crc32

from gossip.clock import MICROS, UnixMicros
from gossip.store.counters.pn_counter import client_key
from gossip.store.entries.attributes import is_kept
from gossip.store.entries.entry import INTERNAL, Entry, entry_size
from gossip.store.entries.revisions import may_be_anchor
from gossip.store.keys.sessions import is_session_key
from gossip.store.table import Table

LARGE_SHARE = 1 / 8
"""The fraction of the map from which a kind is *large*."""

SAMPLES, SAMPLES_WITHOUT_TTL = 4_096, 32_768
"""A value is always counted if it takes 1/`SAMPLES` of the map, or 1/`SAMPLES_WITHOUT_TTL` if it has no TTL. The second
number is greater, so that a few values without a TTL already earn a reserve."""

COUNTER_TTL = 2**60
"""Stands for the TTL of a counter that began without one. Its entries have no timestamp from which to measure it."""

_MAX_EVICTED_MICROS, _MAX_EVICTED_SHARE = 86_400 * MICROS, 2 * LARGE_SHARE
"""Evicted values count as demand for about their TTL, but at most for this time, and up to this fraction of the map. So
sessions are a small kind again within a day after a crawler has left."""
_FORGETTING_MICROS = 10 * MICROS

_TTL_UNIT_MICROS = 910_000
"""TTLs are similar between two powers of two of this unit. No round TTL, such as 60 s, lies near such a boundary."""
_TINY_BYTES, _MEDIUM_BYTES = 128, 16 * 1024
"""Sizes are similar up to the first length, as locks and counters are, up to the second, and beyond it."""
_WORDS = 1024
"""Number of narrow kinds in a broad kind. Words share them by a checksum."""

_first_word = re.compile(
    rb"(?:db[0-9]+:)?[^A-Za-z]{0,8}(?<![0-9])(?![A-Fa-f]{8})[A-Za-z]{2,20}(?![A-Za-z0-9])",
).match
"""Matches a key's database and first word, as in `db1:page` or Django's `:1:views`; nothing if it begins with an ID."""

type Kind = int
"""Identifies a broad or a narrow kind. The kinds of fixed values are negative."""

type Sample = tuple[Kind, int, bool]
"""A counted value's broad kind, the bytes for which it stands, and whether it is kept."""


def broad_kind(length: int, ttl_micros: int, is_fixed: bool = False) -> Kind:
    """Returns the broad kind of a value of `length` bytes. `ttl_micros` is 0 without a TTL, or `COUNTER_TTL`."""
    ttl_class = 1 + (ttl_micros // _TTL_UNIT_MICROS).bit_length() if ttl_micros > 0 else 0
    kind = (3 * ttl_class + 1 + (length > _TINY_BYTES) + (length > _MEDIUM_BYTES)) * 2 * _WORDS
    return -kind if is_fixed else kind


def narrow_kind(key: bytes, broad: Kind) -> Kind:
    """Returns the narrow kind of a client's key within a broad kind."""
    word = _first_word(key)
    return broad + 1 + (crc32(word[0]) % _WORDS if word else _WORDS)


def ttl_of(key: bytes, entry: Entry, expiry: UnixMicros) -> int:
    """Returns the `ttl_micros` of a stored value with this expiry. A renewal lengthens it, as the timestamp stays."""
    if not expiry:
        return 0
    return COUNTER_TTL if key[0] == INTERNAL or may_be_anchor(entry) else expiry - entry.stamp


@dataclass(slots=True)
class KeptSizes:
    """Adds up the sizes of kept values by kind."""

    total: int = 0
    by_narrow: dict[Kind, int] = field(default_factory=dict)
    _by_broad: dict[Kind, int] = field(default_factory=dict)
    _narrow_counts: dict[Kind, int] = field(default_factory=dict)
    """For each broad kind, the number of its narrow kinds that have kept values."""

    def add(self, broad: Kind, narrow: Kind, size: int) -> None:
        """Adds a value's size, or with a negative size removes it."""
        self.total += size
        _add(self._by_broad, broad, size)
        if _add(self.by_narrow, narrow, size) in (0, size):
            _add(self._narrow_counts, broad, 1 if size > 0 else -1)

    def of_siblings(self, broad: Kind, narrow: Kind, max_mean: float) -> float:
        """Returns the total size of a narrow kind's siblings, but at most their number times `max_mean`."""
        own = self.by_narrow.get(narrow, 0)
        return min(self._by_broad.get(broad, 0) - own, max_mean * (self._narrow_counts.get(broad, 0) - (own > 0)))


class Kinds:
    """The sizes of the kinds in a store. Changes need the store's lock, but reads don't.

    A size is in bytes. A tiny value counts as its share of the limit on entries, if that is more.
    """

    def __init__(self, table: Table) -> None:
        self.large_bytes = LARGE_SHARE * table.max_bytes
        self.min_value_bytes = table.max_bytes // table.max_entries
        self._sample_bytes = [max(1, table.max_bytes // samples) for samples in (SAMPLES_WITHOUT_TTL, SAMPLES)]
        self.resolution = self._sample_bytes[True]
        """Sampling can miss a kind with TTLs that has fewer bytes than this."""
        self.sizes: dict[Kind, int] = {}
        """The estimated size of each narrow kind, and of each broad kind of fixed values."""
        self.kept = KeptSizes()
        """The estimated sizes of the kept values, without shards, which follow their counter."""
        self._evicted: dict[Kind, tuple[float, int]] = {}
        """For each narrow kind, the size of its evicted values, and the microseconds in which that decays."""
        self._clock = table.clock
        self._max_evicted_bytes = _MAX_EVICTED_SHARE * table.max_bytes
        self._forgotten_at = table.clock.monotonic()
        self.small_fixed_bytes = 0
        """The estimated size of the fixed values whose narrow kind is not large."""
        self.version = 0
        """Grows with each counted change."""
        self.kept_bytes = self.kept_entries = 0
        """The exact bytes and number of the entries of kept values."""

    def demand(self, narrow: Kind) -> float:
        """Returns the estimated size of a narrow kind, with the values that it would have if none had been evicted."""
        evicted = self._evicted.get(narrow)
        return self.sizes.get(narrow, 0) + (evicted[0] if evicted else 0)

    def sample(self, key: bytes, entry: Entry, expiry: UnixMicros, used: UnixMicros) -> Sample | None:
        """Returns how a stored value with this expiry and last use is counted; None if it is not."""
        length = len(entry.value or b"")
        size = len(key) + length + len(entry.attributes)
        # `_weight` is inlined here as far as most values get, because each write runs this twice at each node.
        draw = crc32(key) % self._sample_bytes[expiry > 0]
        is_always_counted = not expiry and key.find(b"sess") >= 0 and is_session_key(key)  # `find` is the fast filter
        if draw >= size and draw >= self.min_value_bytes and not is_always_counted:
            return None
        weight = max(size, self.min_value_bytes) if is_always_counted else self._weight(key, size, expiry)
        is_kept_value = expiry > 0 and not used and is_kept(entry.attributes)
        broad = broad_kind(length, ttl_of(key, entry, expiry), is_fixed=not (used or is_kept_value))
        return broad, weight, is_kept_value

    def replace(self, key: bytes, old: Sample | None, new: Sample | None) -> None:
        """Counts a change of the key's value."""
        if name := client_key(key):
            self.version += 1
            for sign, sample in ((1, new), (-1, old)):  # in this order, the kind is never empty in between
                if sample:
                    broad, weight, is_kept_value = sample
                    self._count(broad, narrow_kind(name, broad), sign * weight, is_kept_value and key[0] != INTERNAL)

    def _count(self, broad: Kind, narrow: Kind, weight: int, is_kept_value: bool) -> None:
        if not (total := _add(self.sizes, narrow, weight)):
            self._evicted.pop(narrow, None)  # as after a flush, which would have deleted the evicted values, too
        if broad < 0:
            _add(self.sizes, broad, weight)
            self.small_fixed_bytes += self._if_small(total) - self._if_small(total - weight)
        elif is_kept_value:
            self.kept.add(broad, narrow, weight)

    def count_if_kept(self, key: bytes, entry: Entry, sign: int) -> None:
        """Adds a stored value to `kept_bytes` and `kept_entries` if it is kept, or with the `sign` -1 removes it."""
        if is_kept(entry.attributes):
            self.kept_bytes += sign * entry_size(key, entry)
            self.kept_entries += sign

    def _weight(self, key: bytes, size: int, expiry: UnixMicros) -> int:
        """Returns the bytes for which a value of this size stands; 0 if it is not counted."""
        size, sample_bytes = max(size, self.min_value_bytes), self._sample_bytes[expiry > 0]
        return max(size, sample_bytes) if crc32(key) % sample_bytes < size else 0

    def on_eviction(self, key: bytes, entry: Entry) -> None:
        """Adds a client's value that is about to be evicted to the demand of its kind."""
        if (weight := self._weight(key, entry_size(key, entry), expiry=1)) and (expiry := entry.expires_at):
            narrow = narrow_kind(key, broad_kind(len(entry.value or b""), ttl_of(key, entry, expiry)))
            size, _ = self._evicted.get(narrow, (0, 0))
            micros = min(max(1, expiry - self._clock.wall()), _MAX_EVICTED_MICROS)
            self._evicted[narrow] = min(size + weight, self._max_evicted_bytes), micros

    def forget_evictions(self) -> None:
        """Lets the evicted values that would have expired by now leave the demand. Call this each second."""
        now = self._clock.monotonic()
        if (elapsed := now - self._forgotten_at) >= _FORGETTING_MICROS:
            self._forgotten_at = now
            self._evicted = {
                narrow: (left, micros)
                for narrow, (size, micros) in self._evicted.items()
                if (left := size * math.exp(-elapsed / micros)) > self.resolution / 2
            }

    def _if_small(self, size: int) -> int:
        return size if size <= self.large_bytes else 0


def _add(sizes: dict[Kind, int], kind: Kind, size: int) -> int:
    """Adds to the size of a kind, and returns the sum. An empty kind takes no memory."""
    if total := sizes.get(kind, 0) + size:
        sizes[kind] = total
    else:
        del sizes[kind]
    return total
