"""Checks a measurement against its limit, and measures time so that the result doesn't depend on the machine."""

import statistics
import threading
import time

_TICK_SECONDS = 0.01


def assert_below(measured: float, limit: float, unit: str) -> None:
    """Fails unless `measured` is below `limit`. Prints both, so that `pytest -rP` shows the margins of passed tests."""
    report = f"{measured / limit:.0%} of the limit: {round(measured, 2):,} of {round(limit, 2):,} {unit}"
    print(report)
    assert measured < limit, report


def baseline_cpu_seconds() -> float:
    """Returns the CPU time that this machine needs now for a fixed amount of work: about a second on a usual one."""

    def sample() -> float:
        started = time.thread_time()
        sum(len(b"%d" % number) for number in range(25_000))
        return time.thread_time() - started

    return 500 * statistics.median(sample() for _ in range(5))


class Stopwatch:
    """Measures elapsed time without the machine's stalls, by counting the ticks of a thread.

    A context manager: it runs until the end of the `with` block.
    """

    def __init__(self) -> None:
        self.seconds = 0.0
        self._end = threading.Event()

    def __enter__(self) -> Stopwatch:
        threading.Thread(target=self._tick, daemon=True).start()
        return self

    def __exit__(self, *error: object) -> None:
        self._end.set()

    def _tick(self) -> None:
        while not self._end.wait(_TICK_SECONDS):
            self.seconds += _TICK_SECONDS
