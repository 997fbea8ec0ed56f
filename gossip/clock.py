"""Hybrid logical clock (Kulkarni et al. 2014, "Logical Physical Clocks"), with each timestamp packed into one integer.

Invariants:
- Strictly increasing: a timestamp is issued once, and is above every timestamp issued or observed before.
- Close to real time: timestamps follow the wall clock, unless an observed timestamp is ahead of the wall clock.
- One reader of the wall clock: no other module of the package reads the wall clock.
- One exception: timestamps decrease only in a clock repair, after a wall clock that was far ahead has been corrected
  (see `gossip.store.maintenance.clock_repair`).

`HybridClock` has no lock of its own. The store calls it with the store's lock held.
"""

import time
from collections.abc import Callable

type UnixMicros = int
"""A point in time, in microseconds since the Unix epoch: a timestamp, an expiry, or a reading of the wall clock."""

type MonotonicMicros = int
"""A reading of the monotonic clock, in microseconds. Its origin is arbitrary, so use it only for intervals."""

type MonotonicSeconds = float
"""A reading of the monotonic clock, in seconds, as `time.monotonic` returns it."""

MICROS = 1_000_000
"""Microseconds in a second."""

STEP_SETTLE_MICROS = 5 * MICROS
"""Microseconds for which a backward step of the wall clock must last before the node trusts the new time, and corrects
the timestamps that it wrote while the clock was ahead. Until then, the wall clock may still be stepped forward
again."""

_ROUNDING_MICROS = MICROS // 10
"""The measured size of a backward step of the wall clock is rounded down to a multiple of this (0.1 s)."""


def wall_micros() -> UnixMicros:
    """Returns the machine's wall clock time."""
    return time.time_ns() // 1000


def format_time(micros: UnixMicros) -> str:
    """Returns a time in UTC, such as 2027-01-15T08:00:00Z."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(micros // MICROS))


def monotonic_micros() -> MonotonicMicros:
    """Returns the machine's monotonic time."""
    return time.monotonic_ns() // 1000


class HybridClock:
    """Issues strictly increasing timestamps, even if the wall clock is set back or a peer's clock runs ahead."""

    def __init__(
        self, wall: Callable[[], UnixMicros] = wall_micros, monotonic: Callable[[], MonotonicMicros] = monotonic_micros
    ) -> None:
        self.wall = wall
        self.monotonic = monotonic
        self.latest: UnixMicros = 0
        """The greatest timestamp issued or observed so far; 0 before the first."""
        self._checkpoint = self.monotonic(), wall()
        """Readings of (monotonic clock, wall clock) from the last time that no timestamp issued or observed was far
        ahead of the wall clock. `backward_step_micros` compares them with new readings to measure a backward step of
        the wall clock."""

    def issue(self) -> UnixMicros:
        """Returns a new timestamp: the greater of the wall clock time and the latest timestamp plus 1 microsecond."""
        self.latest = max(self.wall(), self.latest + 1)
        return self.latest

    def set_back(self, micros: int) -> None:
        """Lowers the latest timestamp after a backward step of the wall clock. The caller restamps the entries."""
        self.latest -= micros

    def observe(self, time: UnixMicros) -> None:
        """Records a timestamp from another node, so that every timestamp issued here afterwards is greater."""
        if time > self.latest:
            self.latest = time

    def check(self, max_lead: int) -> None:
        """Saves the clock readings against which `backward_step_micros` measures a backward step. Call it once a
        second.

        Saves nothing while the latest timestamp is more than `max_lead` microseconds ahead of the wall clock, so that
        the readings from before a backward step are kept.
        """
        wall = self.wall()
        if self.latest <= wall + max_lead:
            self._checkpoint = self.monotonic(), wall

    def backward_step_micros(self) -> int:
        """Returns the microseconds by which the wall clock was stepped back since `_checkpoint` recorded both clocks.

        Returns 0 until the checkpoint is 5 s old (STEP_SETTLE_MICROS), because the wall clock may be stepped forward
        again. Clock repair subtracts the result from timestamps that are now in the future. It is rounded to 0.1 s, so
        that nodes that share a machine's clock give an entry the same new timestamp. It is rounded down, so that the
        new timestamp is not below that of an earlier write.
        """
        monotonic_then, wall_then = self._checkpoint
        elapsed = self.monotonic() - monotonic_then
        if elapsed < STEP_SETTLE_MICROS:
            return 0
        # If the wall clock jumped ahead and back since the checkpoint, comparing it with the monotonic clock shows
        # nothing. But a timestamp issued in between is still ahead, so take `latest` into account.
        expected_wall = max(wall_then + elapsed, self.latest)
        return (expected_wall - self.wall() - _ROUNDING_MICROS // 2) // _ROUNDING_MICROS * _ROUNDING_MICROS
