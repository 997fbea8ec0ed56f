"""Counts the keys that a full map has lately evicted, or refused, by their prefixes (`gossip.store.keys.prefixes`).

Invariants:

- Recent: counts are kept in periods of ten minutes, and a period is forgotten an hour after its start.
- Cheap: finding a prefix takes over a microsecond. So beyond a period's first keys, only a sample is counted.
- Bounded: a period has at most `MAX_PREFIXES`. Beyond that, the rarer half counts as *other* prefixes.
"""

import random
import threading
from collections import Counter, deque
from collections.abc import Callable, Iterable

from gossip.clock import MICROS, MonotonicMicros
from gossip.observability.near_limit import REMEMBER_SECONDS
from gossip.store.counters.pn_counter import client_key
from gossip.store.keys.prefixes import first_word_of, key_prefix

EXACT_KEYS, SAMPLE_STEP = 4_000, 16
"""A period counts its first `EXACT_KEYS` keys, and then one in `SAMPLE_STEP`, which stands for the others."""

MAX_PREFIXES = 200
MAX_LISTED = 10
"""The most prefixes that a report names."""
MIN_PUBLIC_KEYS = 20
"""Number of keys from which a first word is public. A rarer word may be a user's name, or the beginning of an ID."""

_PERIODS = 6
_PERIOD_MICROS = int(REMEMBER_SECONDS * MICROS / _PERIODS)

type PrefixCounts = list[tuple[str | None, int]]
"""(prefix, number of keys), the most frequent first. The empty prefix stands for keys without one. If there are other
prefixes, the last item has their total under None."""


class RecentKeys:
    """The number of keys of each prefix that were added within an hour. Thread-safe."""

    def __init__(self, now: Callable[[], MonotonicMicros]) -> None:
        self._now = now
        self._lock = threading.Lock()
        self._periods = deque[tuple[MonotonicMicros, Counter[bytes | None]]](maxlen=_PERIODS)
        """The start and the counts of each period, the latest last."""
        self._period_end: MonotonicMicros = 0
        self._exact_left = 0
        self._draw = random.Random(0).random

    def add(self, key: bytes) -> None:
        """Counts a key of the store. The empty key stands for an unknown one, and counts among the other prefixes."""
        now = self._now()
        if self._exact_left <= 0 and now < self._period_end and self._draw() * SAMPLE_STEP >= 1:
            return
        name = key and client_key(key)
        prefix = key_prefix(name) if name else None
        with self._lock:
            if not self._periods or now >= self._period_end:
                self._periods.append((now, Counter()))
                self._period_end, self._exact_left = now + _PERIOD_MICROS, EXACT_KEYS
            _, counts = self._periods[-1]
            counts[prefix] += 1 if self._exact_left > 0 else SAMPLE_STEP
            self._exact_left -= 1
            if len(counts) > MAX_PREFIXES:
                for rare, _ in counts.most_common()[MAX_PREFIXES // 2 :]:
                    keys = counts.pop(rare)
                    counts[None] += keys

    def add_all(self, keys: Iterable[bytes]) -> None:
        """Counts several keys of the store."""
        for key in keys:
            self.add(key)

    def by_prefix(self) -> PrefixCounts:
        """Returns the counts for clients that may read the map."""
        return _most_frequent(self._totals(), min_keys=1)

    def by_first_word(self) -> PrefixCounts:
        """Returns the counts for anyone. They name only first words that many keys share."""
        words = Counter[bytes | None]()
        for prefix, keys in self._totals().items():
            words[prefix and first_word_of(prefix)] += keys
        return _most_frequent(words, MIN_PUBLIC_KEYS)

    def _totals(self) -> Counter[bytes | None]:
        since = self._now() - _PERIODS * _PERIOD_MICROS
        with self._lock:
            return sum((counts for start, counts in self._periods if start > since), Counter())


def _most_frequent(counts: Counter[bytes | None], min_keys: int) -> PrefixCounts:
    named = [
        (prefix.decode(), keys) for prefix, keys in counts.most_common() if prefix is not None and keys >= min_keys
    ]
    others = counts.total() - sum(keys for _, keys in named[:MAX_LISTED])
    return [*named[:MAX_LISTED], *([(None, others)] if others else [])]
