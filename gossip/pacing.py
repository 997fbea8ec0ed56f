"""Decides when pushes and events are sent: a short burst goes at once, and only a lasting load is batched.

During a *pause*, work is collected for the next batch. A batch may cut into the pause if a token bucket has a token
left. Each batch costs tokens, so a lasting load empties the bucket, and then gets one batch per pause.

Invariant: a batch during a pause never extends it. So a burst delays no later batch.
"""

import math

from gossip.clock import MonotonicSeconds

TOKENS_PER_SECOND = 40
"""The rate at which the bucket refills."""

MAX_TOKENS = 8
"""The size of the bucket: enough for the writes of a few web requests."""

SENDS_PER_TOKEN = 8
"""Number of sends to clients that take about as much CPU as waking the thread for them."""


def tokens_for(sends: int, changes: int = 1) -> float:
    """Returns the cost of a batch of events. Several changes in one batch are a sign of load, and cost two tokens."""
    return max(1 if changes <= 1 else 2, sends / SENDS_PER_TOKEN)


class Pacer:
    """The pause and the token bucket of one sender. Only one thread calls `charge`."""

    def __init__(self) -> None:
        self.pause_end: MonotonicSeconds = -math.inf
        self._token_at: MonotonicSeconds = -math.inf
        """From when the bucket has a token. The further that is in the past, the more it has."""

    @property
    def next_at(self) -> MonotonicSeconds:
        """When the next batch may go."""
        return min(self.pause_end, self._token_at)

    def pause(self, now: MonotonicSeconds, seconds: float) -> None:
        """Makes a pause end in `seconds`, unless the running pause ends sooner."""
        if not now < self.pause_end < now + seconds:
            self.pause_end = now + seconds

    def charge(self, now: MonotonicSeconds, tokens: float) -> None:
        """Takes the tokens for a batch. An empty bucket owes only those of its latest batch, so it recovers soon."""
        when_full = now - (MAX_TOKENS - 1) / TOKENS_PER_SECOND
        self._token_at = min(max(self._token_at, when_full), now) + tokens / TOKENS_PER_SECOND
