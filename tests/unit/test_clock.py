"""The hybrid logical clock: timestamps only increase, and follow the wall clock where they can."""

import time

from gossip.clock import HybridClock, wall_micros
from tests.support.fakes import FakeWallClock


def test_clock_follows_the_wall_clock() -> None:
    wall = FakeWallClock(100)
    clock = HybridClock(wall)
    assert clock.issue() == 100
    wall.now = 250
    assert clock.issue() == 250


def test_clock_advances_while_the_wall_clock_stands_still() -> None:
    clock = HybridClock(FakeWallClock(100))
    assert [clock.issue() for _ in range(3)] == [100, 101, 102]


def test_clock_advances_when_the_wall_clock_is_set_back() -> None:
    wall = FakeWallClock(100)
    clock = HybridClock(wall)
    clock.issue()
    wall.now = 7
    assert [clock.issue(), clock.issue()] == [101, 102]


def test_next_time_is_above_an_observed_one() -> None:
    clock = HybridClock(FakeWallClock(100))
    clock.observe(500)
    assert clock.latest == 500
    assert clock.issue() == 501


def test_observing_an_old_time_changes_nothing() -> None:
    clock = HybridClock(FakeWallClock(100))
    clock.observe(500)
    clock.observe(3)
    assert clock.latest == 500


def test_clock_returns_to_the_wall_clock_once_that_is_ahead() -> None:
    wall = FakeWallClock(100)
    clock = HybridClock(wall)
    clock.observe(500)
    wall.now = 600
    assert clock.issue() == 600


def test_wall_clock_is_in_microseconds_since_1970() -> None:
    before = time.time_ns()
    micros = wall_micros()
    assert before // 1000 <= micros <= time.time_ns() // 1000
