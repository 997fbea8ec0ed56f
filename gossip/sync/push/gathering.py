"""The rule by which waiting writes, and atomic commands, gather into the groups of a group commit.

- While one group waits for the peers, the next commands queue up, for at most `GATHER_SECONDS`.
- After a busy group of N commands, the next group waits up to `COMMIT_DELAY_SECONDS` for N commands. Otherwise the
  clients that were just answered would miss it. Busy clients would then split into two groups that alternate, at twice
  the cost in messages.
"""

import math

from gossip.clock import MonotonicSeconds

GATHER_SECONDS = 0.01
"""The longest that commands queue behind a group whose acks are slow, as from a distant peer."""

COMMIT_DELAY_SECONDS, COMMIT_SIBLINGS = 0.001, 3
"""A group is busy if it ends with at least `COMMIT_SIBLINGS` commands in it or queued."""

MAX_EXPECTED = 128
"""A group waits for no more commands than this."""


class Gathering:
    """Decides when the next group starts. Other threads than the replicator's may only call `wants_more`."""

    def __init__(self) -> None:
        self._latest: object | None = None
        """The running group behind which commands queue up."""
        self._expected = 0
        self._until: MonotonicSeconds = -math.inf

    def wants_more(self, waiting: int) -> bool:
        """Whether a group of `waiting` commands should wait for further ones, if time allows."""
        return self._latest is not None or waiting < self._expected

    def due_at(self, waiting: int) -> MonotonicSeconds:
        """Returns when a group of `waiting` commands starts, unless a command arrives or a group ends before."""
        return self._until if self.wants_more(waiting) else -math.inf

    def on_start(self, group: object, now: MonotonicSeconds) -> None:
        """Notes that a group has started, behind which the next commands queue up."""
        self._latest, self._expected, self._until = group, 0, now + GATHER_SECONDS

    def on_end(self, group: object, siblings: int, now: MonotonicSeconds) -> None:
        """Notes that a group's clients get their replies. `siblings` is the number of commands in it or queued."""
        if group is self._latest:
            self._expected = min(siblings, MAX_EXPECTED) if siblings >= COMMIT_SIBLINGS else 0
            self._latest, self._until = None, now + COMMIT_DELAY_SECONDS
