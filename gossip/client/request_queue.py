"""The queue in which `AsyncClient`'s requests wait, so that a large `gather` opens only a few connections.

The blocking `Client` has none, because the number of its threads limits its connections.

Invariants:
- Bounded: at most `MAX_CONNECTIONS` requests run at once. The timeouts of the others start with their turn.
- No pile-up: if the node hangs, the waiting requests fail with the running ones, instead of timing out in turn.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

from .pool import MAX_CONNECTIONS

T = TypeVar("T")


class RequestQueue:
    """Limits the concurrent requests of one event loop."""

    def __init__(self) -> None:
        self._turns = asyncio.Semaphore(MAX_CONNECTIONS)
        self._responses = 0
        self._hangs = 0
        """The number of requests that have timed out while no other request got a response."""

    async def run(self, send: Callable[[], Awaitable[T]]) -> T:
        """Waits for a turn, and returns the result of `send`.

        Raises TimeoutError, without calling `send`, if the node was found to hang during the wait.
        """
        # Starting the other tasks of a large `gather` can take seconds, which must not count towards a timeout.
        await asyncio.sleep(0)
        hangs = self._hangs
        async with self._turns:
            if self._hangs != hangs:
                raise TimeoutError("timed out")
            responses = self._responses
            try:
                response = await send()
            except TimeoutError:
                if self._responses == responses:
                    self._hangs += 1
                raise
            self._responses += 1
            return response
