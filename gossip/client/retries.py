"""The client's option `retry_for`, with which a request waits for a node that restarts.

Invariants:
- Safe repeats: a request is repeated if it is a read, if it got no connection, or if the node has refused it with 503,
  which writes nothing. A write whose connection has broken may have been made, so it is repeated only if it is
  idempotent.
- No repeat of a write that has timed out: the node may still make that write, even after the caller's next one.
- Bounded: a request's wait for its turn, and its attempts with their timeouts, end within `retry_for`.
"""

import math
import time
from collections.abc import Awaitable, Callable

_BACKOFF_SECONDS = (0.02, 0.05, 0.1, 0.25)
"""The waits between attempts. The last one repeats."""


class Retries:
    """The time and the backoff of one request's attempts."""

    def __init__(self, sleep: Callable[[float], Awaitable[object]], seconds: float, retry: bool) -> None:
        """The `seconds` begin now, and 0 means no deadline. With 0 or without `retry`, the request has one attempt."""
        self._sleep = sleep
        self._may_repeat = retry and seconds > 0
        self._backoff = iter(_BACKOFF_SECONDS)
        self.deadline = time.monotonic() + seconds if seconds else math.inf
        """When the running attempt is cut off, in monotonic seconds."""

    async def back_off(self) -> bool:
        """Waits for the next attempt. Returns False, without waiting, if too little time would be left for it."""
        seconds = next(self._backoff, _BACKOFF_SECONDS[-1])
        if not self._may_repeat or time.monotonic() + 2 * seconds > self.deadline:
            return False
        await self._sleep(seconds)
        return True
