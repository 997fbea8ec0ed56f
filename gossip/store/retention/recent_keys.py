"""Counts the keys that a full map has lately evicted, or refused, by their prefixes (`gossip.store.keys.prefixes`).

Invariants:

- Recent: counts are kept in periods of ten minutes, and a period is forgotten an hour after its start.
- Cheap: finding a prefix takes over a microsecond. So beyond a period's first keys, only a sample is counted.
- Bounded: a period has at most `MAX_PREFIXES`. Beyond that, the rarer half counts as *other* prefixes.
"""

import random
import threading
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable
from typing import NamedTuple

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
"""Number of different keys from which a first word is public. A rarer word may be a user's name, or begin an ID."""

_PERIODS = 6
_PERIOD_MICROS = int(REMEMBER_SECONDS * MICROS / _PERIODS)

type PrefixCounts = list[tuple[str | None, int]]
"""(prefix, number of keys), the most frequent first. The empty prefix stands for keys without one. If there are other
prefixes, the last item has their total under None."""


class _Period(NamedTuple):
    start: MonotonicMicros
    counts: Counter[bytes | None]
    witnesses: dict[bytes | None, set[int]]
    """For each prefix in `counts`, the hashes of up to `MIN_PUBLIC_KEYS` different keys."""


class RecentKeys:
    """The number of keys of each prefix that were added within an hour. Thread-safe."""

    def __init__(self, now: Callable[[], MonotonicMicros]) -> None:
        self._now = now
        self._lock = threading.Lock()
        self._periods = deque[_Period](maxlen=_PERIODS)
        self._period_end: MonotonicMicros = 0
        self._exact_left = 0
        self._draw = random.Random(0).random

    def add(self, key: bytes, is_exact: bool = False) -> None:
        """Counts a key of the store. The empty key stands for an unknown one, and counts among the other prefixes.

        With `is_exact`, the key is never left to the sample, which could miss a few keys among thousands.
        """
        now = self._now()
        if not is_exact and self._exact_left <= 0 and now < self._period_end and self._draw() * SAMPLE_STEP >= 1:
            return
        name = key and client_key(key)
        prefix = key_prefix(name) if name else None
        with self._lock:
            if not self._periods or now >= self._period_end:
                self._periods.append(_Period(now, Counter(), {}))
                self._period_end, self._exact_left = now + _PERIOD_MICROS, EXACT_KEYS
            _, counts, witnesses = self._periods[-1]
            if len(hashes := witnesses.setdefault(prefix, set())) < MIN_PUBLIC_KEYS:
                hashes.add(hash(name))
            counts[prefix] += 1 if is_exact or self._exact_left > 0 else SAMPLE_STEP
            self._exact_left -= 1
            if len(counts) > MAX_PREFIXES:
                for rare, _ in counts.most_common()[MAX_PREFIXES // 2 :]:
                    keys = counts.pop(rare)
                    witnesses.pop(rare, None)
                    counts[None] += keys

    def add_all(self, keys: Iterable[bytes]) -> None:
        """Counts several keys of the store."""
        for key in keys:
            self.add(key)

    def by_prefix(self) -> PrefixCounts:
        """Returns the counts for clients that may read the map."""
        return _most_frequent(self._totals()[0])

    def by_first_word(self) -> PrefixCounts:
        """Returns the counts for anyone. They name only first words that many keys share."""
        counts, witnesses = self._totals()
        keys_by_word = defaultdict[bytes | None, set[int]](set)
        for prefix, hashes in witnesses:
            keys_by_word[prefix and first_word_of(prefix)] |= hashes
        words = Counter[bytes | None]()
        for prefix, keys in counts.items():
            word = prefix and first_word_of(prefix)
            words[word if len(keys_by_word[word]) >= MIN_PUBLIC_KEYS else None] += keys
        return _most_frequent(words)

    def _totals(self) -> tuple[Counter[bytes | None], list[tuple[bytes | None, frozenset[int]]]]:
        """Returns the counts of the last hour, and the witnesses of each of its periods."""
        since = self._now() - _PERIODS * _PERIOD_MICROS
        with self._lock:
            periods = [period for period in self._periods if period.start > since]
            witnesses = [(prefix, frozenset(hashes)) for each in periods for prefix, hashes in each.witnesses.items()]
            return sum((period.counts for period in periods), Counter()), witnesses


def _most_frequent(counts: Counter[bytes | None]) -> PrefixCounts:
    named = [(prefix.decode(), keys) for prefix, keys in counts.most_common() if prefix is not None]
    others = counts.total() - sum(keys for _, keys in named[:MAX_LISTED])
    return [*named[:MAX_LISTED], *([(None, others)] if others else [])]
