"""The client's option `retry_for`, with which a request waits for a node that restarts.

Invariants:
- At most once: a request is repeated only if it is a read, if it got no connection, or if the node has refused it
  with 503, which writes nothing. A write whose response is missing may have been made.
- Bounded: the attempts of a request, with their timeouts, end within `retry_for`.
"""

import math
import time
from collections.abc import Awaitable, Callable

_BACKOFF_SECONDS = (0.02, 0.05, 0.1, 0.25)
"""The waits between attempts. The last one repeats."""


class Retries:
    """The time and the backoff of one request's attempts."""

    def __init__(self, sleep: Callable[[float], Awaitable[object]], seconds: float) -> None:
        """The `seconds` begin now. With 0, the request has one attempt, and no deadline."""
        self._sleep = sleep
        self._end = time.monotonic() + seconds
        self._backoff = iter(_BACKOFF_SECONDS)
        self.deadline = self._end if seconds else math.inf
        """When the running attempt is cut off, in monotonic seconds."""

    async def back_off(self) -> bool:
        """Waits for the next attempt. Returns False, without waiting, if too little time would be left for it."""
        seconds = next(self._backoff, _BACKOFF_SECONDS[-1])
        if time.monotonic() + 2 * seconds > self._end:
            return False
        await self._sleep(seconds)
        return True
