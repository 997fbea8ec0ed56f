"""Fills and measures the cache against replayed messages."""

import os
from contextlib import suppress

from gossip.security.signing import ReplayCache, SignatureError


def size(cache: ReplayCache) -> int:
    return sum(len(nonces) for nonces in cache._slots.values())


def accepted(cache: ReplayCache, count: int, time: int, now: int) -> int:
    """Sends new messages of this time, and returns how many are accepted."""
    total = 0
    for _ in range(count):
        with suppress(SignatureError):
            cache.add(time, os.urandom(16), now)
            total += 1
    return total
