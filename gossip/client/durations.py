"""The durations that applications give the client, and the deadlines that follow from them."""

import time
from datetime import timedelta

type Duration = float | timedelta
"""A number of seconds, or a `timedelta`."""

_MIN_TIMEOUT_SECONDS = 0.001
"""The shortest timeout. One of zero would make a socket non-blocking."""


def to_seconds(duration: Duration) -> float:
    """Returns a duration in seconds. A whole `timedelta` becomes an int, because some parameters allow no fraction."""
    if not isinstance(duration, timedelta):
        return duration
    seconds = duration.total_seconds()
    return int(seconds) if seconds.is_integer() else seconds


def capped(timeout: float, deadline: float) -> float:
    """Returns a timeout in seconds, shortened so that it ends by `deadline`, which is in monotonic seconds."""
    return min(timeout, max(deadline - time.monotonic(), _MIN_TIMEOUT_SECONDS))
