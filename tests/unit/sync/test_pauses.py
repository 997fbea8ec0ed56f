"""Which gaps between heartbeats count as process pauses, and how a pause is reported."""

import threading

import pytest

from gossip.clock import MICROS
from gossip.sync.pauses import HEARTBEAT_SECONDS, PauseDetector
from tests.support.fakes import FakeMonotonicClock, FakeWallClock
from tests.support.nodes import wait_until


class Process:
    def __init__(self) -> None:
        self.clock, self.wall = FakeMonotonicClock(), FakeWallClock()
        self.pauses: list[float] = []
        self.detector = PauseDetector(self.pauses.append, self.clock, self.wall)
        self.detector.check()

    def check_after(self, seconds: float) -> None:
        self.clock.now += seconds
        self.wall.now += round(seconds * MICROS)
        self.detector.check()


def test_pause_is_reported_once() -> None:
    process = Process()
    for seconds in (0.5, 6, 0, 0.5, 1.5):
        process.check_after(seconds)
    assert process.pauses == [6, 1.5]


def test_running_time_stands_still_during_a_pause_even_before_it_is_reported() -> None:
    process = Process()
    process.check_after(0.5)
    process.clock.now += 60
    before_report = process.detector.running_time()
    process.check_after(0)
    process.check_after(0.5)
    assert (before_report, process.detector.running_time()) == pytest.approx((1001.1, 1001.6))


def test_slow_event_loop_without_the_heartbeat_thread_is_no_pause() -> None:
    process = Process()
    for seconds in (0.125, 0.5, 0.5625, 0.125) * 10:
        process.check_after(seconds)
    assert process.pauses == []


def test_pause_is_reported_before_peers_stop_waiting_for_acks() -> None:
    process = Process()
    process.check_after(0.625)
    assert process.pauses == [0.625]


def test_idle_node_that_a_cpu_limit_throttles_is_not_paused() -> None:
    process = Process()
    for _ in range(10):
        process.check_after(0.07)  # a request, too soon after a heartbeat to be recorded
        process.check_after(HEARTBEAT_SECONDS + 0.1)
    assert process.pauses == []


def test_suspend_that_only_the_wall_clock_shows_is_a_pause() -> None:
    process = Process()
    process.wall.now += 60 * MICROS
    process.check_after(0)
    assert process.pauses == [60]


def test_wall_clock_that_is_set_back_is_no_pause_and_hides_none() -> None:
    process = Process()
    process.wall.now -= 60 * MICROS
    for seconds in (0.5, 0.5, 3):
        process.check_after(seconds)
    assert process.pauses == [3]


@pytest.mark.slow
def test_no_thread_goes_on_before_the_pause_is_reported() -> None:
    clock, order = FakeMonotonicClock(), []

    def serve() -> None:
        detector.check()
        order.append("served")

    def report(_: float) -> None:
        other.start()
        other.join(0.1)
        order.append("reported")

    detector, other = PauseDetector(report, clock, FakeWallClock()), threading.Thread(target=serve)
    detector.check()
    clock.now += 5
    detector.check()
    other.join()
    assert order == ["reported", "served"]


def test_idle_node_notices_a_pause() -> None:
    process = Process()
    process.clock.now += 5
    process.detector.start()
    wait_until(lambda: process.pauses == [5])
    process.detector.stop()
