"""Hybrid logical clock (Kulkarni et al. 2014, "Logical Physical Clocks"), packed into one number.

Rule 1: a time is issued once, and is above every time issued or observed before.
Rule 2: times follow the wall clock unless an observed time is ahead of it, so that people can read them.
Rule 3: this is the only module that reads the wall clock.
Rule 4: times go back only if the wall clock was far ahead and is right again (see `gossip.store.clock_repair`).

A clock has no lock of its own. The store calls it with the store's lock held.
"""

import time
from collections.abc import Callable

MICROS = 1_000_000
"""Microseconds in a second. Times are whole microseconds since the Unix epoch."""

SETTLED_MICROS = 5 * MICROS
"""After this time, a wall clock that was set back counts as right. Before, it may soon be set forward again."""

_TENTH = MICROS // 10


def wall_micros() -> int:
    """The machine's wall clock, in microseconds since the Unix epoch."""
    return time.time_ns() // 1000


def monotonic_micros() -> int:
    """A clock that nobody sets, in microseconds since any moment."""
    return time.monotonic_ns() // 1000


class HybridClock:
    """Issues strictly increasing times, even if the wall clock is set back or a peer's clock runs ahead."""

    def __init__(self, wall: Callable[[], int] = wall_micros, steady: Callable[[], int] = monotonic_micros) -> None:
        self.wall = wall
        self.monotonic = steady
        self.latest = 0
        """The greatest time issued or observed so far; 0 before the first."""
        self._fitted = steady(), wall()
        """When the latest time last fitted the wall clock: the steady clock and the wall clock at that moment."""

    def issue(self) -> int:
        """Returns a new time: the wall clock's, or one microsecond past the latest one."""
        now, next_one = self.wall(), self.latest + 1
        self.latest = issued = now if now > next_one else next_one  # `max` would take twice as long
        return issued

    def observe(self, time: int) -> None:
        """Makes sure that the next time issued here is above this one, which another node issued."""
        if time > self.latest:
            self.latest = time

    def check(self, max_lead: int) -> None:
        """Notes the wall clock if the latest time is ahead of it by `max_lead` at most. Call this each second."""
        wall = self.wall()
        if self.latest <= wall + max_lead:
            self._fitted = self.monotonic(), wall

    def set_back_by(self) -> int:
        """By how much the wall clock was set back since the latest time fitted it; 0 if it may still be set again.

        Rounded, so that all nodes on a machine get the same result. Rounded down, so that a corrected time is not below
        that of an earlier write.
        """
        steady, wall = self._fitted
        passed = self.monotonic() - steady
        if passed < SETTLED_MICROS:
            return 0
        expected = max(wall + passed, self.latest)  # a clock that was ahead for less than a second was never noted
        return (expected - self.wall() - _TENTH // 2) // _TENTH * _TENTH
